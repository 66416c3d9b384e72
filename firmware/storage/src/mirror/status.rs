//! The live state of this node's copies. It changes too often to go through the log.

use std::{collections::BTreeMap, time::Duration};

use bramble_cluster::VolumeId;
use bramble_drbd::{Connection, Status, Usage};
use bramble_planner::timing::DISK_STALL_TIMEOUT;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// A volume that is this full has failed to grow in time.
const FULL_PERCENT: u8 = 95;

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
    /// The share of the mounted volume's blocks or inodes that is used, whichever is larger.
    pub used_percent: Option<u8>,
    /// Whether its file system refuses writes after an error.
    pub is_read_only: bool,
    /// How long its disk has had pending requests and completed none.
    #[serde(skip)]
    pub stall: Duration,
    /// Whether a recent resync from an unverified copy has left no entry in the trash.
    #[serde(skip)]
    pub is_unpreserved: bool,
}

/// The states of all copies on this node. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Mirrors(watch::Sender<BTreeMap<VolumeId, MirrorStatus>>);

impl MirrorStatus {
    pub(super) fn new(status: Option<&Status>, usage: Option<Usage>, stall: Duration) -> Self {
        let Some(status) = status else { return Self::default() };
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
            error: String::new(),
            used_percent: usage.map(|usage| usage.percent),
            is_read_only: usage.is_some_and(|usage| usage.is_read_only),
            stall,
            is_unpreserved: false,
        }
    }

    /// Contains no measurement, because every change of a warning is a write to the Raft log.
    pub(super) fn warning(&self) -> Option<&str> {
        Some(if !self.error.is_empty() {
            &self.error
        } else if self.stall >= DISK_STALL_TIMEOUT {
            "its disk does not respond"
        } else if self.is_read_only {
            "it is read-only after a file system error: back it up, run `bramble volume verify`, \
             and reboot the node to repair it"
        } else if self.used_percent >= Some(FULL_PERCENT) {
            "it is full: delete files, or free space on both of its nodes so that it can grow"
        } else if self.is_unpreserved {
            "an unverified copy has taken over, and the other copy's files could not be put in \
             the trash: check the data, and restore damaged files from a backup"
        } else {
            return None;
        })
    }
}

impl Mirrors {
    /// The current states.
    pub fn status(&self) -> BTreeMap<VolumeId, MirrorStatus> {
        self.0.borrow().clone()
    }

    /// The longest stall of any copy. They share a disk, so idle volumes fail over with busy ones.
    pub(super) fn stall(&self) -> Duration {
        self.0.borrow().values().map(|status| status.stall).max().unwrap_or_default()
    }

    /// Notifies when a warning appears or disappears.
    pub(super) fn subscribe(&self) -> watch::Receiver<BTreeMap<VolumeId, MirrorStatus>> {
        self.0.subscribe()
    }

    /// Replaces or removes the state of a copy.
    pub fn set(&self, id: VolumeId, status: Option<MirrorStatus>) {
        self.0.send_if_modified(|all| {
            let old = all.remove(&id);
            all.extend(status.map(|status| (id, status)));
            old.as_ref().map(MirrorStatus::warning) != all.get(&id).map(MirrorStatus::warning)
        });
    }
}
