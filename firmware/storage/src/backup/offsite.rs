//! One node's part of off-site backups: running restic, and saving and restoring volumes with it.

mod container;
pub(super) mod extract;
mod group;
mod live;
mod messages;
mod restic;
mod save;

use std::time::Duration;

use bramble_cluster::VolumeId;
pub use bramble_cluster::operation::BackupForm as Form;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

pub(super) use self::extract::extract;
pub(crate) use self::extract::extract_path;
pub use self::{
    container::ResticSetup,
    restic::{Download, Restic, Summary},
    save::SavedGroup,
};

/// The name of a dump in its snapshot.
pub(super) const DUMP_FILE: &str = "/dump";
/// The name of an incremental archive in its snapshot.
pub(crate) const CHANGES_FILE: &str = "/changes.tar";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A volume's entry in a manifest.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SavedVolume {
    /// Its ID when it was saved.
    #[serde(serialize_with = "write_id", deserialize_with = "read_id")]
    pub id: VolumeId,
    /// Its name, or the path of a bind mount.
    pub name: String,
    /// The snapshot with its data, which other volumes may share. `BASE+CHANGES` adds a snapshot of
    /// the files that changed during the upload.
    pub snapshot: String,
    /// The form of that data.
    pub form: Form,
    /// Tells a directory from earlier ones at its path, which had the same ID. Earlier releases
    /// omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub series: Option<String>,
}

impl SavedVolume {
    /// Identifies its data across backups: its series, or else its ID.
    pub fn identity(&self) -> VolumeId {
        self.series.as_ref().and_then(|series| series.parse().ok()).unwrap_or(self.id)
    }

    /// The IDs of the snapshots that it needs.
    pub fn snapshots(&self) -> impl Iterator<Item = &str> {
        self.snapshot.split('+')
    }
}

pub(crate) fn snapshot_path(volume: VolumeId) -> String {
    format!("/volumes/{volume}")
}

fn write_id<S: Serializer>(id: &VolumeId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}

fn read_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<VolumeId, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
}
