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
const FLUSH_EVERY: u64 = 16 << 20;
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
    #[error("failed to write {path} at byte {at}; the image is incomplete")]
    Write {
        /// The affected path.
        path: PathBuf,
        /// The byte offset.
        at: u64,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The disk cannot be read back.
    #[error("failed to read back {path} at byte {at}; the SD card is worn out or was removed")]
    ReadBack {
        /// The affected path.
        path: PathBuf,
        /// The byte offset.
        at: u64,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The data read back differs from the image.
    #[error("verification of {path} failed: the SD card is worn out or counterfeit")]
    Differs {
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
    mut tell: impl FnMut(Step),
) -> Result<u64, WriteError> {
    let too_small =
        |needed| WriteError::TooSmall { path: path.to_owned(), size: disk.size, needed };
    if let Some(needed) = image.length().filter(|needed| *needed > disk.size) {
        return Err(too_small(needed));
    }
    // `O_EXCL` fails if the disk was mounted since the check, and blocks mounts during the write.
    let mut device = open(path, OpenOptions::new().write(true), OFlag::O_EXCL)?;
    let mut sum = Context::new(&SHA256);
    let mut piece = vec![0; CHUNK_BYTES];
    let (mut at, mut flushed) = (0, 0);
    loop {
        let count = image.read(&mut piece)?;
        let failed = |at| move |source| WriteError::Write { path: path.to_owned(), at, source };
        if at + count as u64 > disk.size {
            return Err(too_small(at + count as u64));
        }
        sum.update(&piece[..count]);
        device.write_all(&piece[..count]).map_err(failed(at))?;
        at += count as u64;
        if at - flushed >= FLUSH_EVERY || count < piece.len() {
            device.sync_all().map_err(failed(at))?;
            flushed = at;
            tell(Step::Written(image.consumed()));
        }
        if count < piece.len() {
            break;
        }
    }
    let found = read_back(path, &device, at, &mut tell)?;
    match found.as_ref() == sum.finish().as_ref() {
        true => Ok(at),
        false => Err(WriteError::Differs { path: path.to_owned() }),
    }
}

/// The checksum of the disk's first `length` bytes, bypassing the page cache.
fn read_back(
    path: &Path,
    written: &File,
    length: u64,
    tell: &mut impl FnMut(Step),
) -> Result<Digest, WriteError> {
    let failed = |at| move |source| WriteError::ReadBack { path: path.to_owned(), at, source };
    // Verification must read the disk, not the page cache.
    posix_fadvise(written, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)
        .map_err(|error| failed(0)(error.into()))?;
    let mut options = OpenOptions::new();
    options.read(true);
    let mut device = match open(path, &mut options, OFlag::O_DIRECT) {
        Ok(device) => device,
        // Some devices lack `O_DIRECT`; the cache was dropped above.
        Err(_) => open(path, &mut options, OFlag::empty())?,
    };
    let mut memory = vec![0; CHUNK_BYTES + ALIGNMENT];
    let offset = memory.as_ptr().align_offset(ALIGNMENT).min(ALIGNMENT);
    let piece = &mut memory[offset..offset + CHUNK_BYTES];
    let mut sum = Context::new(&SHA256);
    let mut at = 0;
    while at < length {
        let count = device.read(piece).map_err(failed(at))?;
        if count == 0 {
            return Err(failed(at)(io::ErrorKind::UnexpectedEof.into()));
        }
        let wanted = usize::try_from(length - at).unwrap_or(usize::MAX).min(count);
        sum.update(&piece[..wanted]);
        at += wanted as u64;
        tell(Step::ReadBack(at, length));
    }
    Ok(sum.finish())
}

fn open(path: &Path, options: &mut OpenOptions, flags: OFlag) -> Result<File, WriteError> {
    let opened = options.custom_flags(flags.bits()).open(path);
    opened.map_err(|source| WriteError::Open { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests;
