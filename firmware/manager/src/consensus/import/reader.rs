//! Reads a format 1 log and snapshot.
//!
//! The framing is that of the current format. The contents are not encrypted, and an entry is
//! plain postcard without a length prefix.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read},
    path::Path,
};

use bramble_cluster::{Entry, NodeId, format1};
use serde::Deserialize;

use crate::consensus::{
    directory,
    log::{
        LogError,
        record::{self, HEADER_BYTES, Summary},
        segment,
    },
    snapshot::{SnapshotError, SnapshotHeader},
    types::{Position, RaftVote, VoterSets},
};

const FRAME_VERSION: u8 = 1;
const SNAPSHOT_MAGIC: &[u8] = b"BRSNAP\x01\x00";
/// Enough for the first frame of a segment.
const OPENING_BYTES: u64 = 512;

#[derive(Debug, Clone, Default)]
pub(super) struct OldLog {
    pub(super) summary: Summary,
    /// By index. Includes purged entries whose segment still exists.
    pub(super) entries: BTreeMap<u64, (Position, OldContent)>,
    /// The last of `entries` that is known to be committed.
    pub(super) committed: Option<Position>,
}

#[derive(Debug, Clone)]
pub(super) enum OldContent {
    Blank,
    Entry(Entry),
    Voters(VoterSets),
}

#[derive(Deserialize)]
enum Change {
    Opened(Summary),
    Voted(RaftVote),
    Appended(Position, ContentHeader),
    Truncated(Option<Position>),
    Purged(Position),
    Committed(Position),
}

#[derive(Deserialize)]
enum ContentHeader {
    Blank,
    /// The entry follows the change.
    Entry,
    Voters(VoterSets),
}

/// Reads the log, or returns `None` if there is none in format 1.
pub(super) fn log(directory: &Path, node: NodeId) -> Result<Option<OldLog>, LogError> {
    let numbers =
        if directory::exists(directory)? { segment::list(directory)? } else { Vec::new() };
    let Some(&first) = numbers.first() else { return Ok(None) };
    let start = read(&segment::path(directory, first), OPENING_BYTES)?;
    let Some((summary, _)) = opening(&start, first) else { return Ok(None) };
    if summary.owner != node {
        return Err(LogError::Foreign { path: directory.to_owned(), owner: summary.owner, node });
    }
    let mut log = OldLog { summary, ..OldLog::default() };
    let mut expected = first;
    for &number in &numbers {
        let path = segment::path(directory, number);
        let bytes = read(&path, u64::MAX)?;
        let corrupt = |at: usize| LogError::Damaged { path: path.clone(), offset: at as u64 };
        let (summary, mut end) = opening(&bytes, number).ok_or_else(|| corrupt(0))?;
        if summary.era > log.summary.era {
            log = OldLog { summary, ..OldLog::default() };
        } else if summary != log.summary || number != expected {
            return Err(LogError::Discontinuous { path });
        }
        expected = number + 1;
        while let Some(body) = record::frame_at(&bytes, number, end) {
            // The checksum matches, so contents that cannot be decoded are not corruption.
            let newer = || LogError::Newer { path: path.clone(), offset: end as u64 };
            log.replay(body).ok_or_else(newer)?;
            end += HEADER_BYTES + body.len();
        }
        // Only the very last frame can be torn by a power cut.
        let is_frame = |offset| record::frame_at(&bytes, number, offset).is_some();
        if bytes[end..].iter().any(|byte| *byte != 0)
            && (numbers.last() != Some(&number) || (end..bytes.len()).any(is_frame))
        {
            return Err(corrupt(end));
        }
    }
    Ok(Some(log))
}

/// Reads the snapshot, or returns the empty state if there is none.
pub(super) fn snapshot(
    directory: &Path,
) -> Result<(SnapshotHeader, format1::State), SnapshotError> {
    let path = directory.join("snapshot");
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Default::default()),
        Err(source) => return Err(SnapshotError::File { action: "read", path, source }),
    };
    let (_, body) = bytes
        .strip_prefix(SNAPSHOT_MAGIC)
        .and_then(<[u8]>::split_first_chunk)
        .filter(|(checksum, body)| u32::from_le_bytes(**checksum) == crc32fast::hash(body))
        .ok_or_else(|| SnapshotError::Damaged { reason: "invalid header or checksum".into() })?;
    let (head, state) = postcard::from_bytes(body).map_err(|_| SnapshotError::Newer)?;
    Ok((head, format1::State::decode(state).map_err(|_| SnapshotError::Newer)?))
}

fn read(path: &Path, limit: u64) -> Result<Vec<u8>, LogError> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(limit).read_to_end(&mut bytes))
        .map_err(|source| LogError::File { action: "read", path: path.to_owned(), source })?;
    Ok(bytes)
}

/// The summary in a segment's first frame and the offset of its second, if it is unencrypted.
fn opening(bytes: &[u8], number: u64) -> Option<(Summary, usize)> {
    let body = record::frame_at(bytes, number, 0)?;
    match postcard::take_from_bytes(body).ok()? {
        ((FRAME_VERSION, Change::Opened(summary)), []) => {
            Some((summary, HEADER_BYTES + body.len()))
        }
        _ => None,
    }
}

impl OldLog {
    fn replay(&mut self, body: &[u8]) -> Option<()> {
        let mut rest = body.strip_prefix(&[FRAME_VERSION])?;
        while !rest.is_empty() {
            let change;
            (change, rest) = postcard::take_from_bytes(rest).ok()?;
            match change {
                Change::Opened(_) => return None,
                Change::Voted(vote) => self.summary.vote = Some(vote),
                Change::Appended(position, header) => {
                    let content = match header {
                        ContentHeader::Blank => OldContent::Blank,
                        ContentHeader::Voters(voters) => OldContent::Voters(voters),
                        ContentHeader::Entry => {
                            let entry;
                            (entry, rest) = format1::take_entry(rest).ok()?;
                            OldContent::Entry(entry)
                        }
                    };
                    self.entries.insert(position.index, (position, content));
                    self.summary.last = Some(position);
                }
                Change::Truncated(last) => {
                    self.entries.split_off(&last.map_or(0, |last| last.index + 1));
                    self.summary.last = last;
                }
                Change::Purged(position) => {
                    self.summary.purged = self.summary.purged.max(Some(position));
                    self.summary.last = self.summary.last.max(Some(position));
                }
                // A marker can reach the disk before its entry does. It then proves nothing about
                // the entries that are there.
                Change::Committed(position) => {
                    if self.entries.get(&position.index).is_some_and(|(at, _)| *at == position) {
                        self.committed = Some(position);
                    }
                }
            }
        }
        Some(())
    }
}
