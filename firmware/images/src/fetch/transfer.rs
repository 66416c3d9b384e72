//! Downloads blobs one at a time, failing over between sources.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bramble_cluster::Digest;
use bytes::Bytes;
use futures_util::{StreamExt, stream::BoxStream};

use super::{
    FetchError,
    progress::{self, FetchProgress},
};
use crate::{
    BlobError, BlobRef, BlobSource, LayerStep, SourceError, blobs::PartialBlob, registry::Backoff,
    source::refused, store::Inner,
};

/// The initial backoff after a round without progress. It doubles each time.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
/// Maximum rounds over all sources for one blob.
const MAX_ROUNDS: usize = 1_000;
/// Maximum consecutive rounds without progress.
const MAX_STALLED_ROUNDS: u32 = 3;
/// The higher limit while a remote source is unreachable, which amounts to several seconds.
const MAX_STALLED_ROUNDS_REMOTE: u32 = 7;

/// Bytes that are written at once.
const WRITE_BYTES: usize = 256 << 10;

/// The result of trying one source.
enum TransferOutcome {
    /// The blob is complete.
    Complete,
    /// The data so far, and the error that ended the transfer.
    Partial(Box<PartialBlob>, SourceError),
}

/// Gets blobs of one image from sources.
pub(super) struct Transfer {
    store: Arc<Inner>,
    image: Digest,
    sources: Vec<Box<dyn BlobSource>>,
    /// The index of the last successful source, which is tried first.
    last: usize,
    tracker: Arc<Mutex<FetchProgress>>,
    /// Bytes received.
    bytes: u64,
}

impl Transfer {
    pub(super) const fn new(
        store: Arc<Inner>,
        image: Digest,
        sources: Vec<Box<dyn BlobSource>>,
        tracker: Arc<Mutex<FetchProgress>>,
    ) -> Self {
        Self { store, image, sources, last: 0, tracker, bytes: 0 }
    }

    /// Creates a concurrent transfer, if all sources support one.
    pub(super) fn fork(&self) -> Option<Self> {
        let sources = self.sources.iter().map(|source| source.fork()).collect::<Option<_>>()?;
        let mut fork =
            Self::new(Arc::clone(&self.store), self.image, sources, Arc::clone(&self.tracker));
        fork.last = self.last;
        Some(fork)
    }

    pub(super) fn into_sources(self) -> Vec<Box<dyn BlobSource>> {
        self.sources
    }

    /// Fetches one blob unless it is present.
    pub(super) async fn blob(
        &mut self,
        blob_ref: BlobRef,
        size: Option<u64>,
        limit: u64,
    ) -> Result<(), FetchError> {
        let blob = blob_ref.digest();
        // Lock layers, which images share. A manifest is small and may be locked as the image.
        let lock = matches!(blob_ref, BlobRef::Blob(_)).then(|| self.store.fetch_lock(blob));
        let _guard = match &lock {
            Some(lock) => Some(lock.lock().await),
            None => None,
        };
        let found = self.store.blobs.size(blob);
        if let Some(found) = found.filter(|found| size.is_none_or(|size| size == *found)) {
            progress::lock(&self.tracker).add(found);
            return Ok(());
        }
        let mut partial = resume(&self.store, blob, size).await?;
        progress::lock(&self.tracker).add(partial.offset());
        let first = self.last;
        let mut reasons = Vec::new();
        let mut stalled_rounds = 0;
        let mut backoff = Backoff::new(Backoff::PULL);
        for _ in 0..MAX_ROUNDS {
            reasons.clear();
            let before = self.bytes;
            let (mut is_unreachable, mut busy_for) = (false, None);
            for step in 0..self.sources.len() {
                self.last = (first + step) % self.sources.len();
                let reason = loop {
                    let previous_offset = partial.offset();
                    match self.request(blob_ref, size, limit, partial).await? {
                        TransferOutcome::Complete => return Ok(()),
                        // The bad bytes may be from an earlier source, so retry from the start.
                        TransferOutcome::Partial(incomplete, _)
                            if incomplete.offset() < previous_offset =>
                        {
                            partial = *incomplete
                        }
                        TransferOutcome::Partial(incomplete, reason) => {
                            partial = *incomplete;
                            break reason;
                        }
                    }
                };
                let source = &self.sources[self.last];
                is_unreachable |=
                    source.is_remote() && matches!(reason, SourceError::Connection(_));
                if let SourceError::Busy { delay, .. } = &reason {
                    busy_for = busy_for.max(Some(*delay));
                }
                reasons.push(format!("{source}: {reason}"));
            }
            if self.bytes > before {
                backoff = Backoff::new(Backoff::PULL);
            }
            match busy_for {
                Some(delay) if backoff.wait(delay).await => continue,
                Some(_) => break,
                None => {}
            }
            stalled_rounds = if self.bytes > before { 0 } else { stalled_rounds + 1 };
            let allowed =
                if is_unreachable { MAX_STALLED_ROUNDS_REMOTE } else { MAX_STALLED_ROUNDS };
            if stalled_rounds >= allowed {
                break;
            }
            if stalled_rounds > 0 {
                tokio::time::sleep(ROUND_PAUSE * 2_u32.pow(stalled_rounds - 1)).await;
            }
        }
        Err(FetchError::Refused { image: self.image, blob, reasons })
    }

    /// Requests the rest of a blob from one source.
    async fn request(
        &mut self,
        blob_ref: BlobRef,
        size: Option<u64>,
        limit: u64,
        mut partial: PartialBlob,
    ) -> Result<TransferOutcome, BlobError> {
        let opened = self.sources[self.last].open(blob_ref, partial.offset()).await;
        let mut open = match opened {
            Ok(open) => open,
            Err(error) => return Ok(TransferOutcome::Partial(Box::new(partial), error)),
        };
        let Some(total) = open.size.or(size) else {
            return Ok(TransferOutcome::Partial(
                Box::new(partial),
                refused("did not report the blob's size"),
            ));
        };
        if size.is_some_and(|size| size != total) || total > limit {
            let reason = refused(format!("reported an unexpected blob size of {total} bytes"));
            return Ok(TransferOutcome::Partial(Box::new(partial), reason));
        }
        while partial.offset() < total {
            let (chunks, reason) = gather(&mut open.chunks, total - partial.offset()).await;
            let before = partial.offset();
            partial = crate::blocking(move || {
                chunks.iter().try_for_each(|chunk| partial.append(chunk)).map(|()| partial)
            })
            .await?;
            let received = partial.offset() - before;
            self.bytes += received;
            let mut tracker = progress::lock(&self.tracker);
            tracker.add(received);
            if let BlobRef::Blob(blob) = blob_ref {
                tracker.layer(blob, LayerStep::Fetching { bytes: partial.offset(), total });
            }
            drop(tracker);
            if let Some(reason) = reason {
                let reason = reason.unwrap_or_else(|| {
                    refused(format!("did not send the announced {total} bytes"))
                });
                return Ok(TransferOutcome::Partial(Box::new(partial), reason));
            }
        }
        if let Some(more) = open.chunks.next().await {
            let announced = |_| refused(format!("did not send the announced {total} bytes"));
            let reason = more.map_or_else(|error| error, announced);
            return Ok(TransferOutcome::Partial(Box::new(partial), reason));
        }
        drop(open);
        match crate::blocking(move || partial.finish()).await {
            Ok(()) => {
                if let BlobRef::Blob(blob) = blob_ref {
                    progress::lock(&self.tracker).layer(blob, LayerStep::Fetched);
                }
                Ok(TransferOutcome::Complete)
            }
            Err(BlobError::WrongDigest { .. }) => {
                progress::lock(&self.tracker).subtract(total);
                self.bytes = self.bytes.saturating_sub(total);
                let restarted = resume(&self.store, blob_ref.digest(), size).await?;
                let reason = refused("sent data that does not match the digest");
                Ok(TransferOutcome::Partial(Box::new(restarted), reason))
            }
            Err(error) => Err(error),
        }
    }
}

/// Collects enough chunks for one write, up to `rest` bytes. The second value is set on failure:
/// `Some(None)` means that the source sent too many or too few bytes.
async fn gather(
    chunks: &mut BoxStream<'_, Result<Bytes, SourceError>>,
    mut rest: u64,
) -> (Vec<Bytes>, Option<Option<SourceError>>) {
    let (mut gathered, mut bytes) = (Vec::new(), 0);
    while bytes < WRITE_BYTES && rest > 0 {
        match chunks.next().await {
            Some(Ok(chunk)) if chunk.len() as u64 <= rest => {
                rest -= chunk.len() as u64;
                bytes += chunk.len();
                gathered.push(chunk);
            }
            Some(Err(error)) => return (gathered, Some(Some(error))),
            _ => return (gathered, Some(None)),
        }
    }
    (gathered, None)
}

/// Opens a partial download, restarting it if it is longer than the blob.
async fn resume(
    store: &Arc<Inner>,
    blob: Digest,
    size: Option<u64>,
) -> Result<PartialBlob, BlobError> {
    let store = Arc::clone(store);
    crate::blocking(move || {
        let partial = store.blobs.resume(blob)?;
        if size.is_none_or(|size| partial.offset() <= size) {
            return Ok(partial);
        }
        drop(partial);
        store.blobs.remove_partial(blob)?;
        store.blobs.resume(blob)
    })
    .await
}
