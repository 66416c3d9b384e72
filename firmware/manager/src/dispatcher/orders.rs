//! What one node was told to run, and what is news to it.

use std::sync::Arc;

use bramble_cluster::{
    AssignedTask, Assignment, AssignmentChange, ClusterState, NodeId, TaskState,
};
use bramble_planner::{assignment, may_alter_assignment};

use super::documents;

/// The assignments of one session.
#[derive(Debug, Default)]
pub(super) struct Orders {
    /// What the node was told last.
    told: Option<Assignment>,
    /// The state that was looked at last.
    state: Option<Arc<ClusterState>>,
    /// Whether something was held back.
    pub(super) is_behind: bool,
}

impl Orders {
    /// What is new in the node's assignment, if anything is.
    pub(super) fn news(
        &mut self,
        state: &Arc<ClusterState>,
        node: NodeId,
        term: u64,
    ) -> Option<AssignmentChange> {
        let before = self.state.replace(Arc::clone(state)).filter(|_| !self.is_behind);
        if before.is_some_and(|before| !may_alter_assignment(&before, state, node)) {
            return None;
        }
        let (mut new, told) = (assignment(state, node, term), self.told.as_ref());
        self.is_behind = documents::hold_back(&mut new, told);
        if told.is_some_and(|told| is_same_order(&new, told)) {
            return None;
        }
        let change = new.change_from(told);
        self.told = Some(new);
        Some(change)
    }
}

/// Whether two assignments ask the same of the node. What the cluster believes of its tasks it has
/// from the node itself, and who holds an image only matters until it was fetched.
pub(super) fn is_same_order(new: &Assignment, old: &Assignment) -> bool {
    // What is no longer needed goes with the next order.
    let has_documents = new.documents.keys().all(|key| old.documents.contains_key(key));
    has_documents
        && new.pinned == old.pinned
        && new.tasks.len() == old.tasks.len()
        && new.tasks.iter().zip(&old.tasks).all(|(new, old)| {
            // All are named: whoever adds one decides here whether it is an order.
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
                // Given with the node, and the same for as long as the task lives.
                attachments: _,
                home_places: _,
                registry_login,
                volumes,
                service_labels,
                network_of,
            } = new;
            let is_fetching = status.state < TaskState::Starting;
            *id == old.id
                && *desired == old.desired
                && *image == old.image
                && *is_withheld == old.is_withheld
                && (!is_fetching
                    || (*image_holders == old.image_holders
                        && *volumes == old.volumes
                        && *service_labels == old.service_labels
                        && *network_of == old.network_of
                        && *registry_login == old.registry_login))
        })
}
