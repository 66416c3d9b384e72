//! Positions in a log. Timestamps cannot serve as such: they repeat, and the clock can step back.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    path::Path,
};

use bramble_durable::if_exists;
use serde::{Deserialize, Serialize};

use super::{
    LogEntry,
    record::{self, ParsedRecord},
    ring::{numbers, segment},
};

/// The file beside a log that records how much of it was forwarded.
const FORWARDED: &str = "forwarded";
/// More than the longest record.
const BATCH_BYTES: u64 = 32 * 1024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) segment: u64,
    offset: u64,
}

impl Position {
    pub(super) fn end(log: &Path) -> Self {
        let number = numbers(log).ok().and_then(|mut all| all.pop()).unwrap_or(0);
        let offset = fs::metadata(segment(log, number)).map_or(0, |it| it.len());
        Self { segment: number, offset }
    }

    pub(super) fn forwarded(log: &Path) -> Self {
        let bytes = fs::read(log.with_file_name(FORWARDED)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    pub(super) fn set_forwarded(self, log: &Path) -> io::Result<()> {
        bramble_durable::write_unsynced(&log.with_file_name(FORWARDED), &serde_json::to_vec(&self)?)
    }

    /// The next entries and the position after them, which is unchanged at the end of the log.
    pub(super) fn read(mut self, log: &Path) -> io::Result<(Vec<LogEntry>, Self)> {
        let mut entries = Vec::new();
        for number in if_exists(numbers(log))?.unwrap_or_default() {
            if number < self.segment {
                continue;
            }
            self = self.max(Self { segment: number, offset: 0 });
            let Some(mut file) = if_exists(File::open(segment(log, number)))? else { continue };
            file.seek(SeekFrom::Start(self.offset))?;
            let (mut bytes, mut used) = (Vec::new(), 0);
            file.take(BATCH_BYTES).read_to_end(&mut bytes)?;
            loop {
                match record::read(&bytes[used..]) {
                    ParsedRecord::Entry(entry, length) => {
                        entries.push(entry);
                        used += length;
                    }
                    ParsedRecord::End => used += record::HEADER_BYTES,
                    ParsedRecord::Incomplete | ParsedRecord::Malformed => break,
                }
            }
            self.offset += used as u64;
            if used > 0 {
                break;
            }
        }
        Ok((entries, self))
    }
}
