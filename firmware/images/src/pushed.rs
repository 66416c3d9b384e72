//! What was pushed to the cluster's own registry and is no image that runs here: signatures, charts,
//! the parts of an image for several platforms. One small file, replaced whole.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use bramble_cluster::{Digest, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{IndexError, index};

/// A manifest that was pushed, with all that hangs on it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Artifact {
    /// Its names, in full. One without a tag says of which repository it is.
    pub(crate) names: BTreeSet<String>,
    /// Its blobs with their sizes, itself among them.
    pub(crate) blobs: BTreeMap<Digest, u64>,
    /// When it was pushed last.
    pub(crate) named_at: Timestamp,
}

/// All of them, by the digests of their manifests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pushed {
    pub(crate) artifacts: BTreeMap<Digest, Artifact>,
    /// Blobs that clients call by SHA-512.
    pub(crate) long_digests: BTreeMap<String, Digest>,
}

/// What is on the disk. Variants are only ever appended.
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
        index::replace(path, postcard::to_stdvec(&PushedFile::V1(self.clone())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_pushed_reads_back_and_its_bytes_are_frozen() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pushed");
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
