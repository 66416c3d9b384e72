//! **No node is over its capacity.** The reservations of a node's non-terminal tasks never exceed
//! its resources, and equal the state's own total.

use std::collections::BTreeMap;

use bramble_cluster::{ClusterState, NodeId, Resources};

use super::check_result::{CheckResult, violation};

const NAME: &str = "no_node_over_capacity";

pub(super) fn check(state: &ClusterState) -> CheckResult {
    let mut sums: BTreeMap<NodeId, Resources> = BTreeMap::new();
    for task in state.tasks().values().filter(|task| !task.status.state.is_terminal()) {
        let Some(node) = task.node else { continue };
        let sum = sums.entry(node).or_default();
        sum.nano_cpus += task.spec.resources.reserved_nano_cpus;
        sum.memory_bytes += task.spec.resources.reserved_memory_bytes;
    }
    for (id, sum) in sums {
        let Some(node) = state.node(id) else {
            return violation(NAME, format!("removed node {id} still has tasks"));
        };
        let capacity = node.description.resources;
        if sum.nano_cpus > capacity.nano_cpus || sum.memory_bytes > capacity.memory_bytes {
            return violation(
                NAME,
                format!("node {id} has capacity {capacity:?}, but {sum:?} is reserved"),
            );
        }
        let counted = state.reserved_on(id);
        if counted != sum {
            return violation(
                NAME,
                format!("node {id} has {sum:?} reserved, but records {counted:?}"),
            );
        }
    }
    Ok(())
}
