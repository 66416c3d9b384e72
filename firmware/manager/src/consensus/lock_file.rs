//! The autolock file: the log's secret, encrypted with the unlock key.
//!
//! Decryption fails alike for a wrong key and a corrupt file, so the file has a checksum. Earlier
//! releases reject extra bytes and would leave a second file stale when they rotate the key. The
//! checksum is therefore an extended attribute, which is replaced together with the content.

use std::{
    fs,
    io::{self, Write},
    path::Path,
};

use bramble_durable::PendingFile;
use bramble_peering::SEAL_BYTES;
use rustix::fs::{XattrFlags, fsetxattr, getxattr};

use super::log::LogError;

const NAME: &str = "lock";
/// Holds the CRC-32 of the content, in little-endian order.
const ATTRIBUTE: &str = "user.bramble.crc32";
/// The length of an encrypted 32-byte secret.
const FILE_BYTES: usize = SEAL_BYTES + 32;

/// The remedies for a corrupt file.
pub(super) const ADVICE: &str = "restore the file and restart the node, or run `docker swarm leave \
                                 --force` and join the cluster again";

/// What is known about the content without the unlock key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Integrity {
    Verified,
    /// The length is right, but there is no checksum.
    Unknown,
    Corrupt,
}

#[derive(Debug, Clone)]
pub(super) struct LockFile {
    pub(super) bytes: Vec<u8>,
    pub(super) integrity: Integrity,
}

/// Reads the file of a consensus directory, if it has one, and reports it if it is corrupt.
pub(super) fn read(directory: &Path) -> Result<Option<LockFile>, LogError> {
    let path = directory.join(NAME);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(LogError::File { action: "read", path, source }),
    };
    let mut stored = [0; 4];
    let integrity = match getxattr(&path, ATTRIBUTE, &mut stored[..]) {
        _ if bytes.len() != FILE_BYTES => Integrity::Corrupt,
        Ok(_) if stored == checksum(&bytes) => Integrity::Verified,
        Ok(_) => Integrity::Corrupt,
        Err(_) => Integrity::Unknown,
    };
    if integrity == Integrity::Corrupt {
        bramble_durable::corruption::report(&path, ADVICE);
    }
    Ok(Some(LockFile { bytes, integrity }))
}

/// Creates or replaces the file of a consensus directory.
pub(super) fn write(directory: &Path, bytes: &[u8]) -> Result<(), LogError> {
    let path = directory.join(NAME);
    let written = PendingFile::create(&path).and_then(|mut file| {
        file.write_all(bytes)?;
        // Autolock must also work on a file system without extended attributes.
        let _ = fsetxattr(file.file(), ATTRIBUTE, &checksum(bytes), XattrFlags::empty());
        file.commit()
    });
    written.map_err(|source| LogError::File { action: "write", path, source })
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    crc32fast::hash(bytes).to_le_bytes()
}
