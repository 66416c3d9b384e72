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
    record::{self, Found},
    ring::{numbers, segment},
};
use crate::Layout;

/// Bytes that are read at once at most.
const CHUNK: usize = 64 * 1024;

/// Reads a log, entry by entry.
#[derive(Debug)]
pub struct LogReader {
    folder: PathBuf,
    /// Segments on the data disk, which are read where the ring lacks them.
    saved: Option<PathBuf>,
    query: LogQuery,
    /// The segment that is being read, its number, and what of it is not parsed yet.
    file: Option<File>,
    number: u64,
    buffer: Vec<u8>,
    position: usize,
    /// Entries that were read ahead, to find the last ones.
    ahead: VecDeque<LogEntry>,
    watch: Option<Watched>,
    has_ended: bool,
}

/// What is watched: the log's folder, or its bundle while that has none.
#[derive(Debug)]
enum Watched {
    Folder(Watch),
    Bundle(Watch),
}

impl LogReader {
    /// Opens the log in a folder of a bundle. The folder may not be there yet, its bundle must.
    pub fn open(folder: &Path, query: LogQuery) -> Result<Self, LogError> {
        Self::new(folder, None, query)
    }

    /// Like [`Self::open`], but includes the saved part of the log, which needs no bundle.
    pub fn with_saved(layout: &Layout, folder: &Path, query: LogQuery) -> Result<Self, LogError> {
        Self::new(folder, Some(layout.saved_log(folder)), query)
    }

    fn new(folder: &Path, saved: Option<PathBuf>, query: LogQuery) -> Result<Self, LogError> {
        if !folder.parent().is_some_and(Path::is_dir) && !saved.as_deref().is_some_and(Path::is_dir)
        {
            return Err(LogError::NotFound { path: folder.to_owned() });
        }
        let mut reader = Self {
            folder: folder.to_owned(),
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

    /// The next entry. When following, waits for one; `None` says that nothing more will come.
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

    /// The next entry that is there now.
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
        self.has_ended |= self.is_late(entry);
        !self.has_ended
            && self.query.since_nanoseconds.is_none_or(|since| entry.at_nanoseconds >= since)
    }

    fn is_late(&self, entry: &LogEntry) -> bool {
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
                    Found::Entry(entry, length) if !self.is_late(&entry) => {
                        count += 1;
                        used += length;
                    }
                    Found::Incomplete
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
        let mut all = if_exists(numbers(&self.folder))?.unwrap_or_default();
        let first = all.first().copied().unwrap_or(u64::MAX);
        if let Some(saved) = self.saved.as_ref().filter(|_| self.number + 1 < first) {
            let older = if_exists(numbers(saved))?.unwrap_or_default();
            all.splice(..0, older.into_iter().filter(|number| *number < first));
        }
        Ok(all)
    }

    fn open_segment(&self, number: u64) -> io::Result<File> {
        match (File::open(segment(&self.folder, number)), &self.saved) {
            (Err(error), Some(saved)) if error.kind() == io::ErrorKind::NotFound => {
                File::open(segment(saved, number))
            }
            (opened, _) => opened,
        }
    }

    fn next_record(&mut self) -> io::Result<Option<LogEntry>> {
        while !self.has_ended {
            match record::read(&self.buffer[self.position..]) {
                Found::Entry(entry, length) => {
                    self.position += length;
                    return Ok(Some(entry));
                }
                // A container that ran again goes on in the next segment.
                Found::End => self.has_ended = !self.open_next()?,
                Found::Incomplete | Found::Malformed if self.fill()? => {}
                // A record that never was completed ends with its segment.
                Found::Incomplete | Found::Malformed => {
                    if !self.open_next()? {
                        return Ok(None);
                    }
                }
            }
        }
        Ok(None)
    }

    /// Reads more of this segment; says whether there was more.
    fn fill(&mut self) -> io::Result<bool> {
        let Some(file) = &mut self.file else { return Ok(false) };
        let more = file.metadata()?.len().saturating_sub(file.stream_position()?);
        self.buffer.drain(..self.position);
        self.position = 0;
        if more == 0 {
            // Who follows waits from here on, perhaps for days, and hundreds may: not with such a buffer.
            self.buffer.shrink_to_fit();
            return Ok(false);
        }
        let length = self.buffer.len();
        self.buffer.resize(length + usize::try_from(more).unwrap_or(CHUNK).min(CHUNK), 0);
        let read = file.read(&mut self.buffer[length..]);
        self.buffer.truncate(length + read.as_ref().copied().unwrap_or(0));
        Ok(read? > 0)
    }

    /// Goes on with the next segment; says whether there is one.
    fn open_next(&mut self) -> io::Result<bool> {
        let numbers = self.segments()?;
        let current = self.number;
        for number in numbers.into_iter().filter(|number| *number > current) {
            // The writer finished this segment before it made the next: look once more.
            if self.fill()? {
                return Ok(true);
            }
            match self.open_segment(number) {
                Ok(file) => {
                    (self.file, self.number) = (Some(file), number);
                    (self.buffer, self.position) = (Vec::new(), 0);
                    return Ok(true);
                }
                // Rotated away meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Waits until something may have come.
    async fn wait(&mut self) -> Result<(), LogError> {
        let has_folder = self.folder.is_dir();
        let fail = |path: PathBuf| move |source| LogError::Read { path, source };
        match &self.watch {
            // Removed with its container. A segment that is gone and has no successor says so too,
            // and first: while it is open here, the kernel does not tell of its folder's end.
            Some(Watched::Folder(_)) if !has_folder || self.is_removed() => self.has_ended = true,
            Some(Watched::Folder(watch)) => {
                watch.changed().await.map_err(fail(self.folder.clone()))?;
            }
            Some(Watched::Bundle(watch)) if !has_folder => {
                watch.changed().await.map_err(fail(self.bundle().to_owned()))?;
            }
            // Look again after a watch begins: what came in between woke nobody.
            Some(Watched::Bundle(_)) | None => {
                let path = if has_folder { &self.folder } else { self.bundle() };
                match Watch::new(path) {
                    Ok(watch) if has_folder => self.watch = Some(Watched::Folder(watch)),
                    Ok(watch) => self.watch = Some(Watched::Bundle(watch)),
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
        is_unlinked && !numbers(&self.folder).is_ok_and(|numbers| numbers.iter().any(is_newer))
    }

    fn bundle(&self) -> &Path {
        self.folder.parent().unwrap_or(&self.folder)
    }

    fn fail(&self, source: io::Error) -> LogError {
        LogError::Read { path: self.folder.clone(), source }
    }
}

#[cfg(test)]
mod tests;
