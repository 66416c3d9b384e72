//! **A drained node becomes empty.** After convergence, a drained node has no running or desired
//! tasks, whether or not they were rescheduled.

use bramble_cluster::Availability;

use super::verdict::{Verdict, broken};
use crate::world::{World, newest};

const NAME: &str = "drained_node_becomes_empty";

pub(in super::super) fn check(world: &World) -> Verdict {
    let state = newest(&world.nodes);
    let is_drained = |id| {
        let node = state.node(id);
        node.is_some_and(|node| node.spec.availability == Availability::Drain)
    };
    for (place, task) in world.live() {
        if is_drained(world.nodes[place].id) {
            return broken(NAME, format!("{task} still runs on the drained node {place}"));
        }
    }
    for task in state.tasks().values().filter(|task| !task.status.state.is_terminal()) {
        if task.node.is_some_and(is_drained) {
            let text = format!("{} is {:?} on a drained node", task.id, task.status.state);
            return broken(NAME, text);
        }
    }
    Ok(())
}
