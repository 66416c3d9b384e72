//! **A task's state never goes back.** Its actual and desired states only advance, its node never
//! changes, a terminal state is final, and a removed task is not created again.

use bramble_cluster::TaskState;

use super::{
    change::{Change, TaskSnapshot},
    check_result::{CheckResult, violation},
};

const NAME: &str = "task_state_never_goes_back";

pub(super) fn check(change: &Change<'_>, removed: Option<&TaskSnapshot>) -> CheckResult {
    let task = change.task;
    if let Some(previous) = removed {
        return violation(NAME, format!("{} was removed ({previous:?}) and reappeared", task.id));
    }
    let Some(previous) = change.previous else { return Ok(()) };
    let state = task.status.state;
    if state < previous.state || (previous.state.is_terminal() && state != previous.state) {
        return violation(NAME, format!("{} went from {:?} to {state:?}", task.id, previous.state));
    }
    if task.desired < previous.desired {
        let text = format!(
            "{} has the desired state {:?} after {:?}",
            task.id, task.desired, previous.desired
        );
        return violation(NAME, text);
    }
    if previous.node.is_some() && task.node != previous.node {
        return violation(
            NAME,
            format!("{} moved from {:?} to {:?}", task.id, previous.node, task.node),
        );
    }
    if task.node.is_none() && state > TaskState::Pending && !state.is_terminal() {
        return violation(NAME, format!("{} is {state:?} without a node", task.id));
    }
    Ok(())
}
