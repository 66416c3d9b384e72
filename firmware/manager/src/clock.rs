//! The cluster clock, which timestamps log entries.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use bramble_cluster::Timestamp;

/// The leader's clock. Each term starts at the later of the wall clock and the last entry, then
/// follows the monotonic clock. Wall clock steps have no effect within a term, and time never runs
/// backwards across leaders.
#[derive(Clone)]
pub(crate) struct ClusterClock {
    wall: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    started: Arc<Mutex<Option<Start>>>,
}

#[derive(Debug, Clone, Copy)]
struct Start {
    term: u64,
    at: Instant,
    time: Timestamp,
}

impl ClusterClock {
    pub(crate) fn new(wall: Arc<dyn Fn() -> Timestamp + Send + Sync>) -> Self {
        Self { wall, started: Arc::default() }
    }

    /// This node's wall clock time.
    pub(crate) fn wall(&self) -> Timestamp {
        (self.wall)()
    }

    /// The time in this leader's `term`, given the timestamp of the last applied entry.
    pub(crate) fn now(&self, term: u64, last_entry: Timestamp) -> Timestamp {
        let mut started = self.started.lock().unwrap_or_else(PoisonError::into_inner);
        match *started {
            Some(start) if start.term == term => {
                let time = start.time + start.at.elapsed();
                if time < last_entry {
                    // Entries of earlier leaders are still being applied. Advance from their time.
                    *started = Some(Start { term, at: Instant::now(), time: last_entry });
                }
                time.max(last_entry)
            }
            before => {
                let before = before.map(|start| start.time + start.at.elapsed());
                let time = self.wall().max(last_entry).max(before.unwrap_or_default());
                *started = Some(Start { term, at: Instant::now(), time });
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
    fn time_advances_after_a_leader_whose_clock_was_ahead() {
        let now = Timestamp::from_millis(1_000_000);
        let clock = ClusterClock::new(Arc::new(move || now));
        assert_eq!(clock.now(1, Timestamp::default()), now);
        // The previous leader's entry is applied after this node has become leader.
        let ahead = now + Duration::from_secs(3_600);
        assert_eq!(clock.now(1, ahead), ahead);
        std::thread::sleep(Duration::from_millis(5));
        assert!(clock.now(1, ahead) > ahead, "it would stand still for an hour");
    }
}
