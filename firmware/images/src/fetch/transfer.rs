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
    tally::{self, FetchProgress},
};
use crate::{
    BlobError, BlobSource, LayerStep, SourceError, Wanted, blobs::PartialBlob, registry::Backoff,
    source::refused, store::Inner,
};

/// The initial backoff after a round without progress. It doubles each time.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
/// Maximum rounds over all sources for one blob.
const ROUNDS: usize = 1_000;
/// Maximum consecutive rounds without progress.
const MAX_STALLED_ROUNDS: u32 = 3;
/// The higher limit while a remote source is unreachable, which amounts to several seconds.
const MAX_STALLED_ROUNDS_REMOTE: u32 = 7;

/// Bytes that are written at once.
const WRITE_BYTES: usize = 256 << 10;

/// The result of trying one source.
enum TransferOutcome {
    /// The blob is complete.
    Whole,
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
    tally: Arc<Mutex<FetchProgress>>,
    /// Bytes received.
    bytes: u64,
}

impl Transfer {
    pub(super) const fn new(
        store: Arc<Inner>,
        image: Digest,
        sources: Vec<Box<dyn BlobSource>>,
        tally: Arc<Mutex<FetchProgress>>,
    ) -> Self {
        Self { store, image, sources, last: 0, tally, bytes: 0 }
    }

    /// Creates a concurrent transfer, if all sources support one.
    pub(super) fn another(&self) -> Option<Self> {
        let sources = self.sources.iter().map(|source| source.another()).collect::<Option<_>>()?;
        let mut another =
            Self::new(Arc::clone(&self.store), self.image, sources, Arc::clone(&self.tally));
        another.last = self.last;
        Some(another)
    }

    pub(super) fn into_sources(self) -> Vec<Box<dyn BlobSource>> {
        self.sources
    }

    /// Fetches one blob unless it is present.
    pub(super) async fn blob(
        &mut self,
        wanted: Wanted,
        size: Option<u64>,
        limit: u64,
    ) -> Result<(), FetchError> {
        let blob = wanted.digest();
        // Lock layers, which images share. A manifest is small and may be locked as the image.
        let lock = matches!(wanted, Wanted::Blob(_)).then(|| self.store.fetch_lock(blob));
        let _alone = match &lock {
            Some(lock) => Some(lock.lock().await),
            None => None,
        };
        let found = self.store.blobs.size(blob);
        if let Some(found) = found.filter(|found| size.is_none_or(|size| size == *found)) {
            tally::lock(&self.tally).add(found);
            return Ok(());
        }
        let mut partial = resume(&self.store, blob, size).await?;
        tally::lock(&self.tally).add(partial.offset());
        let first = self.last;
        let mut reasons = Vec::new();
        let mut stalled_rounds = 0;
        let mut backoff = Backoff::new(Backoff::PULL);
        for _ in 0..ROUNDS {
            reasons.clear();
            let before = self.bytes;
            let (mut is_cut_off, mut busy_for) = (false, None);
            for step in 0..self.sources.len() {
                self.last = (first + step) % self.sources.len();
                let reason = loop {
                    let previous_offset = partial.offset();
                    match self.ask(wanted, size, limit, partial).await? {
                        TransferOutcome::Whole => return Ok(()),
                        // The bad bytes may be from an earlier source, so retry from the start.
                        TransferOutcome::Partial(left, _) if left.offset() < previous_offset => {
                            partial = *left
                        }
                        TransferOutcome::Partial(left, reason) => {
                            partial = *left;
                            break reason;
                        }
                    }
                };
                let source = &self.sources[self.last];
                is_cut_off |= source.is_remote() && matches!(reason, SourceError::Connection(_));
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
            let allowed = if is_cut_off { MAX_STALLED_ROUNDS_REMOTE } else { MAX_STALLED_ROUNDS };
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
    async fn ask(
        &mut self,
        wanted: Wanted,
        size: Option<u64>,
        limit: u64,
        mut partial: PartialBlob,
    ) -> Result<TransferOutcome, BlobError> {
        let opened = self.sources[self.last].open(wanted, partial.offset()).await;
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
            let came = partial.offset() - before;
            self.bytes += came;
            let mut tally = tally::lock(&self.tally);
            tally.add(came);
            if let Wanted::Blob(blob) = wanted {
                tally.layer(blob, LayerStep::Fetching { bytes: partial.offset(), total });
            }
            drop(tally);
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
                if let Wanted::Blob(blob) = wanted {
                    tally::lock(&self.tally).layer(blob, LayerStep::Fetched);
                }
                Ok(TransferOutcome::Whole)
            }
            Err(BlobError::WrongDigest { .. }) => {
                tally::lock(&self.tally).subtract(total);
                self.bytes = self.bytes.saturating_sub(total);
                let nothing = resume(&self.store, wanted.digest(), size).await?;
                let reason = refused("sent data that does not match the digest");
                Ok(TransferOutcome::Partial(Box::new(nothing), reason))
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
        store.blobs.forget_partial(blob)?;
        store.blobs.resume(blob)
    })
    .await
}
