//! Timestamps for status records and logs.

use std::time::SystemTime;

use bramble_cluster::Timestamp;

/// The current time by the node's system clock.
pub fn now() -> Timestamp {
    Timestamp::default() + SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// The current time in nanoseconds since the Unix epoch.
pub(super) fn nanoseconds() -> u64 {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
}
