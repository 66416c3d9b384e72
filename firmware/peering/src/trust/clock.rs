//! The time by which certificates are judged, on boards that forget it when unplugged.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use bramble_cluster::{NodeId, Timestamp, limits};
use rustls::{pki_types::UnixTime, time_provider::TimeProvider};
use serde::{Deserialize, Serialize};

use crate::trust::private_file::{self, StoreError};

const FILE: &str = "clock";

/// A time this long after the firmware was made is a mistake and is not believed.
const FIRMWARE_LIFE: Duration = Duration::from_secs(20 * 365 * 86_400);

/// Peers tell the time with every connection; smaller differences are not worth a word.
const TOLERANCE: Duration = Duration::from_secs(60);

/// The operating system's clock, or what the members of the cluster say if that is later: a board without a
/// battery-backed clock is late when it was unplugged.
///
/// A time server may be wrong, and with it one board. So each member says what its own clock shows, nothing that
/// it has heard; its last word counts, whether it is later or earlier than the one before; and half of the members
/// have to say a time or a later one. Nothing else is kept for the next start.
#[derive(Debug, Clone)]
pub struct Clock(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    latest_believable: Timestamp,
    heard: Mutex<Heard>,
}

#[derive(Debug)]
struct Heard {
    /// What was kept by an earlier run; it counts until a member says something.
    kept: Word,
    members: BTreeMap<NodeId, Word>,
}

/// It was `time` when the monotonic clock showed `seen`.
#[derive(Debug, Clone, Copy)]
struct Word {
    time: Timestamp,
    seen: Instant,
}

impl Word {
    fn new(time: Timestamp) -> Self {
        Self { time, seen: Instant::now() }
    }

    fn now(&self) -> Timestamp {
        self.time + self.seen.elapsed()
    }
}

#[derive(Serialize, Deserialize)]
enum Stored {
    V1 { at: Timestamp },
}

impl Clock {
    /// The clock of a board whose firmware was made at `built_at`, with the time that an earlier
    /// run saved in `directory`.
    pub fn load(directory: &Path, built_at: Timestamp) -> Result<Self, StoreError> {
        let path = directory.join(FILE);
        let latest_believable = built_at + FIRMWARE_LIFE;
        let saved = private_file::read_cached(&path)?;
        let saved = saved.map_or(built_at, |Stored::V1 { at }| at);
        let time = if saved > latest_believable { built_at } else { saved.max(built_at) };
        let heard = Mutex::new(Heard { kept: Word::new(time), members: BTreeMap::new() });
        Ok(Self(Arc::new(Inner { path, latest_believable, heard })))
    }

    /// What time it is, as far as this board can know.
    pub fn now(&self) -> Timestamp {
        system_time().max(self.heard().now())
    }

    /// What this board's own clock shows: what it may tell others. What was kept counts until somebody else has
    /// said something.
    pub(crate) fn own(&self) -> Timestamp {
        let heard = self.heard();
        let kept = heard.members.is_empty().then(|| heard.kept.now());
        system_time().max(kept.unwrap_or_default())
    }

    /// Takes in what a member's own clock shows.
    pub(crate) fn learn(&self, member: NodeId, told: Timestamp) {
        if told > self.0.latest_believable {
            return;
        }
        let before = self.now();
        let mut heard = self.heard();
        if heard.members.len() >= limits::NODES && !heard.members.contains_key(&member) {
            heard.members.pop_first();
        }
        heard.members.insert(member, Word::new(told));
        drop(heard);
        let now = self.now();
        if now > before + TOLERANCE {
            tracing::info!(behind = ?now.since(before), "the clock was behind the cluster's");
        }
    }

    /// Keeps the time for the next start, if members vouch for it.
    pub fn save(&self) -> Result<(), StoreError> {
        let Some(at) = self.heard().vouched() else { return Ok(()) };
        private_file::save(&self.0.path, &Stored::V1 { at: at.min(self.now()) })
    }

    fn heard(&self) -> MutexGuard<'_, Heard> {
        self.0.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Heard {
    fn now(&self) -> Timestamp {
        self.vouched().unwrap_or_else(|| self.kept.now())
    }

    /// The latest time that half of the members say has come.
    fn vouched(&self) -> Option<Timestamp> {
        let mut times: Vec<_> = self.members.values().map(Word::now).collect();
        times.sort_unstable();
        times.get(times.len().saturating_sub(1) / 2).copied()
    }
}

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(unix_time(self.now()))
    }
}

/// The instant in the form that certificates are judged by.
pub(crate) fn unix_time(at: Timestamp) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(at.as_millis()))
}

fn system_time() -> Timestamp {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp::default() + elapsed
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn time_never_lies_before_the_firmware_was_made() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let built_at = system_time() + HOUR;
        assert!(Clock::load(directory.path(), built_at)?.now() >= built_at);
        Ok(())
    }

    const PEER: NodeId = NodeId::from_random(1);

    /// A clock whose firmware is old enough for whatever is told.
    fn clock(directory: &Path) -> anyhow::Result<Clock> {
        Ok(Clock::load(directory, Timestamp::default() + HOUR * 24 * 365 * 50)?)
    }

    #[test]
    fn time_learnt_from_a_peer_survives_a_restart() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let told = system_time() + HOUR;
        let learning = clock(directory.path())?;
        learning.learn(PEER, told);
        assert!(learning.now() >= told);
        assert!(learning.own() < told, "others hear what this clock shows, not what they said");
        learning.save()?;
        assert!(clock(directory.path())?.now() >= told);
        Ok(())
    }

    #[test]
    fn a_wrong_time_counts_until_it_is_corrected_and_no_longer() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let (true_time, wrong) = (system_time(), system_time() + HOUR * 24 * 365 * 9);
        let learning = clock(directory.path())?;
        learning.learn(PEER, wrong);
        learning.save()?;
        learning.learn(PEER, true_time);
        assert!(learning.now().since(true_time) < HOUR);
        // Even one that was kept.
        let restarted = clock(directory.path())?;
        assert!(restarted.now() >= wrong);
        restarted.learn(PEER, true_time);
        assert!(restarted.now().since(true_time) < HOUR);
        Ok(())
    }

    #[test]
    fn one_member_alone_does_not_move_the_clock_of_many() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let (true_time, wrong) = (system_time(), system_time() + HOUR * 24 * 365 * 9);
        let learning = clock(directory.path())?;
        for (member, told) in (1..).zip([true_time, wrong, true_time]) {
            learning.learn(NodeId::from_random(member), told);
        }
        assert!(learning.now().since(true_time) < HOUR);
        Ok(())
    }

    #[test]
    fn the_past_and_the_absurd_are_not_believed() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let built_at = system_time();
        let clock = Clock::load(directory.path(), built_at)?;
        clock.learn(PEER, Timestamp::from_millis(1));
        clock.learn(PEER, built_at + FIRMWARE_LIFE + HOUR);
        assert!(clock.now().since(built_at) < HOUR);
        Ok(())
    }
}
