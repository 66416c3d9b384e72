//! The cluster clock: what stamps entries.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use bramble_cluster::Timestamp;

/// The clock of a leadership. It starts at the wall clock's time or at the last entry's, whichever
/// is later, and then follows the monotonic clock: a wall clock that is set while a node leads
/// moves nothing, and time never runs backwards from one leader to the next.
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
    /// Over a wall clock.
    pub(crate) fn new(wall: Arc<dyn Fn() -> Timestamp + Send + Sync>) -> Self {
        Self { wall, started: Arc::default() }
    }

    /// What this board believes the time to be.
    pub(crate) fn wall(&self) -> Timestamp {
        (self.wall)()
    }

    /// The time in a term of this node, in which entries up to `last_entry` were applied.
    pub(crate) fn now(&self, term: u64, last_entry: Timestamp) -> Timestamp {
        let mut started = self.started.lock().unwrap_or_else(PoisonError::into_inner);
        match *started {
            Some(start) if start.term == term => {
                let time = start.time + start.at.elapsed();
                if time < last_entry {
                    // What earlier leaders wrote is still being applied: from here on time goes by.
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
    fn time_goes_by_after_a_leader_whose_clock_was_ahead() {
        let now = Timestamp::from_millis(1_000_000);
        let clock = ClusterClock::new(Arc::new(move || now));
        assert_eq!(clock.now(1, Timestamp::default()), now);
        // The entry of the leader before is applied when this one leads already.
        let ahead = now + Duration::from_secs(3_600);
        assert_eq!(clock.now(1, ahead), ahead);
        std::thread::sleep(Duration::from_millis(5));
        assert!(clock.now(1, ahead) > ahead, "it would stand still for an hour");
    }
}
