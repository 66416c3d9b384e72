//! Interrupted downloads, kept in `partial/` for resumption.

use std::{
    fs::{self, File, OpenOptions},
    io::{Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
    time::SystemTime,
};

use bramble_cluster::Digest;
use bramble_durable::paced::Pacer;

use super::{BlobError, BlobStore, Hasher, commit, failed};
use crate::{compression::CHUNK_BYTES, space::SpaceMonitor};

/// A partly downloaded blob. It stays on disk when dropped, for [`BlobStore::resume`].
pub(crate) struct PartialBlob {
    digest: Digest,
    path: PathBuf,
    destination: PathBuf,
    file: File,
    hasher: Hasher,
    offset: u64,
    space: SpaceMonitor,
    pacer: Pacer,
}

impl BlobStore {
    /// Starts or resumes a download. Existing data is read once to restore the hash state.
    pub(crate) fn resume(&self, digest: Digest) -> Result<PartialBlob, BlobError> {
        let path = self.partial_path(digest);
        let mut file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .mode(0o600)
            .open(&path)
            .map_err(failed("open", &path))?;
        let mut hasher = Hasher::new();
        let mut offset = 0;
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            match file.read(&mut chunk).map_err(failed("read", &path))? {
                0 => break,
                count => {
                    hasher.update(&chunk[..count]);
                    offset += count as u64;
                }
            }
        }
        let space = SpaceMonitor::new(&path, self.limits.reserve_bytes);
        Ok(PartialBlob {
            digest,
            destination: self.path(digest),
            path,
            file,
            hasher,
            offset,
            space,
            pacer: Pacer::default(),
        })
    }

    pub(super) fn partial_path(&self, digest: Digest) -> PathBuf {
        self.root.join("partial").join(digest.hex())
    }

    /// Deletes the oldest partial downloads beyond the limit.
    pub(super) fn prune_partial(&self) -> Result<(), BlobError> {
        let directory = self.root.join("partial");
        let mut found: Vec<(SystemTime, PathBuf)> = Vec::new();
        for entry in fs::read_dir(&directory).map_err(failed("list", &directory))? {
            let entry = entry.map_err(failed("list", &directory))?;
            let modified = entry.metadata().and_then(|metadata| metadata.modified());
            found.push((modified.unwrap_or(SystemTime::UNIX_EPOCH), entry.path()));
        }
        found.sort();
        let excess = found.len().saturating_sub(self.limits.partial_downloads);
        for (_, path) in found.iter().take(excess) {
            fs::remove_file(path).map_err(failed("remove", path))?;
        }
        Ok(())
    }

    /// Deletes a partial download.
    pub(crate) fn remove_partial(&self, digest: Digest) -> Result<(), BlobError> {
        let path = self.partial_path(digest);
        bramble_durable::if_exists(fs::remove_file(&path))
            .map(drop)
            .map_err(failed("remove", &path))
    }
}

impl PartialBlob {
    /// The bytes downloaded so far.
    pub(crate) const fn offset(&self) -> u64 {
        self.offset
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), BlobError> {
        self.space
            .before_write(&self.file, bytes.len())
            .and_then(|()| self.file.write_all(bytes))
            .map_err(failed("write", &self.path))?;
        if let Err(error) = self.pacer.after_write(&self.file, bytes.len() as u64) {
            // A resumed download would hash cached pages that never reached the disk.
            let _ = fs::remove_file(&self.path);
            return Err(failed("write", &self.path)(error));
        }
        self.hasher.update(bytes);
        self.offset += bytes.len() as u64;
        Ok(())
    }

    /// Commits the blob if its digest matches, and deletes it otherwise.
    pub(crate) fn finish(self) -> Result<(), BlobError> {
        let Self { digest, path, destination, file, hasher, .. } = self;
        let found = hasher.finish();
        if found != digest {
            fs::remove_file(&path).map_err(failed("remove", &path))?;
            return Err(BlobError::WrongDigest { expected: digest, found });
        }
        commit(&file, &path, &destination)
    }
}
