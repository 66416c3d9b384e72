//! The manifest: the snapshots that make up one backup.

use std::collections::{BTreeMap, BTreeSet};

use bramble_api_types::json::rfc3339;
use bramble_cluster::{Timestamp, Volume};
use bramble_storage::backup::offsite::{Restic, SavedVolume};
use serde::{Deserialize, Serialize};

use crate::{ControlError, cluster_backup::OwnImage};

pub(super) const MANIFEST_FILE: &str = "/manifest.json";
pub(super) const STATE_FILE: &str = "/state";
pub(super) const IMAGE_FILE: &str = "/image.tar";
/// Changes when an older release would restore a backup incorrectly.
const FORMAT: u32 = 2;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) format: u32,
    /// The snapshot with the cluster state.
    pub(super) state: String,
    pub(super) images: Vec<SavedImage>,
    pub(super) volumes: Vec<SavedVolume>,
    /// When the data of each volume was read, by ID.
    #[serde(default)]
    pub(super) saved_at: BTreeMap<String, Timestamp>,
    /// The IDs of the volumes whose group could not be saved.
    #[serde(default)]
    pub(super) failed: BTreeSet<String>,
    /// The failed volumes that have never been saved with their group.
    #[serde(default)]
    pub(super) separate: BTreeSet<String>,
    /// Warnings about data that is missing or older than the backup.
    pub(super) warnings: Vec<String>,
    /// The index in `warnings` for each failed volume, by ID. Earlier releases omit it.
    #[serde(default)]
    pub(super) volume_warnings: BTreeMap<String, usize>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedImage {
    pub(super) image: OwnImage,
    pub(super) snapshot: String,
}

impl Manifest {
    pub(super) async fn read(restic: &Restic, backup: &str) -> Result<Self, ControlError> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }
        let bytes = restic.read(backup, MANIFEST_FILE).await?;
        if serde_json::from_slice::<Header>(&bytes).is_ok_and(|it| it.format > FORMAT) {
            let message = "the backup was made by a newer release: update the nodes first";
            return Err(ControlError::Conflict(message.to_owned()));
        }
        serde_json::from_slice(&bytes)
            .map_err(|error| ControlError::BadRequest(format!("invalid manifest: {error}")))
    }

    /// The warning that a volume could not be saved with its group.
    pub(super) fn warning_about(&self, volume: &Volume) -> Option<&String> {
        if self.volume_warnings.is_empty() {
            return self.legacy_warning_about(&volume.copy.name);
        }
        self.warnings.get(*self.volume_warnings.get(&volume.copy.id.to_string())?)
    }

    /// Earlier releases link a warning to its volumes only in its text.
    fn legacy_warning_about(&self, name: &str) -> Option<&String> {
        let phrases = [" on ", " is missing", " has the data", " was saved"]
            .map(|verb| format!(" {name}{verb}"));
        self.warnings.iter().find(|text| phrases.iter().any(|phrase| text.contains(phrase)))
    }

    /// Names the time of a volume's data, if the backup of `created_at` took it from an earlier one.
    pub(super) fn age_notice(&self, volume: &SavedVolume, created_at: Timestamp) -> Option<String> {
        let read_at = self.saved_at.get(&volume.id.to_string()).filter(|at| **at < created_at)?;
        Some(format!("the data of volume {} is from {}", volume.name, rfc3339(*read_at)))
    }

    /// The oldest format that can describe it. Format 2 adds volumes with a snapshot of changes.
    pub(super) fn required_format(&self) -> u32 {
        if self.volumes.iter().any(|volume| volume.snapshots().count() > 1) { 2 } else { 1 }
    }

    pub(super) fn identities(&self) -> BTreeSet<String> {
        self.volumes.iter().map(|volume| volume.identity().to_string()).collect()
    }

    pub(super) fn snapshots(&self) -> BTreeSet<String> {
        let images = self.images.iter().map(|image| image.snapshot.as_str());
        let volumes = self.volumes.iter().flat_map(SavedVolume::snapshots);
        images.chain(volumes).chain([self.state.as_str()]).map(str::to_owned).collect()
    }
}
