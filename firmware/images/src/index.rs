//! The index of stored images with their names and blobs: one small file, replaced atomically.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};

use bramble_cluster::{Digest, Platform, Timestamp};
use postcard::{DeserializerError, UnexpectedEnd};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::manifest::{self, OciPlatform};

/// A complete image in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredImage {
    /// The image's identity: the digest of its manifest, or of its index if it is multi-platform.
    pub digest: Digest,
    /// The Docker image ID: the configuration digest of the selected manifest.
    pub id: Digest,
    /// The manifest selected for this node.
    pub manifest: Digest,
    /// That manifest's platform.
    pub platform: Platform,
    /// The fully qualified names (`docker.io/library/whoami:latest`).
    pub names: BTreeSet<String>,
    /// The stored blobs and their sizes.
    pub blobs: BTreeMap<Digest, u64>,
    /// The image's layers, lowest first: the digests of their uncompressed archives.
    pub layers: Vec<Digest>,
    /// When a user last named the image on this node. Zero if it was only fetched automatically.
    pub named_at: Timestamp,
    /// The build time from its configuration (RFC 3339), or empty.
    pub created: String,
}

impl StoredImage {
    /// Whether the image runs on `platform`. An image without an architecture is assumed to.
    pub fn runs_on(&self, platform: &Platform) -> bool {
        let Platform { os, architecture } = self.platform.clone();
        architecture.is_empty()
            || manifest::platform_rank(&OciPlatform { os, architecture, variant: None }, platform)
                .is_some()
    }

    /// The sum of its blobs' sizes, in bytes.
    pub fn size(&self) -> u64 {
        self.blobs.values().fold(0, |sum, size| sum.saturating_add(*size))
    }
}

/// The index could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// A file system operation failed.
    #[error("cannot {action} the image index {}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file is corrupt or from a newer version.
    #[error("the image index {} is corrupt or was written by a newer version", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: DeserializerError<UnexpectedEnd, !>,
    },
}

/// The stored form. Variants are only ever appended.
#[derive(Serialize, Deserialize)]
enum IndexFile {
    V1(Vec<StoredImage>),
}

/// Reads the index; there is none before the first image.
pub(super) fn read(path: &Path) -> Result<BTreeMap<Digest, StoredImage>, IndexError> {
    let Some(IndexFile::V1(images)) = load(path)? else { return Ok(BTreeMap::new()) };
    Ok(images.into_iter().map(|image| (image.digest, image)).collect())
}

/// Replaces the index.
pub(super) fn write(path: &Path, images: &BTreeMap<Digest, StoredImage>) -> Result<(), IndexError> {
    replace(path, &IndexFile::V1(images.values().cloned().collect()))
}

/// Reads and decodes a file of the store; `None` if it does not exist.
pub(super) fn load<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, IndexError> {
    let bytes = bramble_durable::if_exists(fs::read(path)).map_err(failed("read", path))?;
    let decoded = bytes.map(|bytes| postcard::from_bytes(&bytes)).transpose();
    decoded.map_err(|source| IndexError::Damaged { path: path.to_owned(), source })
}

/// Replaces a file of the store atomically.
pub(super) fn replace(path: &Path, contents: &impl Serialize) -> Result<(), IndexError> {
    let bytes =
        postcard::to_vec(contents).map_err(io::Error::other).map_err(failed("encode", path))?;
    bramble_durable::write(path, &bytes).map_err(failed("write", path))
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> IndexError {
    move |source| IndexError::Io { action, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, BTreeSet, Digest, Platform, StoredImage, Timestamp, read, write};

    fn image(byte: u8) -> StoredImage {
        StoredImage {
            digest: Digest::from_bytes([byte; 32]),
            id: Digest::from_bytes([2; 32]),
            manifest: Digest::from_bytes([byte; 32]),
            platform: Platform { os: "linux".into(), architecture: "arm64".into() },
            names: BTreeSet::from(["docker.io/library/a:1".to_owned()]),
            blobs: BTreeMap::from([(Digest::from_bytes([3; 32]), 300)]),
            layers: vec![Digest::from_bytes([4; 32])],
            named_at: Timestamp::from_millis(300),
            created: "2026-01-01T00:00:00Z".to_owned(),
        }
    }

    #[test]
    fn the_index_round_trips() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("index");
        assert_eq!(read(&path).unwrap(), BTreeMap::new());
        let images =
            BTreeMap::from([1, 9].map(|byte| (Digest::from_bytes([byte; 32]), image(byte))));
        write(&path, &images).unwrap();
        assert_eq!(read(&path).unwrap(), images);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn the_index_encoding_is_frozen() {
        let images = BTreeMap::from([(Digest::from_bytes([1; 32]), image(1))]);
        let repeated = |byte: &str| byte.repeat(32);
        let expected = [
            "0001",
            &repeated("01"),
            &repeated("02"),
            &repeated("01"),
            "056c696e757805",
            "61726d3634",
            "0115",
            "646f636b65722e696f2f6c6962726172792f613a31",
            "01",
            &repeated("03"),
            "ac02",
            "01",
            &repeated("04"),
            "ac0214",
            "323032362d30312d30315430303a30303a30305a",
        ]
        .concat();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("index");
        write(&path, &images).unwrap();
        assert_eq!(hex::encode(std::fs::read(&path).unwrap()), expected);
    }

    #[test]
    fn a_corrupt_index_is_an_error_and_is_left_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("index");
        std::fs::write(&path, [7, 7, 7]).unwrap();
        assert!(read(&path).unwrap_err().to_string().contains("corrupt"));
        assert_eq!(std::fs::read(&path).unwrap(), [7, 7, 7]);
    }
}
