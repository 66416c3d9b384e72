//! **A volume has one user.** No two containers of a slot are alive on a node at the same instant
//! if they have a local volume and their service updates stop-first: they would write the same
//! files.

use bramble_cluster::TaskId;

use super::check_result::{CheckResult, violation};
use crate::node::{Process, SimulatedNode};

const NAME: &str = "volume_has_one_user";

/// Checks `task`, which has just started on the node.
pub(super) fn check(node: &SimulatedNode, task: TaskId) -> CheckResult {
    let started = &node.containers[&task];
    if started.spec.local_volume().is_none() {
        return Ok(());
    }
    let is_other_user = |(id, other): &(&TaskId, &crate::node::Container)| {
        **id != task
            && matches!(other.process, Process::Live { .. })
            && (other.service, other.slot) == (started.service, started.slot)
    };
    match node.containers.iter().find(is_other_user) {
        Some((id, _)) => {
            violation(NAME, format!("{task} starts on the volume that {id} still uses"))
        }
        None => Ok(()),
    }
}
