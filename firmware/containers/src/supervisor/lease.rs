//! Fences tasks that must not run twice. They may run only while the leader considers this node up,
//! which the daemon passes on as a lease. If the daemon hangs or dies and fails to renew it, the
//! supervisor kills them before the leader starts replacements elsewhere.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use bramble_cluster::{ContainerId, TaskId};

use super::{containers::Container, event_loop::State};
use crate::protocol::Response;

/// The maximum lease duration. Leases are renewed several times a second.
const MAX_LEASE: Duration = Duration::from_secs(10);

/// The leased tasks and their expiry time.
#[derive(Debug, Default)]
pub(super) struct Lease {
    tasks: BTreeSet<TaskId>,
    until: Option<Instant>,
}

impl Lease {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.until
    }
}

impl State {
    /// Replaces the lease. Only these tasks are killed when it expires.
    pub(super) fn renew_lease(&mut self, tasks: Vec<TaskId>, remaining: Duration) -> Response {
        let until = (!tasks.is_empty()).then(|| Instant::now() + remaining.min(MAX_LEASE));
        self.lease = Lease { tasks: tasks.into_iter().collect(), until };
        Response::Done
    }

    pub(super) fn expire_lease(&mut self, now: Instant) {
        if self.lease.until.is_none_or(|until| until > now) {
            return;
        }
        self.lease.until = None;
        let is_leased = |container: &Container| {
            let task = container.settings.owner.task();
            task.is_some_and(|task| self.lease.tasks.contains(&task))
        };
        let leased = self.containers.iter().filter(|(_, container)| is_leased(container));
        let leased: Vec<ContainerId> = leased.map(|(id, _)| *id).collect();
        for id in leased {
            tracing::warn!(%id, "lease expired; killing the task so that it cannot run on two nodes");
            // There is no time for a graceful stop.
            drop(self.stop(id, Some(Duration::ZERO)));
        }
    }
}
