//! The queue in which this node's copies wait for their bulk work.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use bramble_cluster::VolumeId;
use bramble_planner::volumes::mirror::{Demand, Turns};

/// The planner's turns and their clock. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct Queue {
    turns: Arc<Mutex<Turns>>,
    created: Instant,
}

impl Queue {
    pub(super) fn new() -> Self {
        Self { turns: Arc::default(), created: Instant::now() }
    }

    /// Records a copy's demand, and returns whether its next step may run.
    pub(super) fn admit(&self, volume: VolumeId, demand: Option<Demand>) -> bool {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        turns.admit(volume, demand, self.created.elapsed())
    }

    pub(super) fn leave(&self, volume: VolumeId) {
        self.admit(volume, None);
    }
}
