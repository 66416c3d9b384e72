//! Disk access that bypasses the page cache.

use std::{
    fs::{File, OpenOptions},
    io::{self, Seek, SeekFrom},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
};

use rustix::fs::{Advice, OFlags, fadvise};

use super::medium::Medium;

/// The buffer alignment for `O_DIRECT`.
const ALIGNMENT: usize = 4096;
/// The size of one transfer.
const CHUNK_BYTES: usize = 1 << 20;

/// A block device, or a file that holds a card's image.
#[derive(Debug)]
pub struct Disk {
    /// The `O_DIRECT` handle; `None` if that is unsupported.
    direct: Option<File>,
    cached: File,
    bytes: u64,
    buffer: Vec<u8>,
    start: usize,
}

impl Disk {
    /// Opens a disk for reading and writing.
    ///
    /// # Errors
    /// If the disk does not exist or is not writable.
    pub fn open(path: &Path) -> io::Result<Self> {
        let cached = OpenOptions::new().read(true).write(true).open(path)?;
        let flags = i32::try_from(OFlags::DIRECT.bits()).map_err(io::Error::other)?;
        let direct = OpenOptions::new().read(true).write(true).custom_flags(flags).open(path).ok();
        Ok(Self { direct, ..Self::cached(cached)? })
    }

    /// Wraps an open file, with its existing access mode.
    ///
    /// # Errors
    /// If its size cannot be determined.
    pub fn cached(mut file: File) -> io::Result<Self> {
        let bytes = file.seek(SeekFrom::End(0))?;
        let buffer = vec![0; CHUNK_BYTES + ALIGNMENT];
        let start = buffer.as_ptr().align_offset(ALIGNMENT).min(ALIGNMENT);
        Ok(Self { direct: None, cached: file, bytes, buffer, start })
    }
}

impl Medium for Disk {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn read(&mut self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let mut at = offset;
        for chunk in into.chunks_mut(CHUNK_BYTES) {
            let buffer = &mut self.buffer[self.start..self.start + chunk.len()];
            let is_read = match &self.direct {
                Some(direct) => is_done(direct.read_exact_at(buffer, at))?,
                None => false,
            };
            if is_read {
                chunk.copy_from_slice(buffer);
            } else {
                // Drop clean cached pages, so that the read reaches the disk.
                let _ = fadvise(&self.cached, at, None, Advice::DontNeed);
                self.cached.read_exact_at(chunk, at)?;
            }
            at += chunk.len() as u64;
        }
        Ok(())
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut at = offset;
        for chunk in bytes.chunks(CHUNK_BYTES) {
            let buffer = &mut self.buffer[self.start..self.start + chunk.len()];
            buffer.copy_from_slice(chunk);
            let is_written = match &self.direct {
                Some(direct) => is_done(direct.write_all_at(buffer, at))?,
                None => false,
            };
            if !is_written {
                self.cached.write_all_at(chunk, at)?;
            }
            at += chunk.len() as u64;
        }
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.cached.sync_data()
    }
}

/// Whether direct I/O succeeded. A disk with larger sectors rejects small transfers.
fn is_done(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_data_reads_back() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(3 << 20).unwrap();
        let mut disk = Disk::open(file.path()).unwrap();
        let bytes: Vec<u8> = (0..2_u32 << 20).map(|at| (at % 251) as u8).collect();
        disk.write(512, &bytes).unwrap();
        disk.sync().unwrap();
        let mut read = vec![0; bytes.len()];
        disk.read(512, &mut read).unwrap();
        assert_eq!(read, bytes);
        assert_eq!(disk.bytes(), 3 << 20);
        assert!(disk.read(3 << 20, &mut [0; 512]).is_err(), "a read past the end must fail");
    }
}
