//! The cluster clock, which timestamps log entries.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use bramble_cluster::{Command, Timestamp};
use bramble_planner::clock::resume;

/// Reads a clock.
type TimeSource = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// The leader's clock. Each term continues from the last known cluster time and follows the
/// monotonic clock. Only the leader's loop steps it, and it never runs backwards.
#[derive(Clone)]
pub(crate) struct ClusterClock {
    wall: TimeSource,
    reported: TimeSource,
    started: Arc<Mutex<Option<TermStart>>>,
}

#[derive(Debug, Clone, Copy)]
struct TermStart {
    term: u64,
    at: Instant,
    time: Timestamp,
}

impl ClusterClock {
    pub(crate) fn new(wall: TimeSource, reported: TimeSource) -> Self {
        Self { wall, reported, started: Arc::default() }
    }

    /// The time on a node that is not the leader.
    pub(crate) fn estimate(&self) -> Timestamp {
        let reported = (self.reported)();
        if reported == Timestamp::default() { (self.wall)() } else { reported }
    }

    /// Steps the clock forward, unless another term has started. The target is absolute, because
    /// an entry can advance the clock between the caller's reading and this call.
    pub(crate) fn step_to(&self, term: u64, target: Timestamp) {
        let mut started = self.started.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(start) = started.as_mut().filter(|start| start.term == term) {
            start.time = start.time.max(target - start.at.elapsed());
        }
    }

    /// The timestamp of a new entry. A new cluster starts at its first node's time.
    pub(crate) fn stamp(
        &self,
        term: u64,
        last_entry: Timestamp,
        commands: &[Command],
    ) -> Timestamp {
        let is_first = matches!(commands.first(), Some(Command::Bootstrap { .. }));
        self.now(term, if is_first { (self.wall)() } else { last_entry })
    }

    /// The time in this leader's `term`, given the timestamp of the last applied entry.
    pub(crate) fn now(&self, term: u64, last_entry: Timestamp) -> Timestamp {
        let mut started = self.started.lock().unwrap_or_else(PoisonError::into_inner);
        match *started {
            Some(start) if start.term == term => {
                let time = start.time + start.at.elapsed();
                if time < last_entry {
                    // Entries of earlier leaders are still being applied. Advance from their time.
                    *started = Some(TermStart { term, at: Instant::now(), time: last_entry });
                }
                time.max(last_entry)
            }
            previous => {
                let previous = previous.map(|start| start.time + start.at.elapsed());
                let latest_known =
                    last_entry.max((self.reported)()).max(previous.unwrap_or_default());
                let time = resume(latest_known, (self.wall)());
                *started = Some(TermStart { term, at: Instant::now(), time });
                time
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_step_that_races_with_an_entry_counts_once() {
        let (unknown, wall) = (Timestamp::default(), Timestamp::from_millis(1_800_000_000_000));
        for entry in [unknown, wall - Duration::from_secs(86_400), wall] {
            let clock = ClusterClock::new(Arc::new(move || wall), Arc::new(move || unknown));
            assert_eq!(clock.now(1, unknown), unknown);
            clock.now(1, entry);
            clock.step_to(1, wall);
            let now = clock.now(1, entry);
            assert!(now >= wall && now.since(wall) < Duration::from_secs(600), "{now:?}");
        }
    }

    #[test]
    fn time_advances_after_a_leader_whose_clock_was_ahead() {
        let now = Timestamp::from_millis(1_000_000);
        let clock = ClusterClock::new(Arc::new(move || now), Arc::new(move || now));
        assert_eq!(clock.now(1, Timestamp::default()), now);
        // The previous leader's entry is applied after this node has become leader.
        let ahead = now + Duration::from_secs(3_600);
        assert_eq!(clock.now(1, ahead), ahead);
        std::thread::sleep(Duration::from_millis(5));
        assert!(clock.now(1, ahead) > ahead, "the clock must not stall for an hour");
    }
}
