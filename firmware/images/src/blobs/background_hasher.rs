//! SHA-256 on a second thread, so that hashing overlaps decompression and writing.

use std::{
    io, mem,
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    thread::{self, JoinHandle},
};

use bramble_cluster::Digest;

use super::Hasher;

/// Bytes per message. Shorter inputs never start a thread.
const BATCH_BYTES: usize = 128 << 10;
const QUEUED_BATCHES_MAX: usize = 4;

struct Worker {
    queue: SyncSender<Vec<u8>>,
    /// Emptied batches for reuse. Mapping and faulting in a new one costs more than hashing it.
    spare: Receiver<Vec<u8>>,
    thread: JoinHandle<Hasher>,
}

/// A [`Hasher`] for long streams. Dropping it ends its thread.
pub(crate) struct BackgroundHasher {
    batch: Vec<u8>,
    /// Used until a thread has started.
    local: Hasher,
    worker: Option<Worker>,
}

impl BackgroundHasher {
    pub(crate) fn new() -> Self {
        Self { batch: Vec::new(), local: Hasher::new(), worker: None }
    }

    /// Blocks while the queue is full.
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.batch.extend_from_slice(bytes);
        if self.batch.len() < BATCH_BYTES {
            return;
        }
        if self.worker.is_none() {
            self.worker = spawn(self.local.clone()).ok();
        }
        if let Some(Worker { queue, spare, .. }) = &self.worker {
            queue.send(mem::take(&mut self.batch)).expect("the thread outlives its queue");
            self.batch = spare.try_recv().unwrap_or_else(|_| Vec::with_capacity(BATCH_BYTES));
        } else {
            self.local.update(&self.batch);
            self.batch.clear();
        }
    }

    pub(crate) fn finish(mut self) -> Digest {
        if let Some(Worker { queue, thread, .. }) = self.worker {
            drop(queue);
            self.local = thread.join().expect("hashing does not panic");
        }
        self.local.update(&self.batch);
        self.local.finish()
    }
}

fn spawn(mut hasher: Hasher) -> io::Result<Worker> {
    let (queue, batches) = sync_channel::<Vec<u8>>(QUEUED_BATCHES_MAX);
    // Room for the queued batches, the one being hashed and the one being filled.
    let (emptied, spare) = sync_channel(QUEUED_BATCHES_MAX + 2);
    let thread = thread::Builder::new().name("sha256".to_owned()).spawn(move || {
        for mut batch in batches {
            hasher.update(&batch);
            batch.clear();
            drop(emptied.try_send(batch));
        }
        hasher
    })?;
    Ok(Worker { queue, spare, thread })
}

#[cfg(test)]
mod tests {
    use super::{super::digest_of, BATCH_BYTES, BackgroundHasher};

    #[test]
    fn the_digest_does_not_depend_on_batching() {
        let bytes: Vec<u8> = (0..=250).cycle().take(9 * BATCH_BYTES + 7).collect();
        for length in [0, 1, BATCH_BYTES - 1, BATCH_BYTES, bytes.len()] {
            for step in [509, BATCH_BYTES + 1] {
                let mut hasher = BackgroundHasher::new();
                bytes[..length].chunks(step).for_each(|chunk| hasher.update(chunk));
                assert_eq!(hasher.finish(), digest_of(&bytes[..length]), "{length} {step}");
            }
        }
    }
}
