//! Writing an image to a disk and reading it back.

use std::{
    fs::{File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use nix::fcntl::{OFlag, PosixFadviseAdvice, posix_fadvise};
use ring::digest::{Context, Digest, SHA256};

use super::{
    disk::Disk,
    image::{CHUNK_BYTES, Image, ImageError},
};

/// Bytes between flushes, which keep the progress display accurate.
const FLUSH_INTERVAL_BYTES: u64 = 16 << 20;
/// Buffer alignment for `O_DIRECT`.
const ALIGNMENT: usize = 4_096;

/// The image could not be written and verified.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    /// The image cannot be read.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The disk cannot be opened.
    #[error("cannot open {path}")]
    Open {
        /// The affected path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The disk is too small.
    #[error("{path} is too small: it has {size} bytes, the image needs {needed}")]
    TooSmall {
        /// The affected path.
        path: PathBuf,
        /// The disk's size in bytes.
        size: u64,
        /// A lower bound for the required size in bytes.
        needed: u64,
    },
    /// A write failed.
    #[error("failed to write {path} at byte {offset}; the image is incomplete")]
    Write {
        /// The affected path.
        path: PathBuf,
        /// The byte offset.
        offset: u64,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The disk cannot be read back.
    #[error("failed to read back {path} at byte {offset}; the SD card is worn out or was removed")]
    ReadBack {
        /// The affected path.
        path: PathBuf,
        /// The byte offset.
        offset: u64,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The data read back differs from the image.
    #[error("verification of {path} failed: the SD card is worn out or counterfeit")]
    Mismatch {
        /// The affected path.
        path: PathBuf,
    },
}

/// The progress of writing and verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Bytes of the image file written so far.
    Written(u64),
    /// Bytes read back so far, and the total.
    ReadBack(u64, u64),
}

/// Writes the image to the disk, reads it back and compares.
///
/// Returns how many bytes were written.
pub(crate) fn write(
    mut image: Image,
    path: &Path,
    disk: &Disk,
    mut on_progress: impl FnMut(Step),
) -> Result<u64, WriteError> {
    let too_small =
        |needed| WriteError::TooSmall { path: path.to_owned(), size: disk.size, needed };
    if let Some(needed) = image.length().filter(|needed| *needed > disk.size) {
        return Err(too_small(needed));
    }
    // `O_EXCL` fails if the disk was mounted since the check, and blocks mounts during the write.
    let mut device = open(path, OpenOptions::new().write(true), OFlag::O_EXCL)?;
    let mut checksum = Context::new(&SHA256);
    let mut chunk = vec![0; CHUNK_BYTES];
    let (mut offset, mut flushed) = (0, 0);
    loop {
        let count = image.read(&mut chunk)?;
        let to_error =
            |offset| move |source| WriteError::Write { path: path.to_owned(), offset, source };
        if offset + count as u64 > disk.size {
            return Err(too_small(offset + count as u64));
        }
        checksum.update(&chunk[..count]);
        device.write_all(&chunk[..count]).map_err(to_error(offset))?;
        offset += count as u64;
        if offset - flushed >= FLUSH_INTERVAL_BYTES || count < chunk.len() {
            device.sync_all().map_err(to_error(offset))?;
            flushed = offset;
            on_progress(Step::Written(image.consumed()));
        }
        if count < chunk.len() {
            break;
        }
    }
    let found = read_back(path, &device, offset, &mut on_progress)?;
    match found.as_ref() == checksum.finish().as_ref() {
        true => Ok(offset),
        false => Err(WriteError::Mismatch { path: path.to_owned() }),
    }
}

/// The checksum of the disk's first `length` bytes, bypassing the page cache.
fn read_back(
    path: &Path,
    written: &File,
    length: u64,
    on_progress: &mut impl FnMut(Step),
) -> Result<Digest, WriteError> {
    let to_error =
        |offset| move |source| WriteError::ReadBack { path: path.to_owned(), offset, source };
    // Verification must read the disk, not the page cache.
    posix_fadvise(written, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)
        .map_err(|error| to_error(0)(error.into()))?;
    let mut options = OpenOptions::new();
    options.read(true);
    let mut device = match open(path, &mut options, OFlag::O_DIRECT) {
        Ok(device) => device,
        // Some devices lack `O_DIRECT`; the cache was dropped above.
        Err(_) => open(path, &mut options, OFlag::empty())?,
    };
    let mut memory = vec![0; CHUNK_BYTES + ALIGNMENT];
    let offset = memory.as_ptr().align_offset(ALIGNMENT).min(ALIGNMENT);
    let chunk = &mut memory[offset..offset + CHUNK_BYTES];
    let mut checksum = Context::new(&SHA256);
    let mut offset = 0;
    while offset < length {
        let count = device.read(chunk).map_err(to_error(offset))?;
        if count == 0 {
            return Err(to_error(offset)(io::ErrorKind::UnexpectedEof.into()));
        }
        let used = usize::try_from(length - offset).unwrap_or(usize::MAX).min(count);
        checksum.update(&chunk[..used]);
        offset += used as u64;
        on_progress(Step::ReadBack(offset, length));
    }
    Ok(checksum.finish())
}

fn open(path: &Path, options: &mut OpenOptions, flags: OFlag) -> Result<File, WriteError> {
    let opened = options.custom_flags(flags.bits()).open(path);
    opened.map_err(|source| WriteError::Open { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests;
