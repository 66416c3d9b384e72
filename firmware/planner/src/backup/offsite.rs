//! Off-site backup decisions: when to run, what to save together, what to keep and where to restore.

mod contents;
mod need;
mod snapshots;

use std::collections::BTreeMap;

use bramble_cluster::{
    BackupRule, BackupTarget, Offsite, OffsiteReport, Retention, Timestamp, VolumeId,
};

pub(crate) use self::need::has_copy;
pub use self::{
    contents::contents,
    need::{Need, current_volume, descends_from, is_imported, lost_volume, need},
    snapshots::{Backup, Snapshot, backups, expired, select},
};
use super::schedule;

/// Bounds what a report adds to the log.
const WARNINGS_MAX: usize = 10;

/// A backup whose manifest is written.
#[derive(Debug, Clone, Default)]
pub struct Finished {
    /// Its ID.
    pub id: String,
    /// The bytes that it added to the repository, before compression.
    pub added_bytes: u64,
    /// When the data of each of its volumes was read.
    pub saved: BTreeMap<VolumeId, Timestamp>,
    /// Whether it lacks current data of something, which is then retried.
    pub is_incomplete: bool,
    /// Warnings about work that it left undone.
    pub warnings: Vec<String>,
}

/// Whether to start a backup. It stays due until it is reported, so a new leader repeats it.
/// `zones` is the cluster's time zone history.
pub fn is_due(offsite: &Offsite, zones: &str, now: Timestamp) -> bool {
    offsite.requested > offsite.report.answered
        || rule(offsite, zones)
            .is_some_and(|rule| schedule::is_due(&rule, &offsite.report.history, now))
}

/// Whether a due backup only has to add what the last one left out.
pub fn is_retry(offsite: &Offsite, zones: &str, now: Timestamp) -> bool {
    let history = &offsite.report.history;
    let mut settled = offsite.clone();
    settled.report.history.failures = 0;
    settled.report.history.attempted_at = history.succeeded_at;
    history.failures > 0 && history.error.is_none() && !is_due(&settled, zones, now)
}

/// The report of an attempt that started from `offsite` and ended at `now`.
pub fn report(
    offsite: &Offsite,
    outcome: Result<Finished, String>,
    now: Timestamp,
) -> OffsiteReport {
    let mut report = OffsiteReport { answered: offsite.requested, ..offsite.report.clone() };
    if let Ok(finished) = &outcome {
        report.volumes.clone_from(&finished.saved);
        report.warnings = finished.warnings.iter().take(WARNINGS_MAX).cloned().collect();
    }
    if let Some(rule) = rule(offsite, "") {
        let is_incomplete = outcome.as_ref().is_ok_and(|finished| finished.is_incomplete);
        let outcome = outcome.map(|finished| (finished.id, finished.added_bytes));
        schedule::record_attempt(&mut report.history, &rule, outcome, now);
        if is_incomplete {
            let (before, after) = (&offsite.report.history, &mut report.history);
            after.failures = before.failures.saturating_add(1);
            if after.file == before.file {
                (after.succeeded_at, after.bytes) = (before.succeeded_at, before.bytes);
            }
        }
    }
    report
}

/// The health warnings.
pub fn warnings(offsite: &Offsite, zones: &str, now: Timestamp) -> Vec<String> {
    let OffsiteReport { history, warnings, .. } = &offsite.report;
    if let Some(error) = &history.error {
        return vec![format!("the off-site backup failed: {error}")];
    }
    let is_overdue =
        rule(offsite, zones).is_none_or(|rule| schedule::is_overdue(&rule, history, now));
    let overdue = is_overdue.then(|| "the off-site backup is overdue".to_owned());
    overdue.into_iter().chain(warnings.iter().map(|it| format!("off-site backup: {it}"))).collect()
}

/// Off-site backups are timed and retried like those of a single volume.
fn rule(Offsite { settings, .. }: &Offsite, zones: &str) -> Option<BackupRule> {
    let target = BackupTarget::Directory(settings.repository.public_address());
    let schedule = settings.parse_schedule(zones).ok()?;
    Some(BackupRule { schedule, target, keep: Retention::Last(settings.keep as usize) })
}

#[cfg(test)]
mod tests;
