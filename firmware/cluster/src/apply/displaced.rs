//! Drops the definitions that no entry of the trash needs any more.

use std::sync::Arc;

use crate::{ClusterState, Timestamp, limits, operation::Displaced};

impl ClusterState {
    /// Keeps the newest definitions that have not expired, as far as the limits allow.
    pub(super) fn forget_displaced(&mut self, now: Timestamp) {
        let mut bytes = 0;
        let mut count = 0;
        for operation in Arc::make_mut(&mut self.operations).iter_mut().rev() {
            let Some(displaced) = &operation.displaced else { continue };
            bytes += displaced.manifest.len();
            count += 1;
            let is_dropped = bytes > limits::STACKS_BYTES
                || count > limits::OPERATIONS / 4
                || now.since(operation.updated_at) > Displaced::LIFETIME;
            if is_dropped && !operation.is_locking() {
                Arc::make_mut(operation).displaced = None;
            }
        }
    }
}
