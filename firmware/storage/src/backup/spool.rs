//! A pipe that overflows to disk, so that a slow reader does not hold up the writer.
//!
//! A reader that keeps up causes no disk writes, which spares the SD card. Without space to
//! overflow to, the writer waits for the reader.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, Cursor, Read, Write},
    ops::Range,
    os::unix::fs::FileExt,
    path::Path,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bramble_durable::paced::{PacedWriter, Pacer};
use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, fstatvfs};

use crate::free_space::OlderImages;

pub(super) const CHUNK_BYTES: usize = 128 << 10;
const MEMORY_CHUNKS: usize = 32;
/// A smaller overflow is not paced, because it is usually read before the kernel writes it.
const UNPACED_BYTES: u64 = 16 << 20;
/// How long a writer without space waits for the reader, while the application is paused.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
enum Chunk {
    Memory(Vec<u8>),
    Disk(Range<u64>),
}

#[derive(Debug, Default)]
struct Queue {
    chunks: VecDeque<Chunk>,
    in_memory: usize,
    end: Option<Result<(), String>>,
    is_abandoned: bool,
    has_stalled: bool,
}

#[derive(Debug)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
    file: Option<File>,
}

/// The writing end. Unless it is closed with success, the reader gets an error.
#[derive(Debug)]
pub(super) struct SpoolWriter {
    shared: Arc<Shared>,
    buffer: Vec<u8>,
    file_length: u64,
    pacer: Pacer,
}

/// The bytes of a backup while it is being made. Reads block, and fail if the backup does.
#[derive(Debug)]
pub struct SpoolReader {
    shared: Arc<Shared>,
    current: Cursor<Vec<u8>>,
}

/// Creates a spool that overflows to `file`, if there is one.
pub(super) fn spool(file: Option<File>) -> (SpoolWriter, SpoolReader) {
    let shared = Arc::new(Shared { queue: Mutex::default(), changed: Condvar::new(), file });
    let writer = SpoolWriter {
        shared: Arc::clone(&shared),
        buffer: Vec::new(),
        file_length: 0,
        pacer: Pacer::default(),
    };
    (writer, SpoolReader { shared, current: Cursor::default() })
}

/// Creates a file without a name, which a crash cannot leave behind.
pub(super) fn unnamed_file(directory: &Path) -> io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    Ok(rustix::fs::open(directory, flags, Mode::RUSR | Mode::WUSR)?.into())
}

/// Copies to a file, but fails before its disk is full.
pub(super) fn copy_within_reserve(
    mut data: impl Read,
    file: &File,
    images: &OlderImages,
) -> io::Result<u64> {
    // A check costs a round trip on a network file system.
    const CHECK_BYTES: u64 = 2 << 20;
    let (mut buffer, mut total, mut next_check) = (vec![0; CHUNK_BYTES], 0, CHECK_BYTES);
    let mut writer = PacedWriter::new(file);
    while let count @ 1.. = data.read(&mut buffer)? {
        if total >= next_check {
            if !find_space(file, images) {
                return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is almost full"));
            }
            next_check += CHECK_BYTES;
        }
        writer.write_all(&buffer[..count])?;
        total += count as u64;
    }
    writer.flush()?;
    Ok(total)
}

/// [`has_space`], after older images have given way.
pub(super) fn find_space(file: &File, images: &OlderImages) -> bool {
    if has_space(file) {
        return true;
    }
    images.give_way(file);
    has_space(file)
}

pub(crate) fn has_space(file: &File) -> bool {
    let Ok(disk) = fstatvfs(file) else { return true };
    disk.f_bavail.saturating_mul(disk.f_frsize) >= crate::free_space::reserve(&disk)
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SpoolWriter {
    /// Ends the stream with the outcome of whatever wrote it. Returns the writer's own failure.
    pub(super) fn close(mut self, outcome: Result<(), String>) -> Result<(), String> {
        let outcome = outcome.and_then(|()| self.flush().map_err(|error| error.to_string()));
        let mut queue = self.shared.lock();
        // Once the reader has gone, the writer's failure is only a consequence.
        let end = if queue.is_abandoned { Ok(()) } else { outcome };
        queue.end = Some(end.clone());
        end
    }

    /// Moves the buffer to the file if there is space.
    fn overflow(&mut self) -> bool {
        let Some(file) = self.shared.file.as_ref().filter(|it| has_space(it)) else { return false };
        let start = self.file_length;
        // The holes of a sparse file take no space here either.
        let written = match self.buffer.iter().all(|byte| *byte == 0) {
            true => file.set_len(start + self.buffer.len() as u64),
            false => file.write_all_at(&self.buffer, start),
        };
        if written.is_err() {
            return false;
        }
        self.file_length += self.buffer.len() as u64;
        self.buffer.clear();
        let mut queue = self.shared.lock();
        match queue.chunks.back_mut() {
            Some(Chunk::Disk(range)) => range.end = self.file_length,
            _ => queue.chunks.push_back(Chunk::Disk(start..self.file_length)),
        }
        true
    }

    /// Paces the chunk that has just overflowed, if the reader is far behind.
    fn pace(&mut self) -> io::Result<()> {
        let oldest = self.shared.lock().chunks.iter().find_map(|chunk| match chunk {
            Chunk::Disk(range) => Some(range.start),
            Chunk::Memory(_) => None,
        });
        let is_behind = oldest.is_some_and(|start| self.file_length - start > UNPACED_BYTES);
        match &self.shared.file {
            Some(file) if is_behind => self.pacer.after_write(file, CHUNK_BYTES as u64),
            _ => Ok(()),
        }
    }
}

impl Write for SpoolWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(CHUNK_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        if self.buffer.len() == CHUNK_BYTES {
            self.flush()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        let (shared, mut is_disk_full) = (Arc::clone(&self.shared), false);
        while !self.buffer.is_empty() {
            let mut queue = shared.lock();
            if queue.is_abandoned {
                return Err(io::ErrorKind::BrokenPipe.into());
            } else if queue.in_memory < MEMORY_CHUNKS {
                let chunk = std::mem::replace(&mut self.buffer, Vec::with_capacity(CHUNK_BYTES));
                queue.chunks.push_back(Chunk::Memory(chunk));
                queue.in_memory += 1;
            } else if std::mem::take(&mut is_disk_full) {
                queue.has_stalled = true;
                let waited = shared.changed.wait_timeout(queue, STALL_TIMEOUT);
                if waited.unwrap_or_else(PoisonError::into_inner).1.timed_out() {
                    return Err(io::Error::other("the target has stopped accepting data"));
                }
            } else {
                drop(queue);
                is_disk_full = !self.overflow();
                if !is_disk_full {
                    self.pace()?;
                }
            }
        }
        shared.changed.notify_all();
        Ok(())
    }
}

impl Drop for SpoolWriter {
    fn drop(&mut self) {
        self.shared.lock().end.get_or_insert_with(|| Err("the backup was interrupted".to_owned()));
        self.shared.changed.notify_all();
    }
}

impl SpoolReader {
    /// Returns a function that reports why the writer failed, if it did.
    pub(super) fn failure(&self) -> impl FnOnce() -> Option<String> + use<> {
        let shared = Arc::clone(&self.shared);
        move || shared.lock().end.clone()?.err()
    }

    /// Whether the writer has run out of space, and so depends on this reader.
    pub(super) fn has_stalled(&self) -> bool {
        self.shared.lock().has_stalled
    }

    /// The next chunk, which is empty at the end.
    fn next_chunk(&self) -> io::Result<Vec<u8>> {
        let is_idle = |queue: &mut Queue| queue.chunks.is_empty() && queue.end.is_none();
        let queue = self.shared.changed.wait_while(self.shared.lock(), is_idle);
        let mut queue = queue.unwrap_or_else(PoisonError::into_inner);
        if let Some(Err(reason)) = &queue.end {
            return Err(io::Error::other(reason.clone()));
        }
        let Range { start, end } = match queue.chunks.pop_front() {
            None => return Ok(Vec::new()),
            Some(Chunk::Memory(bytes)) => {
                queue.in_memory -= 1;
                return Ok(bytes);
            }
            Some(Chunk::Disk(range)) => range,
        };
        let length = (end - start).min(CHUNK_BYTES as u64);
        if start + length < end {
            queue.chunks.push_front(Chunk::Disk(start + length..end));
        }
        drop(queue);
        let file = self.shared.file.as_ref().expect("a chunk was written to it");
        let mut bytes = vec![0; usize::try_from(length).expect("at most one chunk")];
        file.read_exact_at(&mut bytes, start)?;
        // Where this is unsupported, the space returns when the file is closed.
        let _ =
            fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, start, length);
        Ok(bytes)
    }
}

impl Read for SpoolReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            self.current = Cursor::new(self.next_chunk()?);
            self.shared.changed.notify_all();
        }
        self.current.read(buffer)
    }
}

impl Drop for SpoolReader {
    fn drop(&mut self) {
        self.shared.lock().is_abandoned = true;
        self.shared.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data() -> Vec<u8> {
        (0..251).collect::<Vec<u8>>().repeat(40_000)
    }

    #[test]
    fn the_writer_finishes_without_waiting_for_the_reader() {
        let directory = tempfile::tempdir().unwrap();
        let (mut writer, mut reader) = spool(Some(unnamed_file(directory.path()).unwrap()));
        let mut read = Vec::new();
        for _ in 0..3 {
            writer.write_all(&data()).unwrap();
            assert_eq!(writer.shared.lock().in_memory, MEMORY_CHUNKS);
            reader.by_ref().take(5_000_000).read_to_end(&mut read).unwrap();
        }
        writer.close(Ok(())).unwrap();
        reader.read_to_end(&mut read).unwrap();
        assert!(read == data().repeat(3));
    }

    #[test]
    fn without_space_the_data_is_streamed() {
        let (mut writer, mut reader) = spool(None);
        std::thread::spawn(move || {
            writer.write_all(&data()).unwrap();
            writer.close(Ok(())).unwrap();
        });
        let mut read = Vec::new();
        reader.read_to_end(&mut read).unwrap();
        assert!(read == data());
    }

    #[test]
    fn each_end_notices_when_the_other_fails() {
        let (writer, mut reader) = spool(None);
        drop(writer);
        assert!(reader.read(&mut [0]).is_err());
        let (mut writer, reader) = spool(None);
        drop(reader);
        assert!(writer.write_all(&data()).is_err());
    }
}
