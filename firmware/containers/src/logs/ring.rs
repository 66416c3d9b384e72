//! The supervisor's side of a log: appends records and rotates segments.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use super::{LogStream, record};

/// A log writer. It never fails or waits for a reader, and drops the oldest lines when full.
#[derive(Debug)]
pub(crate) struct Ring {
    directory: PathBuf,
    segment_bytes: u64,
    segments: u64,
    number: u64,
    /// The newest segment; `None` before the first line.
    file: Option<File>,
    written: u64,
    /// Bytes written since the last `take_added`.
    added: u64,
    /// Records batched for one write.
    buffer: Vec<u8>,
}

impl Ring {
    /// A log in `directory`, which is created with the first line. Zero `segments` disables
    /// logging.
    pub(crate) fn new(directory: PathBuf, segment_bytes: u64, segments: u32) -> Self {
        let segments = u64::from(segments);
        Self {
            directory,
            segment_bytes,
            segments,
            number: 0,
            file: None,
            written: 0,
            added: 0,
            buffer: Vec::new(),
        }
    }

    /// Continues the log of the container's previous run, if there is one.
    pub(crate) fn resume(&mut self) {
        let last = numbers(&self.directory).ok().and_then(|numbers| numbers.last().copied());
        let Some(last) = last.filter(|_| self.segments > 0) else { return };
        self.number = last;
        // Open a segment now, so that readers do not stop at the previous end marker.
        if let Err(error) = self.open_next() {
            tracing::warn!(
                folder = %self.directory.display(), %error,
                "failed to reopen a container log"
            );
        }
    }

    /// Adds a line, or a part of one; it is written by [`Ring::flush`].
    pub(crate) fn add(&mut self, at: u64, stream: LogStream, line: &[u8], is_partial: bool) {
        record::append(&mut self.buffer, at, stream, line, is_partial);
        if self.buffer.len() as u64 >= self.segment_bytes {
            self.flush();
        }
    }

    pub(crate) fn flush(&mut self) {
        let buffer = std::mem::take(&mut self.buffer);
        if buffer.is_empty() || self.segments == 0 {
            return;
        }
        if self.write(&buffer).is_err() {
            // Memory is full: free this log's segments and retry.
            self.file = None;
            self.remove_segments_before(self.number + 1);
            if let Err(error) = self.write(&buffer) {
                tracing::warn!(
                    folder = %self.directory.display(), %error,
                    "container log lines were dropped"
                );
                self.file = None;
            }
        }
    }

    /// Writes the end marker, at which followers stop.
    pub(crate) fn end(&mut self, at: u64) {
        record::append_end(&mut self.buffer, at);
        self.flush();
        self.file = None;
    }

    /// How many bytes were written since the last call.
    pub(crate) fn take_added(&mut self) -> u64 {
        std::mem::take(&mut self.added)
    }

    /// The log's directory, while it is being written.
    pub(crate) fn open_directory(&self) -> Option<&Path> {
        self.file.as_ref().map(|_| self.directory.as_path())
    }

    fn write(&mut self, buffer: &[u8]) -> io::Result<()> {
        if self.file.is_none() || self.written >= self.segment_bytes {
            self.open_next()?;
        }
        let Some(file) = self.file.as_mut() else { return Ok(()) };
        file.write_all(buffer)?;
        self.added += buffer.len() as u64;
        self.written += buffer.len() as u64;
        Ok(())
    }

    fn open_next(&mut self) -> io::Result<()> {
        if self.number == 0 {
            fs::create_dir_all(&self.directory)?;
        }
        self.number += 1;
        self.file = Some(File::create_new(segment(&self.directory, self.number))?);
        self.written = 0;
        self.remove_segments_before((self.number + 1).saturating_sub(self.segments));
        Ok(())
    }

    fn remove_segments_before(&self, number: u64) {
        for old in (number.saturating_sub(self.segments + 1)..number).rev() {
            drop(fs::remove_file(segment(&self.directory, old)));
        }
    }
}

/// The path of a segment, zero-padded so that names sort numerically.
pub(super) fn segment(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:010}"))
}

/// The numbers of the existing segments, ascending.
pub(super) fn numbers(directory: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(directory)? {
        if let Some(number) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) {
            numbers.push(number);
        }
    }
    numbers.sort_unstable();
    Ok(numbers)
}
