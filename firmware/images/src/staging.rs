//! Holds the blobs of a backup outside the store until all of it has been verified.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
};

use bramble_cluster::Digest;

use crate::{
    ImageStore, LoadError, Progress, StoredImage, blobs::SpooledBlob, clock,
    compression::CHUNK_BYTES, import::Import, unpack::fill,
};

/// Blobs on the store's disk that are deleted unless they are imported. All methods block.
#[derive(Debug)]
pub struct StagedBlobs {
    store: ImageStore,
    blobs: BTreeMap<Digest, SpooledBlob>,
}

impl StagedBlobs {
    /// An empty set.
    pub const fn new(store: ImageStore) -> Self {
        Self { store, blobs: BTreeMap::new() }
    }

    /// Stages a blob under the digest of its bytes.
    pub fn add(&mut self, mut data: impl Read) -> io::Result<()> {
        let mut writer = self.store.inner.blobs.writer().map_err(io::Error::other)?;
        let mut chunk = vec![0; CHUNK_BYTES];
        while let count @ 1.. = fill(&mut data, &mut chunk)? {
            writer.append(&chunk[..count]).map_err(io::Error::other)?;
        }
        let blob = writer.finish().map_err(io::Error::other)?;
        self.blobs.insert(blob.digest(), blob);
        Ok(())
    }

    /// Adds an image to the store. Its fully qualified names may include repositories without a
    /// tag.
    pub fn import(&mut self, image: Digest, names: BTreeSet<String>) -> Result<(), LoadError> {
        let (inner, blobs) = (&self.store.inner, &mut self.blobs);
        let mut provide = |digest: Digest| -> Result<(), LoadError> {
            if inner.blobs.size(digest).is_none() {
                let missing = || LoadError::Missing { path: digest.to_string() };
                blobs.remove(&digest).ok_or_else(missing)?.commit()?;
            }
            Ok(())
        };
        self.store.collect_after(|pins| {
            let mut progress = |_: Progress| {};
            let import = Import::new(inner, pins, &mut provide, &mut progress);
            let stored = import.run(image, &BTreeSet::new(), clock::now())?;
            inner.register(StoredImage { names, ..stored })?;
            Ok(())
        })
    }
}
