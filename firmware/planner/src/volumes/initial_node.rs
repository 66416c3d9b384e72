//! The node that receives a stack's data before its first deployment.
//!
//! One node gets all of it, so that no service finds its volumes on different nodes.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{Availability, ClusterState, Node, NodeId, NodeState, ServiceSpec};

use super::inputs;
use crate::{
    data::loss::Files,
    scheduler::filter::{inputs::needs_inputs, meets},
};

/// The inputs of the choice, besides the cluster state.
#[derive(Debug, Default)]
pub struct Criteria<'a> {
    /// The stack's services.
    pub services: &'a [ServiceSpec],
    /// The free bytes of the nodes that responded.
    pub free: BTreeMap<NodeId, u64>,
    /// The nodes that already have one of the stack's volumes.
    pub holders: BTreeSet<NodeId>,
    /// The CPU architecture that wrote the data, if it is known.
    pub architecture: &'a str,
    /// The user's choice.
    pub chosen: Option<NodeId>,
    /// The nodes' reports about each service's [`required_inputs`].
    pub files: Files,
}

/// The read-only bind sources that must be on the same node as a service's data.
pub fn required_inputs(state: &ClusterState, spec: &ServiceSpec) -> Vec<String> {
    if spec.task.writes_data() && needs_inputs(spec) {
        inputs::paths(state, &spec.task)
    } else {
        Vec::new()
    }
}

/// Chooses a node on which every service with data can run.
///
/// # Errors
/// If there is none, or the user has chosen another.
pub fn choose<'a>(state: &'a ClusterState, criteria: &Criteria<'_>) -> Result<&'a Node, String> {
    let Criteria { services, free, holders, architecture, chosen, files } = criteria;
    let mut filled = BTreeSet::<String>::new();
    for spec in *services {
        // With a constraint, a path means the one on the nodes that it selects.
        let is_selected = |id: &NodeId| state.node(*id).is_some_and(|node| meets(node, &spec.task));
        let paths = required_inputs(state, spec).into_iter();
        filled.extend(paths.filter(|path| files.holders(path).iter().any(is_selected)));
    }
    let suitable = state.task_nodes().filter(|node| {
        let mut tasks = services.iter().map(|it| &it.task).filter(|task| task.writes_data());
        chosen.is_none_or(|id| id == node.id)
            && node.status.state == NodeState::Ready
            && node.spec.availability == Availability::Active
            && node.has_disk()
            && free.contains_key(&node.id)
            && filled.iter().all(|path| files.holders(path).contains(&node.id))
            && tasks.all(|task| meets(node, task) && state.unmounted_disk(node, task).is_none())
    });
    let best = suitable.max_by_key(|node| {
        let is_native = node.description.platform.architecture == *architecture;
        (holders.contains(&node.id), is_native, free.get(&node.id))
    });
    let mut demand = "the constraints and disks of all services with data".to_owned();
    if !filled.is_empty() {
        demand += &format!(", which need the files in {}", Vec::from_iter(filled).join(", "));
    }
    match (best, chosen) {
        (Some(node), _) => Ok(node),
        (None, Some(id)) => {
            Err(format!("node {} is not active or does not suit {demand}", state.hostname(*id)))
        }
        (None, None) => Err(format!("no active node suits {demand}")),
    }
}
