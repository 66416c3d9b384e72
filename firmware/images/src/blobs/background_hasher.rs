//! SHA-256 on a second thread, so that hashing overlaps decompression and writing.

use std::{
    io, mem,
    sync::mpsc::{SyncSender, sync_channel},
    thread::{self, JoinHandle},
};

use bramble_cluster::Digest;

use super::Hasher;

/// Bytes per message. Shorter inputs never start a thread.
const BATCH_BYTES: usize = 128 << 10;
const QUEUED_BATCHES_MAX: usize = 4;

type Worker = (SyncSender<Vec<u8>>, JoinHandle<Hasher>);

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
        let batch = mem::replace(&mut self.batch, Vec::with_capacity(BATCH_BYTES));
        if self.worker.is_none() {
            self.worker = spawn(self.local.clone()).ok();
        }
        match &self.worker {
            Some((queue, _)) => queue.send(batch).expect("the thread outlives its queue"),
            None => self.local.update(&batch),
        }
    }

    pub(crate) fn finish(mut self) -> Digest {
        if let Some((queue, thread)) = self.worker {
            drop(queue);
            self.local = thread.join().expect("hashing does not panic");
        }
        self.local.update(&self.batch);
        self.local.finish()
    }
}

fn spawn(mut hasher: Hasher) -> io::Result<Worker> {
    let (queue, batches) = sync_channel::<Vec<u8>>(QUEUED_BATCHES_MAX);
    let thread = thread::Builder::new().name("sha256".to_owned()).spawn(move || {
        batches.iter().for_each(|batch| hasher.update(&batch));
        hasher
    })?;
    Ok((queue, thread))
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
