//! The periods that the cluster clock has skipped.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// Older steps are forgotten.
const STEPS_MAX: usize = 16;

/// The latest forward steps of the cluster clock, after a correction or a shutdown. Dates include
/// these periods, and timeouts do not. They are sorted and do not overlap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClockSteps(Vec<(Timestamp, Timestamp)>);

impl ClockSteps {
    /// When a timeout that began at `start` ends.
    pub fn deadline(&self, start: Timestamp, timeout: Duration) -> Timestamp {
        self.0.iter().fold(start + timeout, |deadline, (from, to)| {
            let from = start.max(*from);
            if from < deadline { deadline + to.since(from) } else { deadline }
        })
    }

    /// The time from `start` to `end`, without the steps.
    pub fn elapsed(&self, start: Timestamp, end: Timestamp) -> Duration {
        let skipped = self.0.iter().map(|(from, to)| end.min(*to).since(start.max(*from)));
        skipped.fold(end.since(start), Duration::saturating_sub)
    }

    /// Where the latest step ended.
    pub fn end(&self) -> Timestamp {
        self.0.last().map(|(_, to)| *to).unwrap_or_default()
    }

    pub(crate) fn push(&mut self, from: Timestamp, to: Timestamp) {
        if self.0.len() >= STEPS_MAX {
            self.0.remove(0);
        }
        self.0.push((from, to));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_the_first_instant_at_which_the_timeout_has_elapsed() {
        let at = Timestamp::from_millis;
        let steps = ClockSteps(vec![(at(5), at(15)), (at(15), at(17)), (at(20), at(30))]);
        assert_eq!(steps.elapsed(at(0), at(40)), Duration::from_millis(18));
        for start in 0..35 {
            for timeout in (0..20).map(Duration::from_millis) {
                let first =
                    (start..99).map(at).find(|end| steps.elapsed(at(start), *end) >= timeout);
                assert_eq!(Some(steps.deadline(at(start), timeout)), first);
            }
        }
    }
}
