//! Progress reporting for fetches.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use bramble_cluster::Digest;

use crate::{LayerStep, Progress};

/// Counts fetched bytes and notifies a listener.
pub(super) struct FetchProgress {
    listener: Box<dyn FnMut(Progress) + Send>,
    bytes: u64,
    total: u64,
    /// The layers being downloaded.
    layers: BTreeSet<Digest>,
}

pub(super) fn lock(tracker: &Mutex<FetchProgress>) -> MutexGuard<'_, FetchProgress> {
    tracker.lock().unwrap_or_else(PoisonError::into_inner)
}

impl FetchProgress {
    pub(super) fn new(listener: Box<dyn FnMut(Progress) + Send>) -> Self {
        Self { listener, bytes: 0, total: 0, layers: BTreeSet::new() }
    }

    pub(super) fn report(&mut self, step: Progress) {
        (self.listener)(step);
    }

    /// Reports a layer's step. Ignores blobs that are not layers, and later steps of existing ones.
    pub(super) fn layer(&mut self, blob: Digest, step: LayerStep) {
        if step == LayerStep::Waiting {
            self.layers.insert(blob);
        }
        if step == LayerStep::Known || self.layers.contains(&blob) {
            self.report(Progress::Layer { blob, step });
        }
    }

    /// Sets the number of bytes that remain.
    pub(super) fn expect(&mut self, count: u64) {
        self.total = self.bytes.saturating_add(count);
        self.add(0);
    }

    /// Counts received bytes.
    pub(super) fn add(&mut self, count: u64) {
        self.bytes = self.bytes.saturating_add(count);
        if self.total > 0 {
            let (bytes, total) = (self.bytes.min(self.total), self.total);
            self.report(Progress::Fetching { bytes, total });
        }
    }

    /// Subtracts bytes that failed verification.
    pub(super) fn subtract(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}
