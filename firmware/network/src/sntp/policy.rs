//! When to poll for the time and when to step the clock.

use std::time::Duration;

use super::{QueryError, Sample};

/// The largest offset that causes no step. Leaders and certificates tolerate it.
const TOLERATED_NS: u128 = 500_000_000;
/// The initial retry delay. It doubles with each failure.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The maximum retry delay.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(900);
/// Poll intervals in seconds after each success. The last repeats, because a crystal drifts by a
/// few seconds a day.
const POLL_INTERVALS: &[u64] = &[60, 300, 1800];
/// Backoff after a kiss-of-death packet.
pub(super) const KISS_OF_DEATH_BACKOFF: Duration = Duration::from_secs(3600);

/// The action to take after a poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PollDecision {
    /// Whether to step the clock.
    pub is_step: bool,
    /// The delay before the next poll.
    pub delay: Duration,
}

/// Tracks successes and failures to schedule polls.
#[derive(Debug, Clone, Default)]
pub struct Policy {
    successes: usize,
    failures: u32,
}

impl Policy {
    /// Records a poll's outcome and decides what to do.
    pub fn evaluate(&mut self, outcome: &Result<Sample, QueryError>) -> PollDecision {
        match outcome {
            Ok(sample) => {
                self.failures = 0;
                let seconds = POLL_INTERVALS[self.successes.min(POLL_INTERVALS.len() - 1)];
                self.successes = self.successes.saturating_add(1);
                let is_step = sample.ahead_ns.unsigned_abs() > TOLERATED_NS;
                PollDecision { is_step, delay: Duration::from_secs(seconds) }
            }
            Err(error) => {
                let doubled = RETRY_DELAY * 2_u32.saturating_pow(self.failures.min(16));
                self.failures = self.failures.saturating_add(1);
                let delay = match error {
                    QueryError::KissOfDeath => KISS_OF_DEATH_BACKOFF,
                    _ => doubled.min(RETRY_DELAY_MAX),
                };
                PollDecision { is_step: false, delay }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Policy, PollDecision};
    use crate::sntp::{QueryError, Sample};

    fn off_by(milliseconds: i128) -> Result<Sample, QueryError> {
        Ok(Sample { ahead_ns: milliseconds * 1_000_000, error: Duration::from_millis(5) })
    }

    fn decision(is_step: bool, seconds: u64) -> PollDecision {
        PollDecision { is_step, delay: Duration::from_secs(seconds) }
    }

    #[test]
    fn only_a_clock_that_is_clearly_wrong_is_stepped() {
        let mut policy = Policy::default();
        assert_eq!(policy.evaluate(&off_by(-86_400_000)), decision(true, 60));
        assert_eq!(policy.evaluate(&off_by(500)), decision(false, 300));
        assert_eq!(policy.evaluate(&off_by(501)), decision(true, 1800));
        assert_eq!(policy.evaluate(&off_by(0)), decision(false, 1800));
    }

    #[test]
    fn failed_polls_back_off() {
        let mut policy = Policy::default();
        let silent = || Err(QueryError::NoValidResponse { reasons: vec![] });
        let pauses: Vec<u64> =
            (0..10).map(|_| policy.evaluate(&silent()).delay.as_secs()).collect();
        assert_eq!(pauses, [5, 10, 20, 40, 80, 160, 320, 640, 900, 900]);
        policy.evaluate(&off_by(0));
        assert_eq!(policy.evaluate(&silent()), decision(false, 5), "a response resets the backoff");
    }

    #[test]
    fn a_refusal_pauses_polling_for_an_hour() {
        let decision = Policy::default().evaluate(&Err(QueryError::KissOfDeath));
        assert_eq!(decision.delay, Duration::from_secs(3600));
    }
}
