//! The daemon's side of a log.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, Read, Seek},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use bramble_durable::if_exists;

use super::{
    LogEntry, LogError, LogQuery,
    follow::Watch,
    record::{self, ParsedRecord},
    ring::{numbers, segment},
};
use crate::Layout;

/// The maximum size of one read.
const CHUNK: usize = 64 * 1024;

/// Reads a log, entry by entry.
#[derive(Debug)]
pub struct LogReader {
    directory: PathBuf,
    /// Segments on the data disk, which are read where the ring lacks them.
    saved: Option<PathBuf>,
    query: LogQuery,
    /// The current segment, its number, and its unparsed bytes.
    file: Option<File>,
    number: u64,
    buffer: Vec<u8>,
    position: usize,
    /// Entries that were read ahead to find the tail.
    ahead: VecDeque<LogEntry>,
    watch: Option<WatchTarget>,
    has_ended: bool,
}

/// Watches the log's directory, or the bundle until that directory exists.
#[derive(Debug)]
enum WatchTarget {
    Directory(Watch),
    Bundle(Watch),
}

impl LogReader {
    /// Opens a log directory. It need not exist yet, but its bundle must.
    pub fn open(directory: &Path, query: LogQuery) -> Result<Self, LogError> {
        Self::new(directory, None, query)
    }

    /// Like [`Self::open`], but includes the saved part of the log, which needs no bundle.
    pub fn with_saved(
        layout: &Layout,
        directory: &Path,
        query: LogQuery,
    ) -> Result<Self, LogError> {
        Self::new(directory, Some(layout.saved_log(directory)), query)
    }

    fn new(directory: &Path, saved: Option<PathBuf>, query: LogQuery) -> Result<Self, LogError> {
        if !directory.parent().is_some_and(Path::is_dir)
            && !saved.as_deref().is_some_and(Path::is_dir)
        {
            return Err(LogError::NotFound { path: directory.to_owned() });
        }
        let mut reader = Self {
            directory: directory.to_owned(),
            saved,
            query,
            file: None,
            number: 0,
            buffer: Vec::new(),
            position: 0,
            ahead: VecDeque::new(),
            watch: None,
            has_ended: false,
        };
        if let Some(tail) = query.tail {
            reader.number =
                reader.segment_before_tail(tail).map_err(|source| reader.fail(source))?;
            while let Some(entry) = reader.next_now()? {
                reader.ahead.push_back(entry);
                if reader.ahead.len() > tail {
                    reader.ahead.pop_front();
                }
            }
        }
        Ok(reader)
    }

    /// The next entry, waiting for one when following. `None` marks the end.
    pub async fn next(&mut self) -> Result<Option<LogEntry>, LogError> {
        if let Some(entry) = self.ahead.pop_front() {
            return Ok(Some(entry));
        }
        loop {
            while let Some(entry) = self.next_record().map_err(|source| self.fail(source))? {
                if self.selects(&entry) {
                    return Ok(Some(entry));
                }
                // A saved log can have gigabytes before `since`.
                tokio::task::coop::consume_budget().await;
            }
            if self.has_ended || !self.query.follow || !self.bundle().is_dir() {
                return Ok(None);
            }
            self.wait().await?;
        }
    }

    /// The next entry that is available without waiting.
    pub fn next_now(&mut self) -> Result<Option<LogEntry>, LogError> {
        while let Some(entry) = self.next_record().map_err(|source| self.fail(source))? {
            if self.selects(&entry) {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// The entries that the query's `tail` selected.
    pub(super) fn into_tail(self) -> VecDeque<LogEntry> {
        self.ahead
    }

    /// Whether an entry is in the query's time range. A later one ends the log.
    fn selects(&mut self, entry: &LogEntry) -> bool {
        self.has_ended |= self.is_after_range(entry);
        !self.has_ended
            && self.query.since_nanoseconds.is_none_or(|since| entry.at_nanoseconds >= since)
    }

    fn is_after_range(&self, entry: &LogEntry) -> bool {
        self.query.until_nanoseconds.is_some_and(|until| entry.at_nanoseconds >= until)
    }

    /// The last segment that can be skipped, so that a tail does not read a whole saved log.
    fn segment_before_tail(&self, tail: usize) -> io::Result<u64> {
        let mut count = 0;
        for number in self.segments()?.into_iter().rev() {
            let Some(file) = if_exists(self.open_segment(number))? else { continue };
            let (mut bytes, mut used) = (Vec::new(), 0);
            loop {
                match record::read(&bytes[used..]) {
                    ParsedRecord::Entry(entry, length) if !self.is_after_range(&entry) => {
                        count += 1;
                        used += length;
                    }
                    ParsedRecord::Incomplete
                        if (&file).take(CHUNK as u64).read_to_end(&mut bytes)? > 0 => {}
                    _ => break,
                }
            }
            if count >= tail {
                return Ok(number.saturating_sub(1));
            }
        }
        Ok(0)
    }

    /// The segment numbers, ascending. A reader that has reached the ring leaves the disk alone.
    fn segments(&self) -> io::Result<Vec<u64>> {
        let mut all = if_exists(numbers(&self.directory))?.unwrap_or_default();
        let first = all.first().copied().unwrap_or(u64::MAX);
        if let Some(saved) = self.saved.as_ref().filter(|_| self.number + 1 < first) {
            let older = if_exists(numbers(saved))?.unwrap_or_default();
            all.splice(..0, older.into_iter().filter(|number| *number < first));
        }
        Ok(all)
    }

    fn open_segment(&self, number: u64) -> io::Result<File> {
        match (File::open(segment(&self.directory, number)), &self.saved) {
            (Err(error), Some(saved)) if error.kind() == io::ErrorKind::NotFound => {
                File::open(segment(saved, number))
            }
            (opened, _) => opened,
        }
    }

    fn next_record(&mut self) -> io::Result<Option<LogEntry>> {
        while !self.has_ended {
            match record::read(&self.buffer[self.position..]) {
                ParsedRecord::Entry(entry, length) => {
                    self.position += length;
                    return Ok(Some(entry));
                }
                // A restarted container continues in the next segment.
                ParsedRecord::End => self.has_ended = !self.open_next()?,
                ParsedRecord::Incomplete | ParsedRecord::Malformed if self.fill()? => {}
                // Skip a truncated record at the end of a segment.
                ParsedRecord::Incomplete | ParsedRecord::Malformed => {
                    if !self.open_next()? {
                        return Ok(None);
                    }
                }
            }
        }
        Ok(None)
    }

    /// Reads more of this segment. Returns whether there was more.
    fn fill(&mut self) -> io::Result<bool> {
        let Some(file) = &mut self.file else { return Ok(false) };
        let more = file.metadata()?.len().saturating_sub(file.stream_position()?);
        self.buffer.drain(..self.position);
        self.position = 0;
        if more == 0 {
            // Free the buffer: hundreds of followers may wait here for days.
            self.buffer.shrink_to_fit();
            return Ok(false);
        }
        let length = self.buffer.len();
        self.buffer.resize(length + usize::try_from(more).unwrap_or(CHUNK).min(CHUNK), 0);
        let read = file.read(&mut self.buffer[length..]);
        self.buffer.truncate(length + read.as_ref().copied().unwrap_or(0));
        Ok(read? > 0)
    }

    /// Advances to the next segment. Returns whether there is one.
    fn open_next(&mut self) -> io::Result<bool> {
        let numbers = self.segments()?;
        let current = self.number;
        for number in numbers.into_iter().filter(|number| *number > current) {
            // The writer finished this segment before creating the next, so read it once more.
            if self.fill()? {
                return Ok(true);
            }
            match self.open_segment(number) {
                Ok(file) => {
                    (self.file, self.number) = (Some(file), number);
                    (self.buffer, self.position) = (Vec::new(), 0);
                    return Ok(true);
                }
                // Removed by rotation in the meantime.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Waits until there may be new entries.
    async fn wait(&mut self) -> Result<(), LogError> {
        let has_directory = self.directory.is_dir();
        let fail = |path: PathBuf| move |source| LogError::Read { path, source };
        match &self.watch {
            // The log was removed with its container. Also check for an unlinked last segment:
            // while it is open here, inotify does not report the directory's deletion.
            Some(WatchTarget::Directory(_)) if !has_directory || self.is_removed() => {
                self.has_ended = true
            }
            Some(WatchTarget::Directory(watch)) => {
                watch.changed().await.map_err(fail(self.directory.clone()))?;
            }
            Some(WatchTarget::Bundle(watch)) if !has_directory => {
                watch.changed().await.map_err(fail(self.bundle().to_owned()))?;
            }
            // Return after adding a watch, so that the caller reads anything written before it.
            Some(WatchTarget::Bundle(_)) | None => {
                let path = if has_directory { &self.directory } else { self.bundle() };
                match Watch::new(path) {
                    Ok(watch) if has_directory => self.watch = Some(WatchTarget::Directory(watch)),
                    Ok(watch) => self.watch = Some(WatchTarget::Bundle(watch)),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => self.has_ended = true,
                    Err(error) => return Err(fail(path.to_owned())(error)),
                }
            }
        }
        Ok(())
    }

    fn is_removed(&self) -> bool {
        let metadata = self.file.as_ref().and_then(|file| file.metadata().ok());
        let is_unlinked = metadata.is_some_and(|metadata| metadata.nlink() == 0);
        let is_newer = |number: &u64| *number > self.number;
        is_unlinked && !numbers(&self.directory).is_ok_and(|numbers| numbers.iter().any(is_newer))
    }

    fn bundle(&self) -> &Path {
        self.directory.parent().unwrap_or(&self.directory)
    }

    fn fail(&self, source: io::Error) -> LogError {
        LogError::Read { path: self.directory.clone(), source }
    }
}

#[cfg(test)]
mod tests;
