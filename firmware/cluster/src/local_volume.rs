//! Where replicas last ran with local volumes. Used only until the cluster tracks volumes.
//!
//! A local volume is a named volume that is not a network share. Bind mounts, tmpfs and anonymous
//! volumes are not considered to hold data for a slot's next task.

use serde::{Deserialize, Serialize};

use crate::{
    ClusterState, Labels, MountKind, Node, NodeId, Service, ServiceSpec, Slot, TaskId, TaskSpec,
    Version,
};

/// The service label that lets tasks start without their local volumes when those are unreachable:
/// `leave`, or `keep` (the default).
///
/// It is not part of the task spec, so changing it restarts nothing.
pub const VOLUME_LABEL: &str = "bramble.volume";

/// The location of a replica's local volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "VolumePlace")]
pub struct VolumeLocation {
    /// The node on which its container last ran.
    pub node: NodeId,
    /// The entry that created that task.
    pub created: Version,
}

/// Network file systems, whose contents are the same on every node.
const SHARES: &[&str] = &["nfs", "nfs4", "cifs", "smb3", "ceph"];

/// Whether a volume with these options is a share.
fn is_share(options: &Labels) -> bool {
    options.get("type").is_some_and(|kind| SHARES.contains(&kind.as_str()))
}

impl TaskSpec {
    /// The name of its local volume, or of the first if it has several.
    pub fn local_volume(&self) -> Option<&str> {
        self.local_volumes().next()
    }

    /// The names of its local volumes.
    pub fn local_volumes(&self) -> impl Iterator<Item = &str> {
        self.container.mounts.iter().filter_map(|mount| match &mount.kind {
            MountKind::Volume { name, options, .. } if !name.is_empty() && !is_share(options) => {
                Some(name.as_str())
            }
            _ => None,
        })
    }

    /// The status message of a task that waits for the node with its local volume.
    pub fn waits_for(&self, node: &Node, reason: &str) -> String {
        let (name, volume) = (&node.description.hostname, self.local_volume().unwrap_or_default());
        format!("waits for {name}, which has its volume {volume}: {reason}")
    }
}

impl ServiceSpec {
    /// Whether its tasks may start without their local volumes.
    pub fn may_leave_volumes(&self) -> bool {
        self.labels.get(VOLUME_LABEL).is_some_and(|value| value == "leave")
    }
}

impl Service {
    /// The node with a slot's local volumes, if the slot has any and has ever run.
    pub fn volume_node(&self, slot: Slot) -> Option<NodeId> {
        self.spec.task.local_volume()?;
        match slot {
            Slot::Node(node) => Some(node),
            Slot::Replica(_) => self.volumes.get(&slot).map(|location| location.node),
        }
    }
}

impl ClusterState {
    /// Records the location of a slot's local volumes once its task's container has run.
    pub(crate) fn record_volume_location(&mut self, id: TaskId) {
        let Some(task) = self.task(id).filter(|_| !self.volumes.is_tracked()) else { return };
        let has_run = task.started_at.is_some() || task.status.exit_code.is_some();
        let (Slot::Replica(_), Some(node)) = (task.slot, task.node) else { return };
        let Some(service) = self.service(task.service) else { return };
        let location = VolumeLocation { node, created: task.created };
        // A returning node's report may predate a task that has since run elsewhere.
        let is_newer =
            service.volumes.get(&task.slot).is_none_or(|known| known.created < location.created);
        if has_run && is_newer && task.spec.local_volume().is_some() {
            let mut service = service.clone();
            service.volumes.insert(task.slot, location);
            self.services.put(service);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mount;

    #[test]
    fn disks_are_local_volumes_but_shares_are_not() {
        let is_local = |kind: &str| {
            let (name, labels) = ("films".to_owned(), Labels::new());
            let options = Labels::from([("type".to_owned(), kind.to_owned())]);
            let kind = MountKind::Volume { name, labels, no_copy: false, options };
            let mut spec = TaskSpec::default();
            let mount = Mount { kind, target: "/data".to_owned(), is_read_only: true };
            spec.container.mounts.push(mount);
            spec.local_volume().is_some()
        };
        assert!(!is_local("nfs") && !is_local("cifs"), "a share is not local");
        assert!(is_local("ext4"), "a disk belongs to one node");
    }
}
