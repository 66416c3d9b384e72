//! The identity of a volume: its `identity.json`.

use std::{fs, io, path::Path};

use bramble_cluster::VolumeId;
use bramble_durable::if_exists;
use serde::{Deserialize, Serialize};

const FILE: &str = "identity.json";

/// Which volume a directory holds, and which copy of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeIdentity {
    /// The volume's ID. It stays the same when the volume is moved or restored in place.
    pub id: VolumeId,
    /// Identifies the copy.
    pub epoch: u64,
}

impl VolumeIdentity {
    /// Reads the identity from a volume's directory, and generates it on first use.
    pub(crate) fn of(volume_dir: &Path) -> io::Result<Self> {
        if let Some(identity) = Self::read(volume_dir)? {
            return Ok(identity);
        }
        let _lock = super::lock(volume_dir)?;
        if let Some(identity) = Self::read(volume_dir)? {
            return Ok(identity);
        }
        if volume_dir.join(FILE).exists() {
            bramble_durable::corruption::report(
                &volume_dir.join(FILE),
                "the volume has a new id; check its files, then run `bramble volume use`",
            );
        }
        Self::generate(volume_dir)
    }

    /// Gives a volume a new id.
    pub(crate) fn generate(volume_dir: &Path) -> io::Result<Self> {
        let mut bits = [0; 16];
        getrandom::fill(&mut bits).map_err(|error| io::Error::other(error.to_string()))?;
        let identity = Self { id: VolumeId::from_random(u128::from_le_bytes(bits)), epoch: 0 };
        // A volume that was reported to the cluster must still exist after a power cut.
        volume_dir.parent().map_or(Ok(()), bramble_durable::sync_directory)?;
        identity.write(volume_dir).map(|()| identity)
    }

    pub(crate) fn write(&self, volume_dir: &Path) -> io::Result<()> {
        bramble_durable::write(&volume_dir.join(FILE), &serde_json::to_vec(self)?)
    }

    fn read(volume_dir: &Path) -> io::Result<Option<Self>> {
        let bytes = if_exists(fs::read(volume_dir.join(FILE)))?;
        Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }
}
