//! The thread that writes the log.

use std::{
    io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use tokio::sync::mpsc;

use crate::consensus::log::{
    Completion, Latency, LogError,
    contents::{Contents, Ticket},
    opening_frame,
    record::{self, Body, Change, HEADER_BYTES, Summary},
    reserve,
    segment::{SEGMENT_BYTES, Segment},
};
use crate::consensus::types::Position;

/// A frame takes no more jobs once it is this long.
const FRAME_BYTES: usize = 1024 * 1024;

/// A write request.
pub(crate) struct Job {
    /// The changes, in order.
    pub(crate) changes: Vec<EncodedChange>,
    /// The log's metadata after the changes.
    pub(crate) summary: Summary,
    /// The completion callback. A job without one may be deferred until the next job.
    pub(crate) done: Option<Completion>,
}

/// An encoded change.
#[derive(Debug)]
pub(crate) struct EncodedChange {
    pub(crate) bytes: Vec<u8>,
    /// The entry that it appends.
    pub(crate) slot: Option<Ticket>,
}

/// The state of the thread.
pub(crate) struct Writer {
    directory: PathBuf,
    segment: Segment,
    contents: Arc<Mutex<Contents>>,
    /// The metadata as of the last written frame.
    summary: Summary,
    committed: Option<Position>,
    failure: Option<String>,
    frame: Frame,
    latency: Latency,
}

/// The frame under construction.
#[derive(Default)]
struct Frame {
    body: Body,
    items: Vec<(usize, Ticket)>,
    summary: Option<Summary>,
    done: Vec<Completion>,
}

impl Writer {
    /// Continues writing to the newest segment.
    pub(crate) fn new(
        directory: PathBuf,
        segment: Segment,
        contents: Arc<Mutex<Contents>>,
        latency: Latency,
    ) -> Self {
        let (summary, committed) = {
            let contents = contents.lock().unwrap_or_else(PoisonError::into_inner);
            (contents.summary, contents.committed)
        };
        let frame = Frame::default();
        let writer = Self {
            directory,
            segment,
            contents,
            summary,
            committed,
            failure: None,
            frame,
            latency,
        };
        writer.update_free_space();
        writer
    }

    /// Writes until the channel closes. Deferred changes are then lost, as in a power cut.
    pub(crate) fn run(mut self, mut jobs: mpsc::Receiver<Job>) {
        while let Some(job) = jobs.blocking_recv() {
            self.frame.add(job);
            while self.frame.body.len() < FRAME_BYTES {
                match jobs.try_recv() {
                    Ok(job) => self.frame.add(job),
                    Err(_) => break,
                }
            }
            let purged = self.frame.summary.and_then(|summary| summary.purged);
            if self.frame.done.is_empty() && !self.contents().has_obsolete_segments(purged) {
                continue;
            }
            let done = std::mem::take(&mut self.frame.done);
            self.latency.start_flush(Instant::now());
            if self.failure.is_none()
                && let Err(error) = self.write()
            {
                let error = bramble_cluster::chain(&error);
                tracing::error!(%error, "failed to write the Raft log");
                self.failure = Some(error);
            }
            self.latency.end_flush(Instant::now());
            for done in done {
                done(self.failure.as_ref().map_or(Ok(()), |it| Err(io::Error::other(it.clone()))));
            }
        }
    }

    fn write(&mut self) -> Result<(), LogError> {
        let mut frame = std::mem::take(&mut self.frame);
        let committed = self.contents().committed;
        if committed != self.committed
            && let Some(position) = committed
            && let Ok(bytes) = record::encode(&Change::Committed(position))
        {
            frame.body.push(&bytes);
        }
        if !frame.body.is_empty() {
            if !self.segment.try_allocate(HEADER_BYTES + frame.body.len())? {
                let number = self.segment.number + 1;
                let (opening, key) = (opening_frame(&self.summary), self.segment.key.clone());
                self.segment = Segment::create(&self.directory, number, opening, &key)?;
                self.contents().add_segment(&self.segment);
            }
            let offset = self.segment.append(frame.body)?;
            self.segment.flush()?;
            self.contents().mark_written(self.segment.number, offset, &frame.items);
        }
        self.summary = frame.summary.unwrap_or(self.summary);
        self.committed = committed;
        let obsolete = self.contents().take_obsolete_segments(self.summary.purged);
        for number in obsolete {
            Segment::remove(&self.directory, number)?;
        }
        self.update_free_space();
        Ok(())
    }

    /// Recreates the reserve if possible, and records how much can be written on a full disk.
    fn update_free_space(&self) {
        let reserve =
            if reserve::ensure_exists(&self.directory, SEGMENT_BYTES) { SEGMENT_BYTES } else { 0 };
        self.contents().reserved_bytes = reserve.max(self.segment.unwritten_bytes());
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Frame {
    fn add(&mut self, job: Job) {
        for change in job.changes {
            let at = self.body.push(&change.bytes);
            self.items.extend(change.slot.map(|slot| (at, slot)));
        }
        self.summary = Some(job.summary);
        self.done.extend(job.done);
    }
}
