//! Restart policies of standalone containers.
//!
//! These restart in place, as in Docker Engine. Tasks are replaced instead (`orchestrator`).

use std::time::Duration;

/// The initial restart delay, which doubles with each restart.
const FIRST_DELAY: Duration = Duration::from_millis(100);
const LONGEST_DELAY: Duration = Duration::from_secs(60);
/// A run of this length resets the backoff.
const GOOD_RUN: Duration = Duration::from_secs(10);

/// A container's restart policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RestartRule {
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
pub struct EndedRun {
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
pub fn restart_after(rule: RestartRule, run: &EndedRun) -> Option<Duration> {
    let is_wanted = match rule {
        RestartRule::No => false,
        RestartRule::Always | RestartRule::UnlessStopped => true,
        RestartRule::OnFailure(most) => run.code != 0 && (most == 0 || run.restarts < most),
    };
    let delay = match run.length >= GOOD_RUN || run.delay.is_zero() {
        true => FIRST_DELAY,
        false => (run.delay * 2).min(LONGEST_DELAY),
    };
    (is_wanted && !run.was_stopped).then_some(delay)
}

/// Whether a container starts at boot. `ran` is whether it was running when the node went down.
pub fn starts_with_node(rule: RestartRule, run: &EndedRun, ran: bool) -> bool {
    match rule {
        RestartRule::No => false,
        RestartRule::Always => true,
        RestartRule::UnlessStopped => !run.was_stopped,
        // A container that went down with its node did not exit successfully.
        RestartRule::OnFailure(most) => {
            !run.was_stopped && (ran || run.code != 0) && (most == 0 || run.restarts < most)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILED: EndedRun = EndedRun {
        code: 1,
        length: Duration::from_secs(1),
        was_stopped: false,
        restarts: 0,
        delay: Duration::ZERO,
    };

    #[test]
    fn each_policy_restarts_the_expected_exits() {
        let wants = |rule, run: EndedRun| restart_after(rule, &run).is_some();
        let well = EndedRun { code: 0, ..FAILED };
        let stopped = EndedRun { was_stopped: true, ..FAILED };
        let third = EndedRun { restarts: 2, ..FAILED };
        for (rule, expected) in [
            (RestartRule::No, [false, false, false, false]),
            (RestartRule::OnFailure(0), [true, false, false, true]),
            (RestartRule::OnFailure(2), [true, false, false, false]),
            (RestartRule::Always, [true, true, false, true]),
            (RestartRule::UnlessStopped, [true, true, false, true]),
        ] {
            let wanted = [FAILED, well, stopped, third].map(|run| wants(rule, run));
            assert_eq!(wanted, expected, "{rule:?}");
        }
    }

    #[test]
    fn early_exits_back_off_up_to_a_minute() {
        let mut run = FAILED;
        let mut waits = Vec::new();
        for _ in 0..12 {
            run.delay = restart_after(RestartRule::Always, &run).unwrap();
            waits.push(run.delay.as_millis());
        }
        assert_eq!(waits[..4], [100, 200, 400, 800]);
        assert_eq!(waits[10..], [60_000, 60_000]);
        run.length = GOOD_RUN;
        assert_eq!(restart_after(RestartRule::Always, &run), Some(FIRST_DELAY));
    }

    #[test]
    fn containers_start_at_boot_according_to_policy() {
        let stopped = EndedRun { was_stopped: true, code: 0, ..FAILED };
        let ran = EndedRun { code: 0, ..FAILED };
        for (rule, expected) in [
            (RestartRule::No, [false, false]),
            (RestartRule::OnFailure(3), [true, false]),
            (RestartRule::Always, [true, true]),
            (RestartRule::UnlessStopped, [true, false]),
        ] {
            let starts =
                [starts_with_node(rule, &ran, true), starts_with_node(rule, &stopped, false)];
            assert_eq!(starts, expected, "{rule:?}");
        }
    }
}
