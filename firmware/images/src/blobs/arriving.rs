//! Reads a blob while it is being downloaded.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::MetadataExt,
    thread,
    time::Duration,
};

use bramble_cluster::Digest;
use tokio_util::sync::CancellationToken;

use super::BlobStore;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The unverified bytes of a download. A read blocks until more have arrived, and fails if the
/// download starts again.
pub(crate) struct ArrivingBlob {
    store: BlobStore,
    digest: Digest,
    /// It stays the same file when the download is committed.
    file: Option<File>,
    cancel: CancellationToken,
}

impl BlobStore {
    pub(crate) fn follow(&self, digest: Digest, cancel: CancellationToken) -> ArrivingBlob {
        ArrivingBlob { store: self.clone(), digest, file: None, cancel }
    }
}

impl Read for ArrivingBlob {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !self.cancel.is_cancelled() {
            // Checked before the read, so that no byte can follow an end of file.
            let is_complete = self.store.size(self.digest).is_some();
            if self.file.is_none() {
                self.file = match is_complete {
                    true => Some(File::open(self.store.path(self.digest))?),
                    false => File::open(self.store.partial_path(self.digest)).ok(),
                };
            }
            if let Some(file) = &mut self.file {
                let count = file.read(buffer)?;
                if count > 0 || is_complete || buffer.is_empty() {
                    return Ok(count);
                }
                if file.metadata()?.nlink() == 0 {
                    break;
                }
            }
            thread::sleep(POLL_INTERVAL);
        }
        Err(io::Error::other("the download was abandoned"))
    }
}
