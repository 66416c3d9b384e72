//! System times as the timestamps that image records store.

use std::time::SystemTime;

use bramble_cluster::Timestamp;

pub(crate) fn now() -> Timestamp {
    timestamp(SystemTime::now())
}

/// A time before the Unix epoch becomes the epoch.
pub(crate) fn timestamp(time: SystemTime) -> Timestamp {
    Timestamp::default() + time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}
