//! Tasks that must not run twice: they may run for as long as the leader counts on this board, which the daemon
//! hears and passes on as a lease. When it does not renew that, because it hangs or is gone, the keeper ends them
//! in time: the leader starts others elsewhere.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use bramble_cluster::{ContainerId, TaskId};

use super::{containers::Container, turn::State};
use crate::protocol::Answer;

/// A lease is renewed several times a second; no word of a daemon holds for longer.
const LONGEST: Duration = Duration::from_secs(10);

/// What may run, and until when.
#[derive(Debug, Default)]
pub(super) struct Lease {
    tasks: BTreeSet<TaskId>,
    until: Option<Instant>,
}

impl Lease {
    /// When it runs out.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.until
    }
}

impl State {
    /// These tasks, and of those with a lease before no others, end when this time is over.
    pub(super) fn renew_lease(&mut self, tasks: Vec<TaskId>, left: Duration) -> Answer {
        let until = (!tasks.is_empty()).then(|| Instant::now() + left.min(LONGEST));
        self.lease = Lease { tasks: tasks.into_iter().collect(), until };
        Answer::Done
    }

    pub(super) fn end_lease(&mut self, now: Instant) {
        if self.lease.until.is_none_or(|until| until > now) {
            return;
        }
        self.lease.until = None;
        let is_leased = |container: &Container| {
            let task = container.order.owner.task();
            task.is_some_and(|task| self.lease.tasks.contains(&task))
        };
        let leased = self.containers.iter().filter(|(_, container)| is_leased(container));
        let leased: Vec<ContainerId> = leased.map(|(id, _)| *id).collect();
        for id in leased {
            tracing::warn!(%id, "lease expired; killing the task so that it cannot run on two nodes");
            // There is no time to ask it.
            drop(self.stop(id, Some(Duration::ZERO)));
        }
    }
}
