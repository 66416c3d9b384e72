//! One file of the log: frames one after another in pre-allocated space.

use std::{
    fs::{self, File},
    io,
    ops::Range,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use bramble_peering::DiskKey;

use crate::consensus::log::{
    LogError,
    record::{self, Body, Change, HEADER_BYTES},
    reserve,
};

/// A segment is full when the next frame would end beyond this. A larger frame gets a segment of
/// its own.
pub(crate) const SEGMENT_BYTES: u64 = 4 * 1024 * 1024;
/// Space is allocated and zero-filled in steps of this size. That keeps a small cluster's log
/// small, and a flush within allocated space need not update the file size or extents.
pub(crate) const ALLOCATION_BYTES: u64 = 256 * 1024;

/// Even an interrupted allocation ends on a sector boundary, so any other length is a truncation.
const SECTOR_BYTES: u64 = 512;

const SUFFIX: &str = "log";
const UNFINISHED_SUFFIX: &str = "new";

/// A segment that can be written.
#[derive(Debug)]
pub(crate) struct Segment {
    /// The sequence number, which is also the file name.
    pub(crate) number: u64,
    /// Shared with readers, which may outlive the segment.
    pub(crate) file: Arc<File>,
    /// Encrypts the frames.
    pub(crate) key: DiskKey,
    path: PathBuf,
    end: u64,
    allocated: u64,
}

/// The result of scanning a segment.
#[derive(Debug)]
pub(crate) struct Scan {
    /// The raw file and its frame offsets. Decoded changes would take several times the memory.
    bytes: Vec<u8>,
    offsets: Vec<usize>,
    /// Nonzero bytes after the last valid frame, left by an unacknowledged write.
    pub(crate) torn_bytes: u64,
    /// The segment, positioned after its last valid frame.
    pub(crate) segment: Segment,
}

impl Scan {
    /// Each frame's offset and changes, read one at a time.
    pub(crate) fn frames(&self) -> impl Iterator<Item = (u64, Vec<(Range<usize>, Change)>)> {
        let Segment { number, key, .. } = &self.segment;
        self.offsets.iter().map(move |offset| {
            let ciphertext = record::frame_at(&self.bytes, *number, *offset);
            let body = ciphertext.and_then(|it| record::open(key, it, *number, *offset as u64));
            let changes = body.and_then(|body| record::changes(&body));
            (*offset as u64, changes.expect("the same bytes were read when it was opened"))
        })
    }
}

impl Segment {
    /// Atomically creates a segment whose first frame is `body`. Uses the reserve on a full disk.
    pub(crate) fn create(
        directory: &Path,
        number: u64,
        body: Body,
        key: &DiskKey,
    ) -> Result<Self, LogError> {
        match Self::create_in(directory, number, (body.clone(), key), false) {
            Err(error) if error.is_full_disk() => {
                Self::create_in(directory, number, (body, key), true)
            }
            created => created,
        }
    }

    fn create_in(
        directory: &Path,
        number: u64,
        (body, key): (Body, &DiskKey),
        is_in_reserve: bool,
    ) -> Result<Self, LogError> {
        let path = path_of(directory, number, SUFFIX);
        let unfinished = path_of(directory, number, UNFINISHED_SUFFIX);
        let failed = |action| {
            let path = unfinished.clone();
            move |source| LogError::File { action, path, source }
        };
        let is_in_reserve = is_in_reserve && reserve::take(directory, &unfinished);
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(!is_in_reserve)
            .open(&unfinished)
            .map_err(failed("create"))?;
        let allocated = if is_in_reserve { SEGMENT_BYTES } else { 0 };
        let (file, key) = (Arc::new(file), key.clone());
        let mut segment = Self { number, file, key, path: unfinished.clone(), end: 0, allocated };
        segment.append(body)?;
        segment.flush()?;
        fs::rename(&unfinished, &path).map_err(failed("rename"))?;
        sync_directory(directory)?;
        segment.path = path;
        Ok(segment)
    }

    /// Scans a segment up to its first invalid frame. Each frame is flushed before the next is
    /// written, so only the last can be torn. A valid frame after an invalid one means corruption.
    pub(crate) fn open(directory: &Path, number: u64, key: &DiskKey) -> Result<Scan, LogError> {
        let path = path_of(directory, number, SUFFIX);
        let failed = |action| {
            let path = path.clone();
            move |source| LogError::File { action, path, source }
        };
        let file = File::options().read(true).write(true).open(&path).map_err(failed("open"))?;
        let bytes = fs::read(&path).map_err(failed("read"))?;
        let mut offsets = Vec::new();
        let mut end = 0;
        while let Some(ciphertext) = record::frame_at(&bytes, number, end) {
            let body = record::open(key, ciphertext, number, end as u64)
                .ok_or_else(|| LogError::Sealed { path: path.clone() })?;
            record::changes(&body)
                .ok_or_else(|| LogError::Newer { path: path.clone(), offset: end as u64 })?;
            offsets.push(end);
            end += HEADER_BYTES + ciphertext.len();
        }
        let tail = &bytes[end..];
        let torn_bytes = tail.iter().filter(|byte| **byte != 0).count() as u64;
        if torn_bytes > 0 && has_valid_frame(&bytes, number, end) {
            return Err(LogError::Damaged { path, offset: end as u64 });
        }
        let allocated = bytes.len() as u64;
        // A segment gets its name only after its first allocation is synced.
        if allocated < ALLOCATION_BYTES || !allocated.is_multiple_of(SECTOR_BYTES) {
            let advice = "the Raft log is truncated; check that recent changes are still in effect";
            bramble_durable::corruption::report(&path, advice);
        }
        let (file, key) = (Arc::new(file), key.clone());
        let segment = Self { number, file, key, path, end: end as u64, allocated };
        Ok(Scan { bytes, offsets, torn_bytes, segment })
    }

    /// Allocates space for a frame. Returns `false` if the segment or the disk is full.
    pub(crate) fn try_allocate(&mut self, bytes: usize) -> Result<bool, LogError> {
        if self.end + bytes as u64 > SEGMENT_BYTES {
            return Ok(false);
        }
        match self.allocate(self.end + bytes as u64) {
            Err(error) if error.is_full_disk() => Ok(false),
            allocated => allocated.map(|()| true),
        }
    }

    /// The bytes that are allocated and not written.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.allocated - self.end
    }

    /// Writes a frame and returns its offset. Not durable until [`Self::flush`].
    pub(crate) fn append(&mut self, body: Body) -> Result<u64, LogError> {
        let offset = self.end;
        let frame = body.into_frame(&self.key, self.number, offset);
        let end = offset + frame.len() as u64;
        self.allocate(end)?;
        self.file.write_all_at(&frame, offset).map_err(|source| self.failed("write", source))?;
        self.end = end;
        Ok(offset)
    }

    /// Makes all written frames durable.
    pub(crate) fn flush(&self) -> Result<(), LogError> {
        self.file.sync_data().map_err(|source| self.failed("flush", source))
    }

    /// Zeroes everything after the last valid frame.
    pub(crate) fn truncate_tail(&self) -> Result<(), LogError> {
        self.zero(self.end, self.allocated)?;
        self.flush()
    }

    pub(crate) fn remove(directory: &Path, number: u64) -> Result<(), LogError> {
        let path = path_of(directory, number, SUFFIX);
        fs::remove_file(&path).map_err(|source| LogError::File { action: "remove", path, source })
    }

    fn allocate(&mut self, end: u64) -> Result<(), LogError> {
        if end > self.allocated {
            let size = end.next_multiple_of(ALLOCATION_BYTES);
            self.zero(self.allocated, size)?;
            self.allocated = size;
        }
        Ok(())
    }

    fn zero(&self, mut from: u64, to: u64) -> Result<(), LogError> {
        const ZEROS: [u8; 16 * 1024] = [0; 16 * 1024];
        while from < to {
            let length = usize::try_from(to - from).unwrap_or(usize::MAX).min(ZEROS.len());
            self.file
                .write_all_at(&ZEROS[..length], from)
                .map_err(|source| self.failed("allocate", source))?;
            from += length as u64;
        }
        Ok(())
    }

    fn failed(&self, action: &'static str, source: io::Error) -> LogError {
        LogError::File { action, path: self.path.clone(), source }
    }
}

/// Copies all segments to another directory under a new key, preserving frame offsets.
pub(crate) fn reencrypt(
    from: &Path,
    to: &Path,
    (old, new): (&DiskKey, &DiskKey),
) -> Result<(), LogError> {
    for number in list(from)? {
        // Report corruption instead of copying it.
        drop(Segment::open(from, number, old)?);
        let path = path_of(from, number, SUFFIX);
        let failed = |source| LogError::File { action: "read", path: path.clone(), source };
        let bytes = fs::read(&path).map_err(failed)?;
        let mut copy = vec![0; bytes.len()];
        let mut at = 0;
        while let Some(ciphertext) = record::frame_at(&bytes, number, at) {
            let body = record::open(old, ciphertext, number, at as u64)
                .ok_or_else(|| LogError::Sealed { path: path.clone() })?;
            let frame = Body::from_frame(body).into_frame(new, number, at as u64);
            copy[at..at + frame.len()].copy_from_slice(&frame);
            at += frame.len();
        }
        write_durably(&path_of(to, number, SUFFIX), &copy)?;
    }
    Ok(())
}

/// Creates or replaces a file durably.
fn write_durably(path: &Path, bytes: &[u8]) -> Result<(), LogError> {
    bramble_durable::write(path, bytes).map_err(|source| LogError::File {
        action: "write",
        path: path.to_owned(),
        source,
    })
}

/// The numbers of the segments in a directory, in order. Unfinished ones are removed.
pub(crate) fn list(directory: &Path) -> Result<Vec<u64>, LogError> {
    let failed = |source| LogError::File { action: "list", path: directory.to_owned(), source };
    let mut numbers = Vec::new();
    for found in fs::read_dir(directory).map_err(failed)? {
        let path = found.map_err(failed)?.path();
        let number = path
            .file_stem()
            .and_then(|stem| stem.to_str())
            .filter(|stem| stem.len() == 16)
            .and_then(|stem| u64::from_str_radix(stem, 16).ok());
        match (number, path.extension().and_then(|suffix| suffix.to_str())) {
            (Some(number), Some(SUFFIX)) => numbers.push(number),
            (Some(_), Some(UNFINISHED_SUFFIX)) => {
                fs::remove_file(&path).map_err(|source| LogError::File {
                    action: "remove",
                    path: path.clone(),
                    source,
                })?;
            }
            _ => {}
        }
    }
    numbers.sort_unstable();
    Ok(numbers)
}

pub(crate) fn path(directory: &Path, number: u64) -> PathBuf {
    path_of(directory, number, SUFFIX)
}

/// Makes a directory's entries durable.
pub(crate) fn sync_directory(directory: &Path) -> Result<(), LogError> {
    bramble_durable::sync_directory(directory).map_err(|source| LogError::File {
        action: "flush",
        path: directory.to_owned(),
        source,
    })
}

fn path_of(directory: &Path, number: u64, suffix: &str) -> PathBuf {
    directory.join(format!("{number:016x}.{suffix}"))
}

fn has_valid_frame(bytes: &[u8], number: u64, from: usize) -> bool {
    (from..bytes.len()).any(|offset| record::frame_at(bytes, number, offset).is_some())
}
