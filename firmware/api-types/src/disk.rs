//! Disks and network shares.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::open_enum::open_enum;

/// The response of `GET /bramble/disks`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct DiskList {
    /// The adopted disks and the shares, by name.
    pub disks: Vec<DiskStatus>,
    /// The nodes that responded, by host name.
    pub nodes: Vec<NodeDisks>,
    /// The host names of the other nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unanswered: Vec<String>,
}

/// An adopted disk or a share.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct DiskStatus {
    /// Its name.
    pub name: String,
    /// The path under which containers find it.
    pub path: String,
    /// The type of its file system.
    pub file_system: String,
    /// A disk's UUID, or a share's address.
    pub source: String,
    /// The host name of a disk's node; empty for a share.
    pub node: String,
    /// Whether it is mounted read-only.
    pub read_only: bool,
    /// The worst [`MountStatus::state`] on its nodes, or `unreachable` if none responded.
    pub state: MountState,
    /// The error and the affected node, and the nodes on which the state of a share is unknown.
    pub message: String,
    /// The size of a mounted disk.
    pub size: u64,
    /// Its free bytes.
    pub free: u64,
    /// The names of the services that mount it.
    pub services: Vec<String>,
    /// The names of the standalone containers that mount it.
    pub containers: Vec<String>,
}

/// The response of `GET /bramble/node-disks`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeDisks {
    /// The node's host name.
    pub node: String,
    /// Its whole disks, each followed by its partitions.
    pub devices: Vec<Device>,
    /// The disks and shares that it should mount.
    pub mounts: Vec<MountStatus>,
    /// Where it keeps its volumes, replicas and images; `None` on a Linux host.
    pub data: Option<DataLocation>,
}

/// A block device.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Device {
    /// The kernel's name, such as `sda1`. It can change when the disk is plugged in again.
    pub name: String,
    /// The whole disk of a partition; empty for a whole disk.
    pub parent: String,
    /// Its size in bytes.
    pub size: u64,
    /// The vendor and model.
    pub model: String,
    /// The type of its file system; empty if it has none that Bramble knows.
    pub file_system: String,
    /// The file system's UUID.
    pub uuid: String,
    /// The file system's label.
    pub label: String,
    /// Its current use, which prevents erasing it; empty if it is free. `boot disk` also prevents
    /// adoption.
    pub usage: String,
    /// Identifies the disk and its contents in an [`EraseRequest`].
    pub identity: String,
}

/// A disk or share on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct MountStatus {
    /// Its name.
    pub name: String,
    /// Its state.
    pub state: MountState,
    /// The cause, and what to do.
    pub message: String,
    /// The size of a mounted disk.
    pub size: u64,
    /// Its free bytes.
    pub free: u64,
    /// The names of the standalone containers that mount it, whether they run or not.
    pub containers: Vec<String>,
}

open_enum! {
    /// The state of a disk or share.
    pub enum MountState {
        Mounted = "mounted",
        Mounting = "mounting",
        Checking = "checking",
        Missing = "missing",
        Failed = "failed",
        /// None of its nodes responded.
        Unreachable = "unreachable",
    }
}

/// Where an appliance keeps its volumes, replicas and images.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct DataLocation {
    /// The UUID of the disk; empty for the boot disk.
    pub uuid: String,
    /// Whether that disk could not be used when the node booted.
    pub is_missing: bool,
    /// Whether a move waits for the node to reboot.
    pub is_moving: bool,
    /// Why the last move failed; empty if it did not.
    pub error: String,
}

/// The body of `POST /bramble/disks`: either a node and a device, or an address.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct AddRequest {
    /// The name. An existing disk of that name is changed.
    pub name: String,
    /// The path; by default the existing one, or `/mnt/NAME`.
    pub path: String,
    /// The node of a disk.
    pub node: String,
    /// The name or the UUID of its device.
    pub device: String,
    /// The address of a share: `nfs://HOST/PATH` or `smb://HOST/SHARE`.
    pub address: String,
    /// The user of an SMB share; by default a guest.
    pub username: String,
    /// The user's password.
    pub password: String,
    /// Further mount options of a share.
    pub options: String,
    /// Whether to mount it read-only.
    pub read_only: bool,
    /// Whether it may hide files at its path, or replace another disk of its name.
    pub force: bool,
}

/// The body of `POST /bramble/node-disks/erase`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct EraseRequest {
    /// The name of a whole disk.
    pub device: String,
    /// Its [`Device::identity`] when the erasure was confirmed.
    pub identity: String,
}

/// The body of `POST /bramble/node-disks/check`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct CheckRequest {
    /// The name of an adopted ext4 disk.
    pub name: String,
    /// Whether to make repairs that can lose files.
    pub repair: bool,
}

/// The body of `POST /bramble/node-disks/data`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct MoveDataRequest {
    /// The name of an adopted ext4 disk; empty for the boot disk.
    pub to: String,
    /// Whether to give up the data on a missing disk, and start empty on the boot disk.
    pub abandon: bool,
}

impl fmt::Debug for AddRequest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("AddRequest").field("name", &self.name).finish_non_exhaustive()
    }
}
