//! **A task's state never goes back.** Its actual and desired states only advance, its node never
//! changes, a terminal state is final, and a removed task is not created again.

use bramble_cluster::TaskState;

use super::{
    change::{Change, Past},
    verdict::{Verdict, broken},
};

const NAME: &str = "task_state_never_goes_back";

pub(super) fn check(change: &Change<'_>, forgotten: Option<&Past>) -> Verdict {
    let task = change.task;
    if let Some(past) = forgotten {
        return broken(NAME, format!("{} was removed ({past:?}) and reappeared", task.id));
    }
    let Some(past) = change.past else { return Ok(()) };
    let state = task.status.state;
    if state < past.state || (past.state.is_terminal() && state != past.state) {
        return broken(NAME, format!("{} went from {:?} to {state:?}", task.id, past.state));
    }
    if task.desired < past.desired {
        let text = format!(
            "{} has the desired state {:?} after {:?}",
            task.id, task.desired, past.desired
        );
        return broken(NAME, text);
    }
    if past.node.is_some() && task.node != past.node {
        return broken(NAME, format!("{} moved from {:?} to {:?}", task.id, past.node, task.node));
    }
    if task.node.is_none() && state > TaskState::Pending && !state.is_terminal() {
        return broken(NAME, format!("{} is {state:?} without a node", task.id));
    }
    Ok(())
}
