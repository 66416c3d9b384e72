//! Derives health from check results and schedules the next check. Ages are measured from the
//! container's start.

use std::time::Duration;

use bramble_cluster::Healthcheck;

use crate::Health;

/// Docker's defaults.
const INTERVAL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRIES: u32 = 3;
/// The delay before the first check. While the container is starting, each check is due at twice
/// its age, so that a service becomes available without waiting for a full interval.
const FIRST_CHECK_DELAY: Duration = Duration::from_millis(250);

/// A container's health state machine.
#[derive(Debug, Clone)]
pub(super) struct HealthTracker {
    interval: Duration,
    timeout: Duration,
    retries: u32,
    start_period: Duration,
    start_interval: Option<Duration>,
    health: Health,
    failures: u32,
}

impl HealthTracker {
    pub(super) fn new(test: &Healthcheck) -> Self {
        let or =
            |value: Option<Duration>, default| value.filter(|it| !it.is_zero()).unwrap_or(default);
        Self {
            interval: or(test.interval, INTERVAL),
            timeout: or(test.timeout, TIMEOUT),
            retries: if test.retries == 0 { RETRIES } else { test.retries },
            start_period: test.start_period.unwrap_or_default(),
            start_interval: test.start_interval.filter(|it| !it.is_zero()),
            health: Health::Starting,
            failures: 0,
        }
    }

    pub(super) const fn health(&self) -> Health {
        self.health
    }

    pub(super) const fn failures(&self) -> u32 {
        self.failures
    }

    pub(super) const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The age of the next check, given the `age` of the previous check or of the start.
    pub(super) fn next(&self, age: Duration) -> Duration {
        if self.health != Health::Starting {
            return age + self.interval;
        }
        let delay = match self.start_interval {
            Some(delay) if age < self.start_period => delay,
            _ => age.clamp(FIRST_CHECK_DELAY, self.interval.max(FIRST_CHECK_DELAY)),
        };
        let counted_from = self.counts_from();
        let next = age + delay;
        if age < counted_from { next.min(counted_from) } else { next }
    }

    /// Records a check that finished at `age`.
    pub(super) fn record_result(&mut self, age: Duration, has_passed: bool) {
        if has_passed {
            (self.health, self.failures) = (Health::Healthy, 0);
            return;
        }
        if self.health == Health::Starting && age < self.counts_from() {
            return;
        }
        self.failures = self.failures.saturating_add(1);
        if self.failures >= self.retries {
            self.health = Health::Unhealthy;
        }
    }

    /// The age from which a failure counts while the container is starting. This keeps the extra
    /// early checks from making it unhealthy sooner.
    fn counts_from(&self) -> Duration {
        self.start_period + self.interval.saturating_mul(self.failures.saturating_add(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn tracker(interval: u64, retries: u32, start_period: u64) -> HealthTracker {
        HealthTracker::new(&Healthcheck {
            interval: Some(seconds(interval)),
            retries,
            start_period: Some(seconds(start_period)),
            ..Healthcheck::default()
        })
    }

    /// Fails every check. Returns the ages of the checks and the age of becoming unhealthy.
    fn fail(tracker: &mut HealthTracker) -> (Vec<Duration>, Duration) {
        let (mut ages, mut age) = (Vec::new(), Duration::ZERO);
        while tracker.health() != Health::Unhealthy {
            age = tracker.next(age);
            ages.push(age);
            tracker.record_result(age, false);
            assert!(ages.len() < 1_000, "the container eventually becomes unhealthy");
        }
        (ages, age)
    }

    #[test]
    fn a_fast_container_is_healthy_before_the_first_interval() {
        let mut tracker = tracker(30, 3, 0);
        let first = tracker.next(Duration::ZERO);
        assert_eq!(first, FIRST_CHECK_DELAY);
        tracker.record_result(first, true);
        assert_eq!(tracker.health(), Health::Healthy);
        assert_eq!(tracker.next(first), first + seconds(30));
    }

    #[test]
    fn a_failing_container_becomes_unhealthy_at_the_same_age_as_in_docker() {
        let (ages, verdict) = fail(&mut tracker(10, 3, 0));
        assert_eq!(verdict, seconds(30));
        assert!(ages.len() < 15, "{ages:?}");
        let (_, verdict) = fail(&mut tracker(10, 2, 60));
        assert_eq!(verdict, seconds(80), "not before the start period is over");
    }

    #[test]
    fn a_healthy_container_tolerates_failures_below_the_retry_limit() {
        let mut tracker = tracker(1, 3, 0);
        tracker.record_result(seconds(1), true);
        for _ in 0..2 {
            tracker.record_result(seconds(2), false);
        }
        assert_eq!((tracker.health(), tracker.failures()), (Health::Healthy, 2));
        tracker.record_result(seconds(3), true);
        assert_eq!(tracker.failures(), 0);
        for _ in 0..3 {
            tracker.record_result(seconds(4), false);
        }
        assert_eq!(tracker.health(), Health::Unhealthy);
        tracker.record_result(seconds(5), true);
        assert_eq!(tracker.health(), Health::Healthy, "an unhealthy container can recover");
    }

    #[test]
    fn a_tiny_interval_still_advances_time() {
        let mut tracker = HealthTracker::new(&Healthcheck {
            interval: Some(Duration::from_nanos(1)),
            ..Healthcheck::default()
        });
        assert!(fail(&mut tracker).0.windows(2).all(|ages| ages[0] < ages[1]));
    }
}
