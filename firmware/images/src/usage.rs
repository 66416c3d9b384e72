//! The disk usage of images: their blobs and unpacked layers. Shared data is counted once.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::Arc,
};

use bramble_cluster::Digest;
use rustix::fs::{XattrFlags, getxattr, setxattr};

use crate::{ImageStore, StoredImage};

/// The extended attribute that caches the size of an immutable, unpacked layer.
const SIZE_ATTRIBUTE: &str = "trusted.bramble.bytes";
/// Bytes in a block of [`MetadataExt::blocks`].
const BLOCK_BYTES: u64 = 512;

/// A blob or an unpacked layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Blob(Digest),
    Layer(Digest),
}

/// A snapshot of the images' disk usage.
#[derive(Debug, Clone, Default)]
pub struct Usage {
    bytes: BTreeMap<Item, u64>,
    images: BTreeMap<Digest, BTreeSet<Item>>,
}

impl ImageStore {
    /// Measures disk usage. Each layer's files are scanned only the first time.
    pub async fn usage(&self) -> Usage {
        let (inner, images) = (Arc::clone(&self.inner), self.list());
        crate::blocking(move || {
            let mut usage = Usage::default();
            for StoredImage { digest, blobs, layers, .. } in images {
                let items = usage.images.entry(digest).or_default();
                for (blob, size) in blobs {
                    items.insert(Item::Blob(blob));
                    usage.bytes.insert(Item::Blob(blob), size);
                }
                for layer in layers {
                    items.insert(Item::Layer(layer));
                    let count = || layer_bytes(&inner.any_layer_path(layer));
                    usage.bytes.entry(Item::Layer(layer)).or_insert_with(count);
                }
            }
            usage
        })
        .await
    }
}

impl Usage {
    /// The bytes used by all images.
    pub fn total(&self) -> u64 {
        self.bytes.values().sum()
    }

    /// The bytes used by an image, including shared data.
    pub fn of(&self, image: Digest) -> u64 {
        self.sum(image, |_| true)
    }

    /// The bytes that an image shares with others.
    pub fn shared(&self, image: Digest) -> u64 {
        let others = || self.images.iter().filter(|(digest, _)| **digest != image);
        self.sum(image, |item| others().any(|(_, items)| items.contains(item)))
    }

    /// The size of an unpacked layer.
    pub fn layer(&self, layer: Digest) -> u64 {
        self.bytes.get(&Item::Layer(layer)).copied().unwrap_or(0)
    }

    fn sum(&self, image: Digest, is_counted: impl Fn(&Item) -> bool) -> u64 {
        let items = self.images.get(&image).into_iter().flatten();
        items.filter(|item| is_counted(item)).filter_map(|item| self.bytes.get(item)).sum()
    }
}

/// The cached size of an unpacked layer.
fn layer_bytes(layer: &Path) -> u64 {
    let mut cached = [0; 20];
    let read = getxattr(layer, SIZE_ATTRIBUTE, &mut cached).ok();
    let cached =
        read.and_then(|count| std::str::from_utf8(cached.get(..count)?).ok()?.parse().ok());
    cached.unwrap_or_else(|| {
        let bytes = count(layer);
        // If caching fails, the next call scans again.
        let _ = setxattr(layer, SIZE_ATTRIBUTE, bytes.to_string().as_bytes(), XattrFlags::empty());
        bytes
    })
}

/// Sums a directory's disk usage, counting hard-linked files once.
fn count(directory: &Path) -> u64 {
    let (mut bytes, mut linked) = (0, BTreeSet::new());
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        // Skip unreadable entries instead of failing.
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.nlink() == 1 || metadata.is_dir() || linked.insert(metadata.ino()) {
                bytes += metadata.blocks() * BLOCK_BYTES;
            }
            if metadata.is_dir() {
                directories.push(entry.path());
            }
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hard_linked_file_is_counted_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a/b");
        fs::create_dir_all(&path).unwrap();
        fs::write(path.join("file"), vec![1; 64 * 1_024]).unwrap();
        let once = count(directory.path());
        assert!((64 * 1_024..96 * 1_024).contains(&once), "{once}");
        fs::hard_link(path.join("file"), path.join("again")).unwrap();
        assert_eq!(count(directory.path()), once);
    }

    #[test]
    fn shared_data_is_counted_once() {
        let digest = |byte| Digest::from_bytes([byte; 32]);
        let (own, other, shared) = (Item::Blob(digest(1)), Item::Blob(digest(2)), digest(3));
        let shared = Item::Layer(shared);
        let usage = Usage {
            bytes: BTreeMap::from([(own, 10), (other, 20), (shared, 100)]),
            images: BTreeMap::from([
                (digest(8), BTreeSet::from([own, shared])),
                (digest(9), BTreeSet::from([other, shared])),
            ]),
        };
        assert_eq!(usage.total(), 130);
        assert_eq!((usage.of(digest(8)), usage.shared(digest(8))), (110, 100));
        assert_eq!((usage.of(digest(9)), usage.shared(digest(7))), (120, 0));
    }
}
