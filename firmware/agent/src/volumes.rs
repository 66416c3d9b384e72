//! The last check that a task starts on the data that the cluster has recorded for it.

use bramble_cluster::AssignedTask;
use bramble_containers::{Keeper, probe_volume};
use bramble_threads::blocking;

use crate::template::BoardFacts;

/// Fails unless each of the task's volumes is on the disk with the expected identity.
pub(crate) async fn verify(
    keeper: &Keeper,
    node: &BoardFacts,
    task: &AssignedTask,
) -> Result<(), String> {
    for expected in &task.volumes {
        let (layout, node, name) = (keeper.layout().clone(), node.clone(), expected.name.clone());
        let found = blocking(move || probe_volume(&layout, (node.id, &node.hostname), &name)).await;
        let name = &expected.name;
        match found {
            Ok(Some(found)) if found.holds(expected) => keeper.confirm_volume(name),
            Ok(_) => {
                keeper.recheck_volumes();
                return Err(format!(
                    "volume {name} is missing from this node or was replaced: see `bramble volume ls`"
                ));
            }
            Err(error) => return Err(format!("failed to read volume {name}: {error}")),
        }
    }
    Ok(())
}
