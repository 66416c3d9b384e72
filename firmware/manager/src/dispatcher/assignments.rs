//! Tracks the assignment sent to one node and computes deltas.

use std::sync::Arc;

use bramble_cluster::{
    AssignedTask, Assignment, AssignmentChange, ClusterState, NodeId, TaskState,
};
use bramble_planner::{assignment, may_alter_assignment};

use super::secrets_and_configs;

/// The assignments of one session.
#[derive(Debug, Default)]
pub(super) struct AssignmentTracker {
    /// The last assignment sent.
    sent: Option<Assignment>,
    /// The last state examined.
    state: Option<Arc<ClusterState>>,
    /// Whether secrets or configs remain to be sent.
    pub(super) is_behind: bool,
}

impl AssignmentTracker {
    /// Returns the change to the node's assignment, if any.
    pub(super) fn next_change(
        &mut self,
        state: &Arc<ClusterState>,
        node: NodeId,
        term: u64,
    ) -> Option<AssignmentChange> {
        let before = self.state.replace(Arc::clone(state)).filter(|_| !self.is_behind);
        if before.is_some_and(|before| !may_alter_assignment(&before, state, node)) {
            return None;
        }
        let (mut new, sent) = (assignment(state, node, term), self.sent.as_ref());
        self.is_behind = secrets_and_configs::hold_back(&mut new, sent);
        if sent.is_some_and(|sent| is_same_assignment(&new, sent)) {
            return None;
        }
        let change = new.change_from(sent);
        self.sent = Some(new);
        Some(change)
    }
}

/// Whether two assignments require the same of the node. Task status is ignored because the node
/// reported it, and image holders matter only until the image is fetched.
pub(super) fn is_same_assignment(new: &Assignment, old: &Assignment) -> bool {
    // Unused secrets and configs are dropped with the next change.
    let has_secrets_or_configs =
        new.secrets_and_configs.keys().all(|key| old.secrets_and_configs.contains_key(key));
    has_secrets_or_configs
        && new.pinned == old.pinned
        && new.tasks.len() == old.tasks.len()
        && new.tasks.iter().zip(&old.tasks).all(|(new, old)| {
            // Exhaustive, so that adding a field forces a decision on whether to compare it.
            let AssignedTask {
                id,
                service: _,
                service_name: _,
                slot: _,
                spec: _,
                desired,
                status,
                image_holders,
                image,
                is_withheld,
                // Set at placement and constant for the task's lifetime.
                attachments: _,
                lan_interfaces: _,
                registry_login,
                volumes,
                service_labels,
                network_of,
                allows_slow_start,
                container_name,
                gate,
                compose_name,
                has_container_actions,
                awaits_start,
            } = new;
            let is_fetching = status.state < TaskState::Starting;
            *id == old.id
                && *desired == old.desired
                && *image == old.image
                && *is_withheld == old.is_withheld
                && *allows_slow_start == old.allows_slow_start
                && *container_name == old.container_name
                && *gate == old.gate
                && *compose_name == old.compose_name
                && *has_container_actions == old.has_container_actions
                && *awaits_start == old.awaits_start
                && (!is_fetching
                    || (*image_holders == old.image_holders
                        && *volumes == old.volumes
                        && *service_labels == old.service_labels
                        && *network_of == old.network_of
                        && *registry_login == old.registry_login))
        })
}
