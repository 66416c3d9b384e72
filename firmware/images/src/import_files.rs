//! Imports a root file system archive without a configuration, as from `docker export` or
//! `debootstrap`.

use std::{collections::BTreeSet, io::Read};

use bramble_cluster::{ImageName, Platform};
use tokio::io::AsyncRead;
use tokio_util::io::SyncIoBridge;

use crate::{
    Change, CommitError, Draft, ImageStore, OverLimit, StoredImage,
    blobs::BlobWriter,
    compression::{CHUNK_BYTES, Decoder},
    draft::NewLayer,
    unpack::fill,
};

impl ImageStore {
    /// Creates an image whose only layer is an archive of files, plain or compressed.
    pub async fn import_files(
        &self,
        archive: impl AsyncRead + Send + Unpin + 'static,
        platform: Platform,
        change: Change,
        names: BTreeSet<ImageName>,
    ) -> Result<StoredImage, CommitError> {
        let (store, archive) = (self.clone(), SyncIoBridge::new(archive));
        crate::blocking(move || {
            store.collect_after(|pins| {
                let limits = &store.inner.limits;
                let writer = store.inner.blobs.writer()?;
                let decoded = Decoder::new(archive, limits).map_err(CommitError::Read)?;
                let blob = write(decoded, writer, limits.unpacked_bytes)?.finish()?;
                let layer = NewLayer { digest: blob.digest(), size: blob.size() };
                pins.add(layer.digest);
                blob.commit()?;
                let draft = Draft::scratch(&platform).then(change, Some(layer), limits)?;
                store.inner.finish(&draft, &names, pins)
            })
        })
        .await
    }
}

fn write(
    mut archive: impl Read,
    mut writer: BlobWriter,
    limit: u64,
) -> Result<BlobWriter, CommitError> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match fill(&mut archive, &mut chunk).map_err(CommitError::Read)? {
            0 => return Ok(writer),
            count => writer.append(&chunk[..count])?,
        }
        if writer.size() > limit {
            return Err(CommitError::Blob(
                OverLimit { what: "archive size in bytes", limit }.into(),
            ));
        }
    }
}
