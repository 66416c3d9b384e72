//! A volume's metadata: `volume.json`.

use std::{fs, io, path::Path};

use bramble_cluster::{Labels, Timestamp};
use bramble_durable::if_exists;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::supervisor::clock::now;

const FILE: &str = "volume.json";
const LOST: &str = "the volume's labels and driver options are lost; if it had options, remove it \
                    and create it again";
/// The file with the last backup's outcome.
const BACKUP: &str = "backup.json";

/// The outcome of the last scheduled backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupRecord {
    /// The scheduled time.
    pub due: Timestamp,
    /// The time of the last attempt.
    pub tried_at: Timestamp,
    /// The time of the last success; zero if there was none.
    pub made_at: Timestamp,
    /// That backup's location.
    pub file: String,
    /// Its size in bytes.
    pub bytes: u64,
    /// The error of the last attempt, if it failed.
    pub error: Option<String>,
}

impl BackupRecord {
    /// Reads the record from a volume's directory, if there is one.
    pub(crate) fn read(volume_dir: &Path) -> Option<Self> {
        load(&volume_dir.join(BACKUP), "the volume's last backup is not shown until the next one")
            .ok()?
    }

    /// Writes the record to a volume's directory, replacing any earlier one.
    pub(crate) fn write(&self, volume_dir: &Path) -> io::Result<()> {
        bramble_durable::write(&volume_dir.join(BACKUP), &serde_json::to_vec(self)?)
    }
}

/// A volume's stored metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct VolumeMetadata {
    /// The volume's labels.
    pub(crate) labels: Labels,
    /// The driver options, which specify the mount source, if any.
    pub(crate) options: Labels,
    /// The creation time.
    pub(crate) created_at: Timestamp,
}

impl VolumeMetadata {
    /// The metadata of a new volume.
    pub(crate) fn new(labels: Labels, options: Labels) -> Self {
        Self { labels, options, created_at: now() }
    }

    /// Reads the metadata from a volume's directory. Returns the default if it is unreadable.
    pub(crate) fn read(volume_dir: &Path) -> Self {
        load(&volume_dir.join(FILE), LOST).ok().flatten().unwrap_or_default()
    }

    /// The options to mount a volume with. If they are lost and its directory is empty, it may be a
    /// mount point, and using it would hide the real data.
    pub(super) fn options(volume_dir: &Path) -> io::Result<Labels> {
        match load::<Self>(&volume_dir.join(FILE), LOST) {
            Ok(metadata) => Ok(metadata.unwrap_or_default().options),
            Err(_) if fs::read_dir(volume_dir.join("data"))?.next().is_some() => Ok(Labels::new()),
            Err(_) => Err(io::Error::other(format!("{FILE} is corrupt: {LOST}"))),
        }
    }

    /// Writes the metadata into a volume's directory. Only root reads it: options may hold
    /// passwords.
    pub(super) fn write(&self, volume_dir: &Path) -> io::Result<()> {
        bramble_durable::write_with_mode(&volume_dir.join(FILE), &serde_json::to_vec(self)?, 0o600)
    }
}

/// Reads a file that may be missing, and reports it if it is corrupt.
pub(super) fn load<T: DeserializeOwned>(path: &Path, consequence: &str) -> io::Result<Option<T>> {
    let Some(bytes) = if_exists(fs::read(path))? else { return Ok(None) };
    let parsed = serde_json::from_slice(&bytes);
    Ok(Some(parsed.inspect_err(|_| bramble_durable::corruption::report(path, consequence))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_with_lost_options_is_usable_only_if_it_has_files() {
        let volume_dir = tempfile::tempdir().unwrap();
        fs::create_dir(volume_dir.path().join("data")).unwrap();
        fs::write(volume_dir.path().join(FILE), "{").unwrap();
        assert!(VolumeMetadata::options(volume_dir.path()).is_err());
        fs::write(volume_dir.path().join("data/photo"), "").unwrap();
        assert_eq!(VolumeMetadata::options(volume_dir.path()).unwrap(), Labels::new());
    }
}
