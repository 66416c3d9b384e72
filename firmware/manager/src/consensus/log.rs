//! The write-ahead log, which stores this node's votes and entries.
//!
//! One thread writes. Requests that arrive during a flush share the next frame (group commit).
//! Appended entries are readable immediately, and a callback reports durability. Truncations,
//! purges and the commit index are written with the next change that must be durable, and are safe
//! to lose. An idle cluster therefore writes nothing.
//!
//! Invariants
//! - Each frame is flushed before the next is written: only the last can be torn.
//! - Nothing is acknowledged before the flush of the frame that holds it.
//! - Nothing is written after a failed write or flush, because the disk's state is then unknown.
//!   Space is therefore allocated in advance, and on a full disk the log continues in its
//!   [`reserve`].

pub(crate) mod record;
pub(crate) mod segment;

mod contents;
mod latency;
mod reserve;
mod writer;

#[cfg(test)]
mod tests;

use std::{
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::JoinHandle,
    time::Instant,
};

use bramble_cluster::NodeId;
use bramble_peering::{DiskKey, SEAL_BYTES};
use tokio::sync::mpsc;

pub(crate) use self::latency::Latency;
use self::{
    contents::{Contents, StoredEntry},
    record::{Body, Change, Summary},
    segment::Segment,
    writer::{EncodedChange, Job, Writer},
};
use crate::consensus::types::{Item, Position, RaftVote};

/// Maximum queued write jobs. More than openraft keeps in flight.
const MAX_QUEUED_JOBS: usize = 1_024;

/// Called when a write is durable or has failed.
pub(crate) type Completion = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Why the log cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// A file system operation failed.
    #[error("cannot {action} {}", path.display())]
    File {
        /// The operation that failed.
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// An invalid frame is followed by valid ones.
    #[error(
        "the Raft log is corrupt at byte {offset} of {}: it was not truncated because \
         acknowledged entries follow; remove this node from the cluster and join it again",
        path.display()
    )]
    Damaged {
        /// The segment.
        path: PathBuf,
        /// The byte offset.
        offset: u64,
    },
    /// A valid frame has content that this firmware cannot decode.
    #[error(
        "{} was written by a newer version from byte {offset} and was left unchanged: update \
         this node",
        path.display()
    )]
    Newer {
        /// The segment.
        path: PathBuf,
        /// The byte offset.
        offset: u64,
    },
    /// A segment does not begin where the one before it ended.
    #[error(
        "the Raft log is corrupt: {} does not continue the previous segment; remove this node \
         from the cluster and join it again",
        path.display()
    )]
    Discontinuous {
        /// The segment.
        path: PathBuf,
    },
    /// The segment was encrypted by another node, or under this node's previous identity.
    #[error("{} was encrypted with a different node identity", path.display())]
    Sealed {
        /// The segment.
        path: PathBuf,
    },
    /// The directory was copied from another node.
    #[error("the Raft log in {} belongs to node {owner}, but this is node {node}", path.display())]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// The node that wrote the log.
        owner: NodeId,
        /// This node.
        node: NodeId,
    },
}

impl LogError {
    /// Whether the disk is full or a quota is exceeded.
    fn is_full_disk(&self) -> bool {
        let Self::File { source, .. } = self else { return false };
        matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }
}

/// An open log.
#[derive(Debug)]
pub(crate) struct Log {
    contents: Arc<Mutex<Contents>>,
    jobs: mpsc::Sender<Job>,
    writer: Option<JoinHandle<()>>,
    key: DiskKey,
    latency: Latency,
}

impl Log {
    /// Opens or creates the log in a directory, truncating a torn tail.
    pub(crate) fn open(directory: &Path, node: NodeId, key: &DiskKey) -> Result<Self, LogError> {
        let (contents, segment) = load(directory, node, key)?;
        let (jobs, queue) = mpsc::channel(MAX_QUEUED_JOBS);
        let contents = Arc::new(Mutex::new(contents));
        let latency = Latency::default();
        let writer =
            Writer::new(directory.to_owned(), segment, Arc::clone(&contents), latency.clone());
        let thread = std::thread::Builder::new()
            .name("raft-log".to_owned())
            .spawn(move || writer.run(queue))
            .map_err(|source| LogError::File {
                action: "start the writer for",
                path: directory.to_owned(),
                source,
            })?;
        Ok(Self { contents, jobs, writer: Some(thread), key: key.clone(), latency })
    }

    /// Empties a closed log but keeps the vote, because voting twice in a term violates Raft's
    /// safety.
    pub(crate) fn clear_entries(
        directory: &Path,
        node: NodeId,
        key: &DiskKey,
    ) -> Result<(), LogError> {
        let (contents, segment) = load(directory, node, key)?;
        let summary = Summary {
            owner: node,
            era: contents.summary.era + 1,
            vote: contents.summary.vote,
            ..Summary::default()
        };
        Segment::create(directory, segment.number + 1, opening_frame(&summary), key)?;
        for number in segment::list(directory)?.into_iter().filter(|it| *it <= segment.number) {
            Segment::remove(directory, number)?;
        }
        reserve::remove(directory)
    }

    /// Whether the directory holds any entries, as opposed to only a vote.
    pub(crate) fn has_entries(
        directory: &Path,
        node: NodeId,
        key: &DiskKey,
    ) -> Result<bool, LogError> {
        Ok(load(directory, node, key)?.0.summary.last.is_some())
    }

    /// Whether the log holds at most a vote.
    pub(crate) fn is_empty(&self) -> bool {
        self.contents().summary.last.is_none()
    }

    /// The last vote cast.
    pub(crate) fn vote(&self) -> Option<RaftVote> {
        self.contents().summary.vote
    }

    /// The last purged position and the last position.
    pub(crate) fn bounds(&self) -> (Option<Position>, Option<Position>) {
        let contents = self.contents();
        (contents.summary.purged, contents.summary.last)
    }

    /// Whether exactly this entry is durable, in the log or as the last purged one.
    pub(crate) fn has_flushed(&self, position: Position) -> bool {
        self.contents().has_flushed(position)
    }

    /// The last entry known to be committed when something was last written.
    pub(crate) fn committed(&self) -> Option<Position> {
        self.contents().committed
    }

    /// Records the commit position, which is written with the next change.
    pub(crate) fn set_committed(&self, position: Option<Position>) {
        self.contents().committed = position;
    }

    /// Bytes of entries that no snapshot has replaced yet.
    pub(crate) fn live_bytes(&self) -> usize {
        self.contents().live_bytes()
    }

    /// Bytes that can still be written on a full disk.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.contents().reserved_bytes
    }

    /// Whether the log's reserve is untouched.
    pub(crate) fn has_reserve(&self) -> bool {
        self.reserved_bytes() >= segment::SEGMENT_BYTES
    }

    /// The log's flush latency.
    pub(crate) const fn latency(&self) -> &Latency {
        &self.latency
    }

    /// Saves a vote. Returns once the vote is durable.
    ///
    /// The outcome of an election in which this node has already voted is not a new vote. Raft
    /// does not need it on disk, so it is written with the winner's first entry. That saves one
    /// flush on the leader and one on its followers, during which openraft would process nothing.
    pub(crate) async fn save_vote(&self, vote: RaftVote) -> io::Result<()> {
        let (previous, summary) = {
            let mut contents = self.contents();
            (contents.summary.vote.replace(vote), contents.summary)
        };
        if vote.is_won && previous.is_some_and(|it| it.term == vote.term && !it.is_won) {
            return self.send(&[Change::Voted(vote)], summary, None).await;
        }
        let latency = self.latency.clone();
        latency.start_vote(Instant::now());
        let (done, durable) = tokio::sync::oneshot::channel();
        let done: Completion = Box::new(move |result| {
            latency.end_vote(Instant::now());
            // The vote stands even if the caller has gone.
            let _ = done.send(result);
        });
        self.send(&[Change::Voted(vote)], summary, Some(done)).await?;
        durable.await.map_err(|_| writer_stopped_error())?
    }

    /// Appends entries. They can be read when this returns, and are durable when `done` is called.
    pub(crate) async fn append(&self, items: Vec<Item>, done: Completion) -> io::Result<()> {
        let mut changes = Vec::with_capacity(items.len());
        let summary = {
            let mut contents = self.contents();
            for item in items {
                let bytes = encode(&Change::Appended(item.clone()))?;
                let slot = contents.append(item, bytes.len())?;
                changes.push(EncodedChange { bytes, slot: Some(slot) });
            }
            contents.summary
        };
        self.submit(Job { changes, summary, done: Some(done) }).await
    }

    /// Drops the entries after a position.
    pub(crate) async fn truncate_after(&self, position: Option<Position>) -> io::Result<()> {
        let summary = {
            let mut contents = self.contents();
            contents.truncate_after(position);
            contents.summary
        };
        self.send(&[Change::Truncated(position)], summary, None).await
    }

    /// Drops the entries up to a position, and the segments that hold nothing else.
    pub(crate) async fn purge(&self, position: Position) -> io::Result<()> {
        let summary = {
            let mut contents = self.contents();
            contents.purge(position);
            contents.summary
        };
        self.send(&[Change::Purged(position)], summary, None).await
    }

    /// Reads the available entries in `range`, up to `max_bytes` but at least one.
    pub(crate) async fn read(&self, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<Item>> {
        let stored = self.contents().stored(range, max_bytes);
        if stored.iter().all(|item| matches!(item, StoredEntry::Cached(_))) {
            return contents::fetch(stored, &self.key);
        }
        let key = self.key.clone();
        bramble_threads::spawn_blocking(move || contents::fetch(stored, &key))
            .await
            .map_err(io::Error::other)?
    }

    async fn send(
        &self,
        changes: &[Change],
        summary: Summary,
        done: Option<Completion>,
    ) -> io::Result<()> {
        let changes = changes
            .iter()
            .map(|change| Ok(EncodedChange { bytes: encode(change)?, slot: None }))
            .collect::<io::Result<_>>()?;
        self.submit(Job { changes, summary, done }).await
    }

    async fn submit(&self, job: Job) -> io::Result<()> {
        self.jobs.send(job).await.map_err(|_| writer_stopped_error())
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Log {
    /// Joins the writer, so that the directory can be reopened safely.
    fn drop(&mut self) {
        let (closed, _) = mpsc::channel(1);
        drop(std::mem::replace(&mut self.jobs, closed));
        if let Some(writer) = self.writer.take() {
            // A panic in the writer has already been reported.
            let _ = writer.join();
        }
    }
}

/// Replays all segments. Returns their contents and the segment to append to.
fn load(directory: &Path, node: NodeId, key: &DiskKey) -> Result<(Contents, Segment), LogError> {
    fs::create_dir_all(directory).map_err(|source| LogError::File {
        action: "create",
        path: directory.to_owned(),
        source,
    })?;
    if let Some(parent) = directory.parent() {
        segment::sync_directory(parent)?;
    }
    let numbers = segment::list(directory)?;
    let Some(newest) = numbers.last().copied() else {
        let summary = Summary { owner: node, ..Summary::default() };
        let segment = Segment::create(directory, 1, opening_frame(&summary), key)?;
        return Ok((Contents::new(summary, &segment), segment));
    };
    let mut contents: Option<Contents> = None;
    let mut last_segment = None;
    let mut obsolete = Vec::new();
    for number in numbers {
        let scan = Segment::open(directory, number, key)?;
        let path = segment::path(directory, number);
        if scan.torn_bytes > 0 {
            if number != newest {
                return Err(LogError::Discontinuous { path });
            }
            tracing::warn!(
                segment = %path.display(),
                bytes = scan.torn_bytes,
                "truncated an incomplete, unacknowledged write at the end of the Raft log"
            );
            scan.segment.truncate_tail()?;
        }
        let before = contents.as_ref().map(|contents| contents.segment_numbers());
        let replayed = contents::replay(contents.take(), &scan)
            .ok_or_else(|| LogError::Discontinuous { path: path.clone() })?;
        let retained = replayed.segment_numbers();
        obsolete.extend(
            before.unwrap_or_default().into_iter().filter(|number| !retained.contains(number)),
        );
        contents = Some(replayed);
        last_segment = Some(scan.segment);
    }
    let path = segment::path(directory, newest);
    let (Some(contents), Some(last_segment)) = (contents, last_segment) else {
        return Err(LogError::Discontinuous { path });
    };
    let owner = contents.summary.owner;
    if owner != node {
        return Err(LogError::Foreign { path: directory.to_owned(), owner, node });
    }
    if !contents.is_complete() {
        return Err(LogError::Discontinuous { path });
    }
    for number in obsolete {
        Segment::remove(directory, number)?;
    }
    Ok((contents, last_segment))
}

/// The first frame of a segment.
fn opening_frame(summary: &Summary) -> Body {
    let mut body = Body::default();
    if let Ok(bytes) = record::encode(&Change::Opened(*summary)) {
        body.push(&bytes);
    }
    body
}

fn encode(change: &Change) -> io::Result<Vec<u8>> {
    let bytes = record::encode(change)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    if bytes.len() + SEAL_BYTES >= record::MAX_BODY_BYTES {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("a Raft log record of {} bytes is too large", bytes.len()),
        ));
    }
    Ok(bytes)
}

fn writer_stopped_error() -> io::Error {
    io::Error::other("the Raft log writer has stopped")
}
