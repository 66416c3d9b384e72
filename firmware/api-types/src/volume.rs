//! Volumes, their migrations and their backups.

use std::{collections::BTreeMap, path::PathBuf};

use serde::{Deserialize, Serialize};

use crate::json::nullable;

/// A volume, and where it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ListedVolume {
    /// Its name. Other boards may have others by the same one.
    pub name: String,
    /// The id of its board.
    #[serde(rename = "NodeID")]
    pub node: String,
    /// What that is called.
    pub hostname: String,
    /// When it was made.
    pub created_at: String,
    /// Labels on it.
    pub labels: BTreeMap<String, String>,
    /// What it is a mount of; without any, it is a folder of the board.
    pub options: BTreeMap<String, String>,
    /// Where its files are on the board.
    pub mountpoint: String,
    /// The bytes of its files; nothing if it is a mount, or has so many files that counting takes long.
    pub size: Option<u64>,
    /// The containers that have it, whether they run or not.
    pub users: Vec<String>,
    /// How its backups go, if labels say that there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<ListedBackup>,
    /// Whether it is a copy from another board that nothing has used yet.
    pub is_unused_copy: bool,
    /// Its id in the cluster; empty if the cluster does not track it.
    #[serde(rename = "ID")]
    pub id: String,
    /// `ready`, `creating`, `moving`, `superseded`, `unreachable`, `lost` or `missing`.
    pub status: String,
    /// The existing services that are bound to it, at any number of replicas.
    pub services: Vec<String>,
}

/// How the backups of a volume go.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ListedBackup {
    /// When the last one was made; empty is never.
    pub made_at: String,
    /// Where it is.
    pub file: String,
    /// Its bytes.
    pub bytes: u64,
    /// Why there is no younger one, if there should be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A file or a folder in a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FileInVolume {
    /// Its name, without the folder that it is in.
    pub name: String,
    /// Its bytes.
    pub size: u64,
    /// Whether it is a folder.
    pub is_folder: bool,
}

/// A line of the answer to a volume that moves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveProgress {
    /// What uses it is stopped.
    Stopping {
        /// Which volume.
        volume: String,
    },
    /// Its files are on their way.
    Copying {
        /// Which volume.
        volume: String,
        /// Bytes that are there.
        bytes: u64,
        /// Of about how many.
        total: u64,
    },
    /// It is there, and so is what uses it.
    Moved {
        /// The board.
        hostname: String,
    },
    /// It is where it was, and why.
    Failed(String),
}

/// The response header of a restore with `replaces`: the id of the new volume.
pub const VOLUME_ID_HEADER: &str = "bramble-volume-id";

/// The stored backups that the nodes can reach.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupList {
    /// The backups, oldest first.
    pub backups: Vec<BackupFile>,
    /// The nodes and locations that could not be searched.
    pub warnings: Vec<String>,
}

/// A stored backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupFile {
    /// Its file name.
    pub file: String,
    /// The volume that it was made of; empty for files from before volumes had ids.
    #[serde(rename = "VolumeID")]
    pub volume_id: String,
    /// When it was made.
    pub created_at: String,
    /// Its size.
    pub bytes: u64,
    /// Its directory on the node: `/DIRECTORY` or `VOLUME:DIRECTORY`.
    pub location: String,
    /// A node that can read it.
    #[serde(rename = "NodeID")]
    pub node: String,
    /// That node's host name.
    pub hostname: String,
}

/// A backup that has just been stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FinishedBackup {
    /// Where it is.
    pub file: String,
    /// Its size.
    pub bytes: u64,
}

/// A volume as `docker volume inspect` shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Volume {
    /// The creation time.
    pub created_at: String,
    /// Always `local`.
    pub driver: String,
    /// Its labels.
    pub labels: Option<BTreeMap<String, String>>,
    /// Its directory on the node.
    pub mountpoint: PathBuf,
    /// Its name.
    pub name: String,
    /// The driver options, with passwords masked.
    pub options: Option<BTreeMap<String, String>>,
    /// Always `local`.
    pub scope: String,
    /// Present only in `/system/df`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage_data: Option<UsageData>,
}

/// The size and use of a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UsageData {
    /// The number of containers that use it.
    pub ref_count: usize,
    /// In bytes; -1 for a mount of another file system.
    pub size: i64,
}

/// The response of `GET /volumes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeList {
    /// The volumes.
    pub volumes: Vec<Volume>,
    /// Always `None`.
    pub warnings: Option<Vec<String>>,
}

/// The body of `POST /volumes/create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NewVolume {
    /// Its name; generated if empty.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// The volume driver.
    #[serde(deserialize_with = "nullable")]
    pub driver: String,
    /// The file system to mount, if any.
    #[serde(deserialize_with = "nullable")]
    pub driver_opts: BTreeMap<String, String>,
    /// Its labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
}

/// The response of `POST /volumes/prune`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumesPruned {
    /// The names of the removed volumes.
    pub volumes_deleted: Vec<String>,
    /// Their total size in bytes.
    pub space_reclaimed: u64,
}
