//! **A task stays with its volume.** Once the log records that a slot's container has run with a
//! local volume, the slot is scheduled on no other node, unless the service allows it or the node
//! was removed. This is the rule for clusters that do not track volumes yet;
//! `task_finds_its_data` covers the others.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{ClusterState, NodeId, ServiceId, Slot, TaskState, Version};

use super::{
    change::Change,
    check_result::{CheckResult, violation},
};

const NAME: &str = "task_stays_with_volume";

/// The locations of local volumes.
#[derive(Debug, Default)]
pub(super) struct Volumes {
    /// For each slot, the creation version and the node of the newest task that has run.
    locations: BTreeMap<(ServiceId, Slot), (Version, NodeId)>,
    /// The services that could leave their volumes before the last entry, which may have revoked
    /// that.
    leaving: BTreeSet<ServiceId>,
}

impl Volumes {
    pub(super) fn check(&mut self, state: &ClusterState, changes: &[Change<'_>]) -> CheckResult {
        for change in changes.iter().filter(|change| change.task.spec.local_volume().is_some()) {
            let task = change.task;
            let Some(node) = task.node else { continue };
            let is_newly_assigned = change.previous.is_none_or(|previous| previous.node.is_none());
            let known = self.locations.get(&(task.service, task.slot)).copied();
            if let Some((_, other)) = known.filter(|(_, other)| is_newly_assigned && *other != node)
            {
                let service = state.service(task.service);
                let is_pinned = service.is_some_and(|service| !service.spec.may_leave_volumes())
                    && !self.leaving.contains(&task.service);
                if is_pinned && state.node(other).is_some() {
                    let text =
                        format!("{} is assigned to {node}, but its volume is on {other}", task.id);
                    return violation(NAME, text);
                }
            }
            let has_run =
                task.status.state == TaskState::Running || task.status.exit_code.is_some();
            if has_run && known.is_none_or(|(created, _)| created <= task.created) {
                self.locations.insert((task.service, task.slot), (task.created, node));
            }
        }
        let services = state.services().values();
        let leaving = services.filter(|service| service.spec.may_leave_volumes());
        self.leaving = leaving.map(|service| service.id).collect();
        Ok(())
    }
}
