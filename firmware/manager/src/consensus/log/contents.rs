//! The log's in-memory index of all entries, and a cache of the newest ones.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs::File,
    io,
    ops::Range,
    os::unix::fs::FileExt,
    sync::Arc,
};

use bramble_peering::DiskKey;

use crate::consensus::{
    log::{
        record::{self, Change, HEADER_BYTES, Summary},
        segment::{Scan, Segment},
    },
    types::{Item, Position},
};

/// Maximum cached entries. Replication mostly reads the newest.
const CACHE_ENTRIES: u64 = 128;
/// Maximum encoded size of the cached entries.
const CACHE_BYTES: usize = 512 * 1024;

/// The log's entries and metadata. Normal operation and startup replay use the same methods.
#[derive(Debug)]
pub(crate) struct Contents {
    pub(crate) summary: Summary,
    /// The last entry known to be committed.
    pub(crate) committed: Option<Position>,
    /// Bytes that can still be written on a full disk. Set by the writer.
    pub(crate) reserved_bytes: u64,
    /// The index of the first of `slots`.
    first: u64,
    slots: VecDeque<Slot>,
    /// The index of the first cached entry.
    first_cached: u64,
    cached_bytes: usize,
    total_bytes: usize,
    tickets: u64,
    segments: BTreeMap<u64, Extent>,
    /// Entries up to here were in removed segments. A matching purge record must follow.
    missing_to: Option<Position>,
}

#[derive(Debug)]
struct Slot {
    position: Position,
    bytes: usize,
    ticket: u64,
    location: Option<Location>,
    cached: Option<Arc<Item>>,
}

#[derive(Debug)]
struct Extent {
    file: Arc<File>,
    last_index: Option<u64>,
}

/// Identifies an unwritten entry. A position would not, because truncation reuses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ticket {
    index: u64,
    ticket: u64,
}

/// Where an entry is on the disk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Location {
    /// The segment.
    pub(crate) segment: u64,
    /// The frame's offset in the segment.
    pub(crate) frame: u64,
    /// The entry's offset in the frame's body.
    pub(crate) at: usize,
}

/// An entry, or where to find it.
#[derive(Debug)]
pub(crate) enum StoredEntry {
    /// In memory.
    Cached(Arc<Item>),
    /// On the disk.
    Written(Arc<File>, Location, Position),
}

impl Contents {
    /// Starts from the first segment and its opening summary.
    pub(crate) fn new(summary: Summary, segment: &Segment) -> Self {
        let first = summary.last.map_or(0, |last| last.index + 1);
        let mut contents = Self {
            summary,
            committed: None,
            reserved_bytes: 0,
            first,
            slots: VecDeque::new(),
            first_cached: first,
            cached_bytes: 0,
            total_bytes: 0,
            tickets: 0,
            segments: BTreeMap::new(),
            missing_to: summary.last.filter(|_| summary.last != summary.purged),
        };
        contents.add_segment(segment);
        contents
    }

    /// Adds the new active segment.
    pub(crate) fn add_segment(&mut self, segment: &Segment) {
        let extent = Extent { file: Arc::clone(&segment.file), last_index: None };
        self.segments.insert(segment.number, extent);
    }

    /// The segments in use.
    pub(crate) fn segment_numbers(&self) -> BTreeSet<u64> {
        self.segments.keys().copied().collect()
    }

    /// Whether all unpurged entries are present.
    pub(crate) fn is_complete(&self) -> bool {
        self.missing_to <= self.summary.purged
    }

    /// Whether exactly this entry is durable.
    pub(crate) fn has_flushed(&self, position: Position) -> bool {
        let offset = position.index.checked_sub(self.first).and_then(|it| usize::try_from(it).ok());
        let slot = offset.and_then(|offset| self.slots.get(offset));
        slot.is_some_and(|slot| slot.position == position && slot.location.is_some())
            || self.summary.purged == Some(position)
    }

    /// Total encoded size of the entries.
    pub(crate) fn live_bytes(&self) -> usize {
        self.total_bytes
    }

    /// Adds an entry at the end.
    pub(crate) fn append(&mut self, item: Item, bytes: usize) -> io::Result<Ticket> {
        let position = item.position;
        let expected = self.first + self.slots.len() as u64;
        if self.slots.is_empty() && position.index >= expected {
            self.first = position.index;
            self.first_cached = position.index;
        } else if position.index != expected {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!(
                    "entry {position} would leave a gap in the Raft log after {}",
                    expected - 1
                ),
            ));
        }
        self.tickets += 1;
        let ticket = self.tickets;
        let cached = Some(Arc::new(item));
        self.slots.push_back(Slot { position, bytes, ticket, location: None, cached });
        self.cached_bytes += bytes;
        self.total_bytes += bytes;
        self.summary.last = Some(position);
        Ok(Ticket { index: position.index, ticket })
    }

    /// Drops the entries after a position.
    pub(crate) fn truncate_after(&mut self, position: Option<Position>) {
        let end_index = position.map_or(0, |position| position.index + 1);
        while self.slots.back().is_some_and(|slot| slot.position.index >= end_index) {
            if let Some(slot) = self.slots.pop_back() {
                self.release(&slot);
            }
        }
        if self.slots.is_empty() {
            self.first = self.first.min(end_index);
        }
        self.first_cached = self.first_cached.min(self.first + self.slots.len() as u64);
        self.missing_to = self.missing_to.min(position.or_else(|| Some(Position::default())));
        self.summary.last = self.slots.back().map(|slot| slot.position).or(position);
    }

    /// Drops the entries up to a position.
    pub(crate) fn purge(&mut self, position: Position) {
        while self.slots.front().is_some_and(|slot| slot.position.index <= position.index) {
            if let Some(slot) = self.slots.pop_front() {
                self.release(&slot);
            }
            self.first += 1;
        }
        if self.slots.is_empty() {
            self.first = self.first.max(position.index + 1);
        }
        self.first_cached = self.first_cached.max(self.first);
        self.summary.purged = self.summary.purged.max(Some(position));
        self.summary.last = self.summary.last.max(Some(position));
    }

    /// Records where entries were written.
    pub(crate) fn mark_written(&mut self, segment: u64, frame: u64, items: &[(usize, Ticket)]) {
        for (at, ticket) in items {
            let Some(offset) = ticket.index.checked_sub(self.first) else { continue };
            let slot = usize::try_from(offset).ok().and_then(|at| self.slots.get_mut(at));
            if let Some(slot) = slot.filter(|slot| slot.ticket == ticket.ticket) {
                slot.location = Some(Location { segment, frame, at: *at });
            }
        }
        if let (Some(extent), Some(last)) =
            (self.segments.get_mut(&segment), items.iter().map(|(_, it)| it.index).max())
        {
            extent.last_index = extent.last_index.max(Some(last));
        }
        self.shrink_cache();
    }

    /// Removes and returns the oldest fully purged segments, but never the newest. `purged` must be
    /// the durable position, which may lag the one in memory.
    pub(crate) fn take_obsolete_segments(&mut self, purged: Option<Position>) -> Vec<u64> {
        let Some(purged) = purged else { return Vec::new() };
        let mut obsolete = Vec::new();
        while self.segments.len() > 1 {
            let Some(oldest) = self.segments.first_entry() else { break };
            if oldest.get().last_index.is_some_and(|last| last > purged.index) {
                break;
            }
            obsolete.push(*oldest.key());
            oldest.remove();
        }
        obsolete
    }

    /// Whether [`Self::take_obsolete_segments`] would find one.
    pub(crate) fn has_obsolete_segments(&self, purged: Option<Position>) -> bool {
        let Some(purged) = purged else { return false };
        self.segments.len() > 1
            && self
                .segments
                .values()
                .next()
                .is_some_and(|oldest| oldest.last_index.is_none_or(|last| last <= purged.index))
    }

    /// The entries in `range`, up to `max_bytes` but at least one.
    pub(crate) fn stored(&self, range: Range<u64>, max_bytes: usize) -> Vec<StoredEntry> {
        let skipped = usize::try_from(range.start.saturating_sub(self.first));
        let mut bytes = 0_usize;
        let mut found = Vec::new();
        for slot in self.slots.iter().skip(skipped.unwrap_or(usize::MAX)) {
            bytes = bytes.saturating_add(slot.bytes);
            if slot.position.index >= range.end || (bytes > max_bytes && !found.is_empty()) {
                break;
            }
            found.push(match (&slot.cached, slot.location) {
                (Some(item), _) => StoredEntry::Cached(Arc::clone(item)),
                (None, Some(location)) => match self.segments.get(&location.segment) {
                    Some(extent) => {
                        StoredEntry::Written(Arc::clone(&extent.file), location, slot.position)
                    }
                    None => break,
                },
                (None, None) => break,
            });
        }
        found
    }

    fn release(&mut self, slot: &Slot) {
        self.total_bytes -= slot.bytes;
        if slot.cached.is_some() {
            self.cached_bytes -= slot.bytes;
        }
    }

    fn shrink_cache(&mut self) {
        let end = self.first + self.slots.len() as u64;
        while self.cached_bytes > CACHE_BYTES || self.first_cached + CACHE_ENTRIES < end {
            let Some(offset) = self.first_cached.checked_sub(self.first) else { break };
            let slot = usize::try_from(offset).ok().and_then(|at| self.slots.get_mut(at));
            let Some(slot) = slot.filter(|slot| slot.location.is_some()) else { break };
            if slot.cached.take().is_some() {
                self.cached_bytes -= slot.bytes;
            }
            self.first_cached += 1;
        }
    }
}

/// Replays a segment on top of the previous ones. Returns `None` if it does not continue them.
pub(crate) fn replay(before: Option<Contents>, scan: &Scan) -> Option<Contents> {
    let mut frames = scan.frames();
    let (_, opening) = frames.next()?;
    let [(_, Change::Opened(summary))] = opening.as_slice() else { return None };
    let mut contents = match before {
        Some(mut contents) if contents.summary.era == summary.era => {
            let newest = contents.segments.keys().next_back();
            if contents.summary != *summary || newest.map(|it| it + 1) != Some(scan.segment.number)
            {
                return None;
            }
            contents.add_segment(&scan.segment);
            contents
        }
        Some(contents) if contents.summary.era > summary.era => return None,
        _ => Contents::new(*summary, &scan.segment),
    };
    for (offset, changes) in frames {
        let mut written = Vec::new();
        for (bytes, change) in changes {
            match change {
                Change::Opened(_) => return None,
                Change::Voted(vote) => contents.summary.vote = Some(vote),
                Change::Appended(item) => {
                    written.push((bytes.start, contents.append(item, bytes.len()).ok()?));
                }
                Change::Truncated(position) => contents.truncate_after(position),
                Change::Purged(position) => contents.purge(position),
                Change::Committed(position) => contents.committed = Some(position),
            }
        }
        contents.mark_written(scan.segment.number, offset, &written);
    }
    Some(contents)
}

/// Reads the entries that are not in memory, checking each frame again.
pub(crate) fn fetch(stored: Vec<StoredEntry>, key: &DiskKey) -> io::Result<Vec<Item>> {
    let mut frame: Option<(u64, u64, Vec<u8>)> = None;
    let mut items = Vec::with_capacity(stored.len());
    for stored in stored {
        let (file, location, position) = match stored {
            StoredEntry::Cached(item) => {
                items.push(Arc::unwrap_or_clone(item));
                continue;
            }
            StoredEntry::Written(file, location, position) => (file, location, position),
        };
        let body = match &frame {
            Some((segment, offset, body))
                if (*segment, *offset) == (location.segment, location.frame) =>
            {
                body
            }
            _ => {
                let body = read_body(&file, location, key)?;
                &frame.insert((location.segment, location.frame, body)).2
            }
        };
        match record::change_at(body, location.at) {
            Some(Change::Appended(item)) if item.position == position => items.push(item),
            _ => return Err(corruption_error(location)),
        }
    }
    Ok(items)
}

fn read_body(file: &File, location: Location, key: &DiskKey) -> io::Result<Vec<u8>> {
    let mut head = [0; HEADER_BYTES];
    file.read_exact_at(&mut head, location.frame)?;
    let length = u32::from_le_bytes([head[0], head[1], head[2], head[3]]) as usize;
    if length > record::MAX_BODY_BYTES {
        return Err(corruption_error(location));
    }
    let mut body = vec![0; length];
    file.read_exact_at(&mut body, location.frame + HEADER_BYTES as u64)?;
    if !record::is_valid(&head, &body, location.segment, location.frame) {
        return Err(corruption_error(location));
    }
    record::open(key, &body, location.segment, location.frame)
        .ok_or_else(|| corruption_error(location))
}

fn corruption_error(location: Location) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!(
            "the Raft log is corrupt at byte {} of segment {:016x}",
            location.frame, location.segment
        ),
    )
}
