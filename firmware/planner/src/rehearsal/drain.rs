//! Simulates draining a node. Unlike a lost node, it keeps its vote, its volumes and its images.

use std::collections::BTreeSet;

use bramble_cluster::{Availability, ClusterState, Command, NodeId, NodeSpec, Timestamp};

use super::{Rehearsal, sandbox::Sandbox};

/// The tasks that would move, wait or end. The quorum and the volumes are not evaluated.
pub fn rehearse_drain(
    state: &ClusterState,
    voters: &BTreeSet<NodeId>,
    leader: NodeId,
    now: Timestamp,
    id: NodeId,
) -> Rehearsal {
    let mut rehearsal = Rehearsal::default();
    let Some(node) = state.node(id) else { return rehearsal };
    let mut sandbox = Sandbox::new(state, voters, leader, now, &BTreeSet::new());
    let spec = NodeSpec { availability: Availability::Drain, ..node.spec.clone() };
    sandbox.apply(vec![Command::UpdateNode { id, version: node.version, spec }]);
    sandbox.converge();
    rehearsal.compare(state, &sandbox.state, &BTreeSet::from([id]));
    rehearsal.moves.retain(|it| it.origin.node == id);
    rehearsal.waits.retain(|it| it.origin.node == id);
    rehearsal
}
