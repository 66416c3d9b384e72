//! The live state of this node's copies. It changes too often to go through the log.

use std::collections::BTreeMap;

use bramble_cluster::VolumeId;
use bramble_drbd::{Connection, Status};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// The state of one copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorStatus {
    /// Whether it has DRBD's primary role.
    pub is_primary: bool,
    /// Whether it is connected to the other copy.
    pub is_connected: bool,
    /// Whether its I/O waits for a decision of the cluster.
    pub is_frozen: bool,
    /// The progress of a resync.
    pub resync_percent: Option<u8>,
    /// The size of the device.
    pub bytes: u64,
    /// The bytes that a resync has yet to compare.
    pub out_of_sync_bytes: u64,
    /// The error of an operation that keeps failing; empty if there is none.
    pub error: String,
}

/// The states of all copies on this node. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Mirrors(watch::Sender<BTreeMap<VolumeId, MirrorStatus>>);

impl MirrorStatus {
    pub(super) fn new(status: Option<&Status>, error: String) -> Self {
        let Some(status) = status else { return Self { error, ..Self::default() } };
        Self {
            is_primary: status.is_primary,
            is_connected: matches!(
                status.connection,
                Connection::Resyncing | Connection::Connected
            ),
            is_frozen: status.is_frozen,
            resync_percent: status.resync_percent(),
            bytes: status.bytes,
            out_of_sync_bytes: status.out_of_sync_bytes,
            error,
        }
    }
}

impl Mirrors {
    /// The current states.
    pub fn status(&self) -> BTreeMap<VolumeId, MirrorStatus> {
        self.0.borrow().clone()
    }

    /// Notifies when an error appears or disappears.
    pub(super) fn subscribe(&self) -> watch::Receiver<BTreeMap<VolumeId, MirrorStatus>> {
        self.0.subscribe()
    }

    /// Replaces or removes the state of a copy.
    pub fn set(&self, id: VolumeId, status: Option<MirrorStatus>) {
        self.0.send_if_modified(|all| {
            let old = all.remove(&id).map(|it| it.error);
            all.extend(status.map(|status| (id, status)));
            old.as_ref() != all.get(&id).map(|it| &it.error)
        });
    }
}
