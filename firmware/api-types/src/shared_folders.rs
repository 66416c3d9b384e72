//! `/bramble/shared-folders` and `/bramble/file-sharing`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::open_enum::open_enum;

/// The response of `GET /bramble/shared-folders`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct SharedFolderList {
    /// The standard shared folders, with or without a location, and then the added ones.
    pub shared_folders: Vec<SharedFolderStatus>,
    /// Where a new one can be stored, the best choice first.
    pub places: Vec<StoragePlace>,
    /// The applications that keep such files in directories of their own.
    pub private: Vec<PrivateFiles>,
    /// Whether SMB is turned on.
    pub is_sharing: bool,
}

/// One shared folder.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct SharedFolderStatus {
    /// Its name.
    pub name: String,
    /// The disk, share or node that stores it; empty until one is chosen.
    pub place: String,
    /// Its real path, which is also the name of its volume.
    pub path: String,
    /// The host name of a node on which its files can be read; empty if there is none.
    pub node: String,
    /// The stack under which it is backed up and restored.
    pub stack: String,
    /// Whether it is on a network share, which Bramble does not back up.
    pub is_on_share: bool,
    /// Whether a schedule backs it up.
    pub has_backups: bool,
    /// Why its files are unavailable; empty if they are available.
    pub outage: String,
    /// The applications that mount it.
    pub applications: Vec<String>,
    /// Its `smb://` address, while an SMB server runs for it.
    pub address: String,
}

/// A disk, share or node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct StoragePlace {
    /// Its name.
    pub name: String,
    /// Its kind.
    pub kind: StoragePlaceKind,
    /// Its approximate free space in bytes, if that is known.
    pub free: Option<u64>,
}

open_enum! {
    /// The kinds of [`StoragePlace`].
    pub enum StoragePlaceKind {
        Node = "node",
        Disk = "disk",
        Share = "share",
    }
}

/// The directories of an application that can move to the shared folders.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct PrivateFiles {
    /// The application's stack.
    pub stack: String,
    /// The paths in its containers.
    pub targets: Vec<String>,
    /// The shared folders that they would move to.
    pub shared_folders: Vec<String>,
    /// Whether the move is running.
    pub is_moving: bool,
    /// Why the last move failed; empty if none has.
    pub error: String,
}

/// The body of `POST /bramble/shared-folders`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct AddSharedFolder {
    /// Its name.
    pub name: String,
    /// The name of a disk, share or node.
    pub place: String,
    /// Whether to back it up; by default true, except for Media and Downloads.
    pub backup: Option<bool>,
}

/// The response to [`AddSharedFolder`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct AddedSharedFolder {
    /// Its real path.
    pub path: String,
    /// Warnings for the user.
    pub warnings: Vec<String>,
}

/// The body of `PUT /bramble/shared-folders/{name}/backup`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct BackupChoice {
    /// Whether to back it up.
    pub is_enabled: bool,
    /// The target; by default the current one, or another node.
    pub target: Option<String>,
}

/// The body of `PUT /bramble/file-sharing`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct SharingRequest {
    /// The new password; by default the current one, or a generated one.
    pub password: Option<String>,
}

/// The credentials for SMB.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct SharingLogin {
    /// The user name.
    pub user: String,
    /// The password.
    pub password: String,
}

impl fmt::Debug for SharingRequest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("SharingRequest").finish_non_exhaustive()
    }
}

impl fmt::Debug for SharingLogin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("SharingLogin").finish_non_exhaustive()
    }
}
