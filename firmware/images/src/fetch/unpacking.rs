//! Unpacks a layer while its blob is being downloaded, so that the disk and the network work together.

use std::{
    io::Read,
    sync::{Arc, Mutex},
};

use bramble_cluster::Digest;
use tokio_util::sync::CancellationToken;

use crate::{
    LoadError,
    store::{Inner, Pins},
};

/// A smaller blob is unpacked after it has arrived.
const FOLLOWED_BYTES: u64 = 1 << 20;

/// One layer of a fetch.
#[derive(Clone)]
pub(super) struct Unpacking {
    pub(super) store: Arc<Inner>,
    /// The thread may outlive a cancelled fetch.
    pub(super) _pins: Arc<Mutex<Pins>>,
    pub(super) layer: Digest,
    pub(super) below: Vec<Digest>,
    pub(super) blob: Digest,
    pub(super) budget: u64,
}

impl Unpacking {
    /// Returns the remaining budget. `arrival` ends when the blob, of `size` bytes, is verified.
    pub(super) async fn run(
        self,
        size: u64,
        arrival: impl Future<Output = ()>,
    ) -> Result<u64, LoadError> {
        let cancel = CancellationToken::new();
        let _guard = cancel.clone().drop_guard();
        let followers = Arc::clone(&self.store.followers);
        let permit = followers.try_acquire_owned().ok().filter(|_| size >= FOLLOWED_BYTES);
        let early = permit.map(|permit| {
            let unpacking = self.clone();
            bramble_threads::spawn_blocking(move || {
                let _permit = permit;
                unpacking.follow(cancel)
            })
        });
        arrival.await;
        if let Some(early) = early
            && let Ok(Ok(budget)) = early.await
        {
            return Ok(budget);
        }
        // The first attempt may have read the bytes of a source that was given up.
        crate::blocking(move || self.unpack()).await
    }

    fn follow(self, cancel: CancellationToken) -> Result<u64, LoadError> {
        let open = || Ok(Box::new(self.store.blobs.follow(self.blob, cancel)) as Box<dyn Read>);
        self.store.unpack_archive(self.layer, &self.below, open, self.budget)
    }

    fn unpack(self) -> Result<u64, LoadError> {
        self.store.unpack_layer(self.layer, &self.below, self.blob, self.budget)
    }
}
