//! Bulk writes that leave the disk usable for other programs.
//!
//! An ordinary writer fills the kernel's dirty limit, and a database's commit then queues behind
//! seconds of writeback. A paced writer sends its data to the device in steps, and waits for one
//! step before it sends the next. Steps are counted per file system, so all writers of the process
//! together have about 2 MiB in flight on each.
//!
//! - Pacing never flushes a device, and makes nothing durable. Callers still sync.
//! - A writer waits only for its own file and holds no lock meanwhile, so a hung share blocks only
//!   its own writers. No descriptor is opened or kept.
//! - The kernel reports a failed writeback to the first wait, and not again to `fsync`. The writer
//!   therefore returns the error from that call and all later ones. `syncfs` still reports it.

mod kernel;
#[cfg(test)]
mod tests;
mod window;

use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::{FileExt, MetadataExt},
};

pub use kernel::lower_priority;
use window::{Device, Window};

/// Longer writes are split, so that a single one cannot overrun a step by much.
const WRITE_BYTES_MAX: usize = 256 << 10;
/// What an SD card could have written in the time that it loses on a scattered write.
const SEEK_BYTES: u64 = 32 << 10;

/// Writes a file at the pace of its device, without buffering.
///
/// Call [`flush`](Write::flush) after the last write, unless the file is synced next. That call
/// paces a series of small files.
#[derive(Debug)]
pub struct PacedWriter<'a> {
    file: &'a File,
    pacer: Pacer,
    /// Where the last positional write ended.
    end: u64,
}

/// Paces one file that the caller writes itself. After an error, the file may have lost any of its
/// data, and must not be committed.
#[derive(Debug, Default)]
pub struct Pacer {
    window: Option<Window>,
}

impl<'a> PacedWriter<'a> {
    /// Prepares to write at the file's current position.
    pub fn new(file: &'a File) -> Self {
        Self { file, pacer: Pacer::default(), end: 0 }
    }

    /// Writes at `offset`, and leaves the file's position unchanged.
    pub fn write_all_at(&mut self, bytes: &[u8], mut offset: u64) -> io::Result<()> {
        for chunk in bytes.chunks(WRITE_BYTES_MAX) {
            self.file.write_all_at(chunk, offset)?;
            let seek = if offset == self.end { 0 } else { SEEK_BYTES };
            offset += chunk.len() as u64;
            self.end = offset;
            self.pacer.after_write(self.file, seek + chunk.len() as u64)?;
        }
        Ok(())
    }
}

impl Write for PacedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.file.write(&bytes[..bytes.len().min(WRITE_BYTES_MAX)])?;
        self.pacer.after_write(self.file, count as u64)?;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.pacer.finish(self.file)
    }
}

impl Pacer {
    /// Records that `bytes` were written to `file`, and waits if its device is behind.
    pub fn after_write(&mut self, file: &File, bytes: u64) -> io::Result<()> {
        if self.window.is_none() {
            self.window = Some(Window::new(Device::shared(file.metadata()?.dev())));
        }
        let Some(window) = &mut self.window else { return Ok(()) };
        Ok(window.after_write(bytes, |request| kernel::write_back(file, request))?)
    }

    /// Paces the end of `file`. This is unnecessary if the file is synced next.
    pub fn finish(&mut self, file: &File) -> io::Result<()> {
        let Some(window) = &mut self.window else { return Ok(()) };
        Ok(window.finish(|request| kernel::write_back(file, request))?)
    }
}
