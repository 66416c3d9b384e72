//! When repositories are verified and pruned, and when old backups are given up for space.
//!
//! Times are Unix times in seconds. They are compared by distance, so that one from a wrong clock
//! does not postpone anything for long.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

/// The delay of a visit after a backup. The disk is still awake, and a stack's retention has run.
pub const AFTER_BACKUP: Duration = Duration::from_secs(35);
/// The delay of a visit after the daemon has started, or a repository was busy.
pub const RETRY: Duration = Duration::from_secs(600);
/// Less than a day, so that each nightly backup is followed by a slice.
const SLICE_INTERVAL: u64 = 20 * HOUR;
/// More than a day, so that a nightly backup comes first.
const IDLE_INTERVAL: u64 = 26 * HOUR;
/// How long the packs of an interrupted first backup wait for it to resume.
const ABANDONED_AFTER: Duration = Duration::from_secs(7 * DAY);
const OVERDUE_AFTER: u64 = 7 * DAY;
const REPORTED_FAILURES: u32 = 3;
const THINNING_REPORTED_FOR: u64 = 3 * DAY;
const FUTILE_FOR: u64 = 3 * DAY;
const PRUNE_BYTES_MAX: u64 = 1 << 30;
/// A target is short of space with less than this share of it above the reserve.
const MARGIN_PERCENT: u64 = 5;
const MARGIN_BYTES_MAX: u64 = 5 << 30;

/// What a node remembers about a target with repositories.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TargetUpkeep {
    /// Whether other nodes may serve it too.
    pub is_share: bool,
    /// By the name of the repository's directory.
    pub findings: BTreeMap<String, Findings>,
    /// When deleting backups last failed to increase the free space.
    pub futile_at: Option<u64>,
}

/// What upkeep has found in one repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Findings {
    /// The name of its volume.
    pub volume: String,
    /// Its damage.
    pub damage: Option<Damage>,
    /// The first files that this damage affects; empty until a check has named them.
    pub files: Vec<String>,
    /// How many there are in all.
    pub file_count: usize,
    /// The failed checks since the last successful one.
    pub failure: Option<Failure>,
    /// When backups were last given up for space.
    pub thinned_at: Option<u64>,
}

/// The damage that a repository records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Damage {
    /// The listed backups that cannot be restored completely, oldest first.
    pub backups: Vec<String>,
    /// When it last grew.
    pub found_at: Option<u64>,
    /// Whether no backup has tried to repair it yet.
    pub needs_repair: bool,
    /// Whether the administrator has accepted the loss.
    pub is_accepted: bool,
}

/// Consecutive failed checks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Failure {
    /// Their number.
    pub count: u32,
    /// The time of the last one.
    pub at: u64,
    /// Its message.
    pub error: String,
}

/// What a repository says about itself.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// The number of its backups.
    pub backups: usize,
    /// When any node last read a slice back.
    pub verified_at: Option<u64>,
    /// The time since it was last used.
    pub idle_time: Duration,
    /// Its size after the last finished backup or check.
    pub stored_bytes: u64,
    /// Whether its retention has tiers.
    pub is_tiered: bool,
    /// Its damage.
    pub damage: Option<Damage>,
}

/// Work on a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chore {
    /// Find the files that known damage affects.
    NameFiles,
    /// Delete what no backup needs.
    Prune,
    /// Read the next slice back, and prune.
    ReadSlice,
    /// Read everything back, and prune.
    ReadAll,
}

/// The space on a target's file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Room {
    /// The space in use.
    pub used: u64,
    /// The available space, including the reserve.
    pub free: u64,
    /// Backups fail with less free space than this.
    pub reserve: u64,
}

impl TargetUpkeep {
    /// The time until the next visit, unless a backup comes first.
    pub fn interval(&self) -> Duration {
        let interval = |findings: &Findings| match (&findings.damage, &findings.failure) {
            // This node does not notice the backups of other nodes.
            (Some(damage), _) if self.is_share && damage.needs_repair => RETRY.as_secs(),
            (Some(_), _) => HOUR,
            (_, Some(failure)) => failure.delay(),
            _ => IDLE_INTERVAL,
        };
        Duration::from_secs(self.findings.values().map(interval).min().unwrap_or(IDLE_INTERVAL))
    }

    /// Whether a repository of a current volume may lose backups to make space.
    pub fn may_thin(&self, facts: &Facts, now: u64) -> bool {
        // With damage, the older backups may be the only intact ones.
        facts.is_tiered
            && facts.damage.is_none()
            && self.futile_at.is_none_or(|time| now.abs_diff(time) >= FUTILE_FOR)
    }
}

impl Findings {
    /// Follows what backups, retention and other nodes have done to the repository.
    pub fn observe(&mut self, facts: &Facts, now: u64) {
        let damage = facts.damage.clone().filter(|damage| !damage.is_accepted);
        if self.damage != damage {
            self.damage = damage;
            self.files.clear();
            self.file_count = 0;
        }
        let verified_at = facts.verified_at.filter(|time| *time <= now);
        self.failure.take_if(|failure| facts.backups == 0 || verified_at > Some(failure.at));
        self.thinned_at.take_if(|time| now.abs_diff(*time) >= THINNING_REPORTED_FOR);
    }

    /// Counts a failed check.
    pub fn fail(&mut self, error: String, now: u64) {
        let count = self.failure.as_ref().map_or(1, |failure| failure.count.saturating_add(1));
        self.failure = Some(Failure { count, at: now, error });
    }

    /// The work that is due.
    pub fn chore(&self, facts: &Facts, now: u64) -> Option<Chore> {
        if self.failure.as_ref().is_some_and(|failure| now.abs_diff(failure.at) < failure.delay()) {
            None
        } else if facts.backups == 0 {
            (facts.idle_time >= ABANDONED_AFTER).then_some(Chore::Prune)
        } else if self.failure.is_some()
            || facts.verified_at.is_none_or(|time| now.abs_diff(time) >= SLICE_INTERVAL)
        {
            Some(Chore::ReadSlice)
        } else {
            (self.damage.is_some() && self.files.is_empty()).then_some(Chore::NameFiles)
        }
    }

    /// Whether there is nothing to remember.
    pub const fn is_empty(&self) -> bool {
        self.damage.is_none() && self.failure.is_none() && self.thinned_at.is_none()
    }
}

impl Failure {
    /// Whether it has lasted long enough to be a problem.
    pub const fn is_persistent(&self) -> bool {
        self.count >= REPORTED_FAILURES
    }

    const fn delay(&self) -> u64 {
        if self.is_persistent() { SLICE_INTERVAL } else { HOUR }
    }
}

impl Facts {
    /// Whether being busy counts as a failure by now.
    pub fn is_overdue(&self, now: u64) -> bool {
        self.verified_at.is_some_and(|time| now.abs_diff(time) >= OVERDUE_AFTER)
    }
}

impl Room {
    /// How much a prune may copy.
    pub fn prune_budget(self) -> u64 {
        PRUNE_BYTES_MAX.min(self.free / 2)
    }

    /// The space that is missing, if the next backups write `pending` bytes more than usual.
    pub fn shortfall(self, pending: u64) -> u64 {
        let share = self.used.saturating_add(self.free) / 100 * MARGIN_PERCENT;
        let wanted = self.reserve + share.min(MARGIN_BYTES_MAX);
        wanted.saturating_add(pending).saturating_sub(self.free)
    }

    /// The position of the repository to thin next, given what each could free at most. Nothing is
    /// given up unless that can end the shortage.
    pub fn next_to_thin(self, pending: u64, reclaimable: &[u64]) -> Option<usize> {
        let can_help = (1..=reclaimable.iter().sum::<u64>()).contains(&self.shortfall(pending));
        (0..reclaimable.len()).max_by_key(|position| reclaimable[*position]).filter(|_| can_help)
    }

    /// Whether deleting `freed` bytes had no effect, as on a server that keeps snapshots. A small
    /// amount proves nothing, because other programs write too.
    pub const fn has_gained_nothing(self, before: Self, freed: u64) -> bool {
        freed >= 1 << 20 && self.free <= before.free
    }
}

#[cfg(test)]
mod tests;
