//! The signal and the timeout that a client chose for a stop that the leader is about to order.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bramble_cluster::TaskId;

/// How to stop a container. `None` selects the value of its specification.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StopOptions {
    /// The signal that asks the container to exit.
    pub signal: Option<i32>,
    /// How long the container has to exit before it is killed.
    pub grace: Option<Duration>,
}

/// The options of the pending requests. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct StopRequests(Arc<Mutex<BTreeMap<TaskId, StopOptions>>>);

/// A pending request. Dropping it withdraws its options, unless the stop has begun.
#[derive(Debug)]
pub struct StopRequest {
    requests: StopRequests,
    task: TaskId,
}

impl StopRequests {
    pub(crate) fn add(&self, task: TaskId, options: StopOptions) -> StopRequest {
        self.lock().insert(task, options);
        StopRequest { requests: self.clone(), task }
    }

    /// The options for a stop that begins now.
    pub(crate) fn take(&self, task: TaskId) -> StopOptions {
        self.lock().remove(&task).unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, StopOptions>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for StopRequest {
    fn drop(&mut self) {
        self.requests.take(self.task);
    }
}
