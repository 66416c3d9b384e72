//! **A drained node becomes empty.** After convergence, a drained node has no running or desired
//! tasks, whether or not they were rescheduled.

use bramble_cluster::Availability;

use super::check_result::{CheckResult, violation};
use crate::world::{World, newest_state};

const NAME: &str = "drained_node_becomes_empty";

pub(in super::super) fn check(world: &World) -> CheckResult {
    let state = newest_state(&world.nodes);
    let is_drained = |id| {
        let node = state.node(id);
        node.is_some_and(|node| node.spec.availability == Availability::Drain)
    };
    for (node_index, task) in world.live_containers() {
        if is_drained(world.nodes[node_index].id) {
            return violation(NAME, format!("{task} still runs on the drained node {node_index}"));
        }
    }
    for task in state.tasks().values().filter(|task| !task.status.state.is_terminal()) {
        if task.node.is_some_and(is_drained) {
            let text = format!("{} is {:?} on a drained node", task.id, task.status.state);
            return violation(NAME, text);
        }
    }
    Ok(())
}
