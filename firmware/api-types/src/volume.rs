//! Volumes, their migrations and their backups.

use std::{collections::BTreeMap, path::PathBuf};

use bramble_cluster::{Medium, RESTORED_FROM_LABEL};
use serde::{Deserialize, Serialize};

use crate::{json::nullable, open_enum::open_enum, replication::Replication};

/// A volume and its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct ListedVolume {
    /// Its name, which is unique only on its node.
    pub name: String,
    /// The ID of its node.
    #[serde(rename = "NodeID")]
    pub node: String,
    /// The hostname of its node.
    pub hostname: String,
    /// When it was created.
    pub created_at: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// The driver options; empty for a plain directory on the node.
    pub options: BTreeMap<String, String>,
    /// Its directory on the node.
    pub mountpoint: String,
    /// Its size in bytes; `None` for a mount, or if it has too many files to count.
    pub size: Option<u64>,
    /// The running and stopped containers that use it.
    pub users: Vec<String>,
    /// Its backup status, if its labels configure backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<ListedBackup>,
    /// Whether it is a copy from another node that has not been used yet.
    pub is_unused_copy: bool,
    /// Its ID in the cluster; empty if the cluster does not track it.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its status.
    pub status: VolumeStatus,
    /// The existing services that are bound to it, at any number of replicas.
    pub services: Vec<String>,
    /// Present if it is replicated, or if its last conversion failed. Its node is the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<Replication>,
    /// Whether backups are stored in it.
    pub holds_backups: bool,
    /// Its newest backup that would survive the loss of its disk. Only set on request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub surviving_backup: Option<SurvivingBackup>,
    /// Why its backups do not protect it. Only set on request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_risk: Option<String>,
}

open_enum! {
    /// The status of a [`ListedVolume`].
    pub enum VolumeStatus {
        Ready = "ready",
        Creating = "creating",
        Moving = "moving",
        Superseded = "superseded",
        Unreachable = "unreachable",
        Lost = "lost",
        Missing = "missing",
        /// Only a replicated volume has this status.
        Converting = "converting",
        /// Only a replicated volume has this status.
        Mounting = "mounting",
        /// Only a replicated volume has this status.
        Unavailable = "unavailable",
    }
}

/// A backup from which a volume could be restored after a loss.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct SurvivingBackup {
    /// Where it is stored.
    pub kind: SurvivingBackupKind,
    /// The file's name, or the ID of the off-site backup.
    pub name: String,
    /// The backup target, or the address of the repository.
    pub location: String,
    /// When the volume's data was read.
    pub created_at: String,
    /// Present if it is in a repository on a backup target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Box<SnapshotStatus>>,
}

open_enum! {
    /// Where a [`SurvivingBackup`] is stored.
    pub enum SurvivingBackupKind {
        /// It is on a backup target.
        File = "file",
        /// It is in the off-site repository.
        Offsite = "offsite",
    }
}

impl ListedVolume {
    /// Whether its files can be read now.
    pub fn is_available(&self) -> bool {
        match self.status {
            VolumeStatus::Unreachable
            | VolumeStatus::Lost
            | VolumeStatus::Missing
            | VolumeStatus::Unavailable => false,
            // Only a volume that its node has listed has a mount point.
            VolumeStatus::Superseded => !self.mountpoint.is_empty() || self.name.starts_with('/'),
            _ => true,
        }
    }

    /// Whether it is unavailable and none of `all` has taken its place.
    pub fn needs_restore(&self, all: &[Self]) -> bool {
        let is_successor = |other: &Self| {
            let origins = other.labels.get(RESTORED_FROM_LABEL);
            other.name == self.name
                && (!other.services.is_empty()
                    || origins.is_some_and(|it| it.split(',').any(|origin| origin == self.id)))
        };
        !self.is_available()
            && self.status != VolumeStatus::Superseded
            && (!self.services.is_empty() || !all.iter().any(is_successor))
    }
}

/// The backup status of a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct ListedBackup {
    /// The time of the last backup; empty if there is none.
    pub made_at: String,
    /// Its location.
    pub file: String,
    /// Its size in bytes.
    pub bytes: u64,
    /// Why the last attempt failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A file or directory in a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FileInVolume {
    /// Its base name.
    pub name: String,
    /// Its size in bytes.
    pub size: u64,
    /// Whether it is a directory.
    #[serde(rename = "IsFolder")]
    pub is_directory: bool,
}

/// A line of the response to a volume migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveProgress {
    /// The volume's users are being stopped.
    Stopping {
        /// The volume's name.
        volume: String,
    },
    /// Its files are being copied.
    Copying {
        /// The volume's name.
        volume: String,
        /// The bytes copied.
        bytes: u64,
        /// The estimated total.
        total: u64,
    },
    /// The volume and its users have moved.
    Moved {
        /// The destination's hostname.
        hostname: String,
        /// The effects on the volumes' backups.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        warnings: Vec<String>,
    },
    /// The migration failed for this reason, and the volume did not move.
    Failed(String),
}

/// The response header of a restore with `replaces`: the ID of the new volume.
pub const VOLUME_ID_HEADER: &str = "bramble-volume-id";

/// The stored backups that the nodes can reach.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupList {
    /// The backups, oldest first.
    pub backups: Vec<BackupFile>,
    /// The nodes and locations that could not be searched.
    pub warnings: Vec<String>,
    /// The repositories whose backups are missing from the list. Each also has a warning.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreadable: Vec<UnreadableRepository>,
}

/// A volume's repository that a node cannot list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UnreadableRepository {
    /// The volume's ID.
    #[serde(rename = "VolumeID")]
    pub volume_id: String,
    /// The target on that node.
    pub location: String,
    /// The node's ID.
    pub node: String,
}

/// A stored backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupFile {
    /// Its file name.
    pub file: String,
    /// The ID of its volume; empty for backups that predate volume IDs.
    #[serde(rename = "VolumeID")]
    pub volume_id: String,
    /// When it was created.
    pub created_at: String,
    /// Its size.
    pub bytes: u64,
    /// Its directory on the node: `/DIRECTORY` or `VOLUME:DIRECTORY`.
    pub location: String,
    /// A node that can read it.
    #[serde(rename = "NodeID")]
    pub node: String,
    /// The hostname of its node.
    pub hostname: String,
    /// Its storage medium.
    #[cfg_attr(test, ts(type = "unknown"))]
    pub medium: Medium,
    /// Whether it has the data of a revision that was rolled back.
    pub is_rolled_back: bool,
    /// Whether its volume was removed or replaced.
    pub is_orphaned: bool,
    /// Present if it is in a repository. Its size is then that of its files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotStatus>,
}

impl BackupFile {
    /// Whether it is known that it cannot be restored completely.
    pub fn is_damaged(&self) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| snapshot.is_damaged)
    }
}

/// A backup in a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct SnapshotStatus {
    /// The repository's directory in the backup's location.
    pub repository: String,
    /// restic's ID for the snapshot.
    #[serde(rename = "ID")]
    pub id: String,
    /// When the repository was last verified, unless that was before this backup.
    pub verified_at: Option<String>,
    /// When the repository was last verified.
    pub repository_verified_at: Option<String>,
    /// Whether some of its files cannot be restored.
    pub is_damaged: bool,
}

/// The result of reading back a volume's repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VerifiedBackups {
    /// The number of backups in it; 0 if the volume has only archives in that location.
    pub backups: usize,
    /// How much was read.
    pub read_bytes: u64,
    /// How much pruning has freed.
    pub freed_bytes: u64,
    /// The backups that cannot be restored completely.
    pub damaged_backups: Vec<String>,
    /// The first hundred files that are damaged in one of them.
    pub damaged_files: Vec<String>,
    /// How many there are in all.
    pub damaged_file_count: usize,
    /// Whether the administrator has accepted that damage.
    pub is_accepted: bool,
}

/// A backup that has just been stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FinishedBackup {
    /// Its location.
    pub file: String,
    /// Its size.
    pub bytes: u64,
    /// Whether it is in a repository, so that no such file exists and only changes were written.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_snapshot: bool,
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
    /// The file system to mount, or `replicas` and `size`.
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
