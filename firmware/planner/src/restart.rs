//! Restart policies of standalone containers.
//!
//! These restart in place, as in Docker Engine. Tasks are replaced instead (`orchestrator`).

use std::time::Duration;

/// The initial restart delay, which doubles with each restart.
const INITIAL_DELAY: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(60);
/// A run of this length resets the backoff.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(10);

/// A container's restart policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RestartPolicy {
    /// Never restart automatically.
    #[default]
    No,
    /// Restart on failure, up to this many times; 0 is unlimited.
    OnFailure(u32),
    /// Always restart, and start at boot even after a manual stop.
    Always,
    /// Always restart, unless stopped manually.
    UnlessStopped,
}

/// The outcome of a container run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FinishedRun {
    /// Its exit code.
    pub code: i32,
    /// Its duration.
    pub length: Duration,
    /// Whether it was stopped manually.
    pub was_stopped: bool,
    /// The number of restarts so far.
    pub restarts: u32,
    /// The previous restart delay, or zero.
    pub delay: Duration,
}

/// The delay before a container restarts; `None` if it does not restart.
pub fn restart_after(policy: RestartPolicy, run: &FinishedRun) -> Option<Duration> {
    let should_restart = match policy {
        RestartPolicy::No => false,
        RestartPolicy::Always | RestartPolicy::UnlessStopped => true,
        RestartPolicy::OnFailure(max_retries) => {
            run.code != 0 && (max_retries == 0 || run.restarts < max_retries)
        }
    };
    let delay = match run.length >= BACKOFF_RESET_AFTER || run.delay.is_zero() {
        true => INITIAL_DELAY,
        false => (run.delay * 2).min(MAX_DELAY),
    };
    (should_restart && !run.was_stopped).then_some(delay)
}

/// Whether a container starts at boot. `was_running` is whether it was running when the node went down.
pub fn starts_with_node(policy: RestartPolicy, run: &FinishedRun, was_running: bool) -> bool {
    match policy {
        RestartPolicy::No => false,
        RestartPolicy::Always => true,
        RestartPolicy::UnlessStopped => !run.was_stopped,
        // A container that went down with its node did not exit successfully.
        RestartPolicy::OnFailure(max_retries) => {
            !run.was_stopped
                && (was_running || run.code != 0)
                && (max_retries == 0 || run.restarts < max_retries)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILED: FinishedRun = FinishedRun {
        code: 1,
        length: Duration::from_secs(1),
        was_stopped: false,
        restarts: 0,
        delay: Duration::ZERO,
    };

    #[test]
    fn each_policy_restarts_the_expected_exits() {
        let restarts = |policy, run: FinishedRun| restart_after(policy, &run).is_some();
        let succeeded = FinishedRun { code: 0, ..FAILED };
        let stopped = FinishedRun { was_stopped: true, ..FAILED };
        let third = FinishedRun { restarts: 2, ..FAILED };
        for (policy, expected) in [
            (RestartPolicy::No, [false, false, false, false]),
            (RestartPolicy::OnFailure(0), [true, false, false, true]),
            (RestartPolicy::OnFailure(2), [true, false, false, false]),
            (RestartPolicy::Always, [true, true, false, true]),
            (RestartPolicy::UnlessStopped, [true, true, false, true]),
        ] {
            let actual = [FAILED, succeeded, stopped, third].map(|run| restarts(policy, run));
            assert_eq!(actual, expected, "{policy:?}");
        }
    }

    #[test]
    fn early_exits_back_off_up_to_a_minute() {
        let mut run = FAILED;
        let mut waits = Vec::new();
        for _ in 0..12 {
            run.delay = restart_after(RestartPolicy::Always, &run).unwrap();
            waits.push(run.delay.as_millis());
        }
        assert_eq!(waits[..4], [100, 200, 400, 800]);
        assert_eq!(waits[10..], [60_000, 60_000]);
        run.length = BACKOFF_RESET_AFTER;
        assert_eq!(restart_after(RestartPolicy::Always, &run), Some(INITIAL_DELAY));
    }

    #[test]
    fn containers_start_at_boot_according_to_policy() {
        let stopped = FinishedRun { was_stopped: true, code: 0, ..FAILED };
        let was_running = FinishedRun { code: 0, ..FAILED };
        for (policy, expected) in [
            (RestartPolicy::No, [false, false]),
            (RestartPolicy::OnFailure(3), [true, false]),
            (RestartPolicy::Always, [true, true]),
            (RestartPolicy::UnlessStopped, [true, false]),
        ] {
            let starts = [
                starts_with_node(policy, &was_running, true),
                starts_with_node(policy, &stopped, false),
            ];
            assert_eq!(starts, expected, "{policy:?}");
        }
    }
}
