//! The last check that a task starts on the data that the cluster has recorded for it.

use std::time::Duration;

use bramble_cluster::AssignedTask;
use bramble_containers::{Backing, Supervisor, probe_volume};
use bramble_threads::blocking;

use crate::template::TemplateNode;

const MOUNT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until the task's replicated volumes are mounted. After a reboot, the cluster may assign a
/// task before the node has claimed them again.
pub(crate) async fn wait_for_mounts(supervisor: &Supervisor, task: &AssignedTask) {
    for volume in task.volumes.iter().filter(|volume| !volume.is_path()) {
        loop {
            let home = supervisor.layout().volumes().join(&volume.name);
            if blocking(move || Backing::of(&home)).await != Backing::Unmounted {
                break;
            }
            tokio::time::sleep(MOUNT_POLL_INTERVAL).await;
        }
    }
}

/// Fails unless each of the task's volumes is on the disk with the expected identity.
pub(crate) async fn verify(
    supervisor: &Supervisor,
    node: &TemplateNode,
    task: &AssignedTask,
) -> Result<(), String> {
    for expected in &task.volumes {
        let (layout, node, name) =
            (supervisor.layout().clone(), node.clone(), expected.name.clone());
        let found = blocking(move || probe_volume(&layout, (node.id, &node.hostname), &name)).await;
        let name = &expected.name;
        match found {
            Ok(Some(found)) if found.holds(expected) => supervisor.confirm_volume(name),
            Ok(_) => {
                supervisor.recheck_volumes();
                return Err(format!(
                    "volume {name} is missing from this node or was replaced: see `bramble volume ls`"
                ));
            }
            Err(error) => return Err(format!("failed to read volume {name}: {error}")),
        }
    }
    Ok(())
}
