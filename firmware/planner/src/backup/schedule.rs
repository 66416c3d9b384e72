//! When a backup is due, retried and overdue.

use std::time::Duration;

use bramble_cluster::{BackupHistory, BackupRule, Labels, Timestamp};

/// The delay after a first failure. It doubles, since every attempt may pause the application.
const RETRY_MIN: Duration = Duration::from_secs(30);
pub(super) const RETRY_MAX: Duration = Duration::from_secs(3_600);
/// How long after its scheduled time a backup may still be waiting or running.
pub(super) const GRACE: Duration = Duration::from_secs(3_600);
/// A record further in the future was written under a wrong clock.
pub(super) const CLOCK_TOLERANCE: Duration = Duration::from_secs(300);
/// How long a first backup waits for a healthy start. It is shorter than [`GRACE`].
const START_TIMEOUT: Duration = Duration::from_secs(1_800);

/// The entry of a rule that is present while its application has yet to become healthy.
pub const STARTING_KEY: &str = "starting";

/// Whether a volume's first backup waits for its application. The wait ends, because an application
/// that never becomes healthy may still have data.
pub fn awaits_start(labels: &Labels, history: &BackupHistory, now: Timestamp) -> bool {
    labels.contains_key(STARTING_KEY)
        && history.attempted_at.is_none()
        && now.since(history.scheduled_since) < START_TIMEOUT
        && history.scheduled_since.since(now) <= CLOCK_TOLERANCE
}

/// Whether to start a backup. Any number of missed runs make one due. So does a new target, which
/// shows at once whether it works.
pub fn is_due(rule: &BackupRule, history: &BackupHistory, now: Timestamp) -> bool {
    let Some(attempted) = history.attempted_at else { return true };
    let backoff =
        RETRY_MIN.saturating_mul(2_u32.saturating_pow(history.failures.saturating_sub(1)));
    history.target != rule.target.to_string()
        || attempted.since(now) > CLOCK_TOLERANCE
        || rule.schedule.next(attempted).is_some_and(|next| next <= now)
        || (history.failures > 0 && now.since(attempted) >= backoff.min(RETRY_MAX))
}

/// Whether a scheduled backup should have succeeded by now and has not.
pub fn is_overdue(rule: &BackupRule, history: &BackupHistory, now: Timestamp) -> bool {
    let expected = match history.succeeded_at {
        Some(succeeded) if succeeded.since(now) > CLOCK_TOLERANCE => return true,
        Some(succeeded) => rule.schedule.next(succeeded),
        None => Some(history.scheduled_since),
    };
    expected.is_some_and(|expected| now.since(expected) > GRACE)
}

/// Records an attempt that ended at `now` with a file and its size, or an error. Counting from the
/// end keeps a backup that outlasts its interval from pausing the application continuously.
pub fn record_attempt(
    history: &mut BackupHistory,
    rule: &BackupRule,
    outcome: Result<(String, u64), String>,
    now: Timestamp,
) {
    history.attempted_at = Some(now);
    history.target = rule.target.to_string();
    match outcome {
        Ok(stored) => {
            (history.file, history.bytes) = stored;
            (history.succeeded_at, history.failures, history.error) = (Some(now), 0, None);
        }
        Err(error) => {
            history.failures = history.failures.saturating_add(1);
            history.error = Some(error);
        }
    }
}
