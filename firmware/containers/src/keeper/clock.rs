//! The time by the board's clock, as records and logs keep it.

use std::time::SystemTime;

use bramble_cluster::Timestamp;

/// The current time by the node's system clock.
pub fn now() -> Timestamp {
    SystemTime::now().into()
}

/// Now, as logs have it.
pub(super) fn nanoseconds() -> u64 {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
}
