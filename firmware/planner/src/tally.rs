//! Incrementally maintained task counts.

use std::collections::BTreeMap;

use bramble_cluster::{
    ClusterState, DesiredState, NodeId, ServiceId, Task, TaskCause, TaskId, TaskState, Timestamp,
};

/// Counts by key. Zero counts are omitted.
type Counts<K> = BTreeMap<K, u32>;

/// The task counts of the whole cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    /// Non-terminal tasks that should be running, by node.
    pub(crate) claims: Counts<NodeId>,
    /// Unassigned tasks, by service.
    pub(crate) waiting: Counts<ServiceId>,
    /// Tasks created by rebalancing, by creation time.
    pub(crate) moved: Counts<Timestamp>,
    /// Tasks created by rebalancing that are not running yet.
    pub(crate) moving: Counts<TaskId>,
    services: BTreeMap<ServiceId, ServiceTally>,
}

/// The task counts of one service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ServiceTally {
    /// Non-terminal tasks that should be running, by node.
    pub(crate) claims: Counts<NodeId>,
    /// Non-terminal tasks that should stop, by node.
    pub(crate) stopping: Counts<NodeId>,
    pub(crate) failed: Counts<TaskId>,
}

impl Tally {
    pub(crate) fn of(state: &ClusterState) -> Self {
        let mut tally = Self::default();
        state.tasks().values().for_each(|task| tally.count(task, 1));
        tally
    }

    pub(crate) fn service(&self, id: ServiceId) -> &ServiceTally {
        static NONE: ServiceTally =
            ServiceTally { claims: Counts::new(), stopping: Counts::new(), failed: Counts::new() };
        self.services.get(&id).unwrap_or(&NONE)
    }

    /// Adds a task to (1) or removes one from (-1) the counts.
    pub(crate) fn count(&mut self, task: &Task, step: i32) {
        let (state, is_claim) = (task.status.state, task.desired == DesiredState::Running);
        if task.cause == TaskCause::Balanced {
            add(&mut self.moved, task.created_at, step);
            if is_claim && state != TaskState::Running {
                add(&mut self.moving, task.id, step);
            }
        }
        let Some(node) = task.node else { return add(&mut self.waiting, task.service, step) };
        let service = self.services.entry(task.service).or_default();
        match state {
            TaskState::Failed | TaskState::Rejected => add(&mut service.failed, task.id, step),
            _ if state.is_terminal() => {}
            _ if is_claim => {
                add(&mut service.claims, node, step);
                add(&mut self.claims, node, step);
            }
            _ => add(&mut service.stopping, node, step),
        }
        if *service == ServiceTally::default() {
            self.services.remove(&task.service);
        }
    }
}

fn add<K: Ord + Copy>(counts: &mut Counts<K>, key: K, step: i32) {
    let count = counts.entry(key).or_default();
    *count = count.saturating_add_signed(step);
    if *count == 0 {
        counts.remove(&key);
    }
}
