//! The description of an item, as it is stored beside the files and sent to other nodes.

use std::{io, path::PathBuf};

use bramble_api_types::trash::TrashCause;
use bramble_cluster::{Labels, OperationId, Timestamp, VolumeId};
use bramble_containers::now;
use bramble_planner::trash::{Age, entry_id};
use serde::{Deserialize, Serialize};

/// The contents of an item's `item.json`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The entry's ID, a hyphen, and the item's number in the entry.
    pub key: String,
    /// The volume's name, or the path of a bind mount.
    pub volume: String,
    /// The labels with which a restore creates the volume if it has been removed.
    pub labels: Labels,
    /// The file or directory that was changed; `None` if the whole volume was replaced.
    pub path: Option<String>,
    /// The paths that a rollback has left in the volume. A restore leaves them there too.
    pub excluded: Vec<PathBuf>,
    /// What displaced the files.
    pub cause: TrashCause,
    /// Whether an operation did that, so that the entry may have more items and a definition.
    pub has_operation: bool,
    /// When that happened.
    pub created_at: Timestamp,
    /// The time that counts towards its expiry.
    pub age: Age,
    /// The size of the files, once they have been counted.
    pub bytes: Option<u64>,
    /// Where the files are.
    pub place: Place,
    /// The staging directory of a restore that may have taken the files.
    pub lent_to: Option<PathBuf>,
    /// The inode of the staged files that a restore is about to exchange for the volume's.
    pub staged_inode: Option<u64>,
    /// For single files: the relative path of the first one that the volume loses. Until the item has
    /// that file, it holds only copies.
    pub awaited_file: Option<String>,
    /// The ID of a volume that a repair has found without its name.
    pub found_id: Option<VolumeId>,
}

/// Where an item's files are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Place {
    /// In `data` beside the record.
    #[default]
    Here,
    /// In `data` in this hidden directory on another file system.
    Hidden(PathBuf),
    /// In a `.newer-ID` volume or directory. That belongs to the owner, so the trash only reads it.
    Kept {
        /// The files.
        path: PathBuf,
        /// How messages name it.
        name: String,
    },
}

impl Record {
    /// The record of a volume in an operation. `staging_key` is `OPERATION-INDEX`.
    pub(crate) fn of_operation(staging_key: &str, volume: &str, cause: TrashCause) -> Self {
        let (operation, index) = staging_key.split_once('-').unwrap_or((staging_key, "0"));
        let created_at = now();
        Self {
            key: format!("{}-{index}", entry_id(operation)),
            volume: volume.to_owned(),
            cause,
            has_operation: true,
            created_at,
            age: Age::new(created_at),
            ..Self::default()
        }
    }

    /// The record of the only item of a new entry.
    pub(crate) fn single(volume: &str, cause: TrashCause) -> io::Result<Self> {
        let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let id = OperationId::from_random(random.into()).to_string();
        Ok(Self { has_operation: false, ..Self::of_operation(&id, volume, cause) })
    }

    /// When the item is deleted. What a repair has found may be the only copy, so it stays.
    pub fn expires_at(&self) -> Option<Timestamp> {
        (self.cause != TrashCause::Repair).then(|| self.age.expires_at())
    }

    /// The ID of its entry.
    pub fn entry(&self) -> &str {
        self.key.split_once('-').map_or(&self.key, |(entry, _)| entry)
    }
}
