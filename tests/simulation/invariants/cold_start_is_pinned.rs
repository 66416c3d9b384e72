//! **A cold start runs only pinned tasks.** A container that starts without a quorum is global or
//! has local data, and does not set `on_partition: stop`.

use bramble_cluster::{OnPartition, Slot, TaskId};

use super::check_result::{CheckResult, violation};
use crate::node::Container;

const NAME: &str = "cold_start_is_pinned";

pub(super) fn check(container: &Container, task: TaskId) -> CheckResult {
    let is_pinned = matches!(container.slot, Slot::Node(_)) || container.spec.writes_data();
    if is_pinned && container.spec.on_partition == OnPartition::Keep {
        return Ok(());
    }
    violation(NAME, format!("{task} started without a quorum"))
}
