//! **Data is handed over.** No two services have live containers on a volume that only one service
//! mounts at a time, however that service is renamed, removed, recreated or edited.

use bramble_cluster::TaskId;

use super::check_result::{CheckResult, violation};
use crate::node::{Container, SimulatedNode};

const NAME: &str = "data_is_handed_over";
/// The volume that the workload passes from service to service.
pub(crate) const VOLUME: &str = "ledger";

/// Checks `task`, which has just started on the node.
pub(super) fn check(node: &SimulatedNode, task: TaskId) -> CheckResult {
    let mounts = |container: &Container| container.spec.local_volumes().any(|name| name == VOLUME);
    if !mounts(&node.containers[&task]) {
        return Ok(());
    }
    let mut others = node.containers.iter().filter(|(id, _)| **id != task && node.is_live(**id));
    match others.find(|(_, other)| mounts(other)) {
        Some((id, _)) => {
            violation(NAME, format!("{task} starts on the volume that {id} still writes to"))
        }
        None => Ok(()),
    }
}
