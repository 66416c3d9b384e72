//! Samples a primary's disk activity and free space, less often than its DRBD state.

use std::time::{Duration, Instant};

use bramble_drbd::{Replica, Usage};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The latest sample. The default takes a new one at the next update.
#[derive(Debug, Default)]
pub(super) struct Gauges {
    sampled: Option<Instant>,
    /// While requests are pending: the number of completed ones, and when that last changed.
    waiting: Option<(u64, Instant)>,
    pub(super) usage: Option<Usage>,
}

impl Gauges {
    /// A failed reading counts as none, because it must not hold up the steps that thaw a volume.
    pub(super) fn update(&mut self, replica: &Replica) {
        if self.sampled.is_some_and(|sampled| sampled.elapsed() < SAMPLE_INTERVAL) {
            return;
        }
        let (now, completed) = (Instant::now(), replica.progress_while_busy().unwrap_or_default());
        if completed != self.waiting.map(|(count, _)| count) {
            self.waiting = completed.map(|count| (count, now));
        }
        (self.sampled, self.usage) = (Some(now), replica.usage().unwrap_or_default());
    }

    /// How long the disk has had pending requests and completed none.
    pub(super) fn stall(&self) -> Duration {
        self.waiting.zip(self.sampled).map_or(Duration::ZERO, |((_, since), now)| now - since)
    }
}
