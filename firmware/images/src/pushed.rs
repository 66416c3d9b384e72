//! The index of non-runnable artifacts in the cluster registry, such as signatures, charts and
//! parts of multi-platform images. One small file, replaced atomically.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use bramble_cluster::{Digest, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{IndexError, index};

/// A pushed manifest and its blobs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Artifact {
    /// Fully qualified names. A name without a tag records repository membership.
    pub(crate) names: BTreeSet<String>,
    /// Its blobs and their sizes, including the manifest.
    pub(crate) blobs: BTreeMap<Digest, u64>,
    /// The time of the last push.
    pub(crate) named_at: Timestamp,
}

/// All artifacts, by manifest digest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pushed {
    pub(crate) artifacts: BTreeMap<Digest, Artifact>,
    /// Maps SHA-512 digests to the store's SHA-256 digests.
    pub(crate) long_digests: BTreeMap<String, Digest>,
}

/// The stored form. Variants are only ever appended.
#[derive(Serialize, Deserialize)]
enum PushedFile {
    V1(Pushed),
}

impl Pushed {
    /// Reads the file; there is none before the first push.
    pub(crate) fn read(path: &Path) -> Result<Self, IndexError> {
        Ok(index::load(path)?.map(|PushedFile::V1(pushed)| pushed).unwrap_or_default())
    }

    /// Replaces the file.
    pub(crate) fn write(&self, path: &Path) -> Result<(), IndexError> {
        index::replace(path, &PushedFile::V1(self.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_artifact_index_round_trips_and_its_encoding_is_frozen() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pushed");
        assert_eq!(Pushed::read(&path).unwrap(), Pushed::default());
        let digest = Digest::from_bytes([1; 32]);
        let artifact = Artifact {
            names: BTreeSet::from(["localhost:5000/a:1".to_owned()]),
            blobs: BTreeMap::from([(digest, 300)]),
            named_at: Timestamp::from_millis(300),
        };
        let pushed = Pushed {
            artifacts: BTreeMap::from([(digest, artifact)]),
            long_digests: BTreeMap::from([("b".to_owned(), digest)]),
        };
        pushed.write(&path).unwrap();
        assert_eq!(Pushed::read(&path).unwrap(), pushed);
        let repeated = "01".repeat(32);
        let name = hex::encode("localhost:5000/a:1");
        let expected = format!("0001{repeated}0112{name}01{repeated}ac02ac02010162{repeated}");
        assert_eq!(hex::encode(std::fs::read(&path).unwrap()), expected);
        std::fs::write(&path, [7]).unwrap();
        assert!(Pushed::read(&path).is_err());
    }
}
