//! Queries about volumes that need the nodes, services and tasks too.

use std::sync::Arc;

use crate::{
    ClusterState, MountClass, Node, NodeId, NodeState, Service, ServiceMode, ServiceSpec, Slot,
    Task, TaskSpec, Volume, VolumeState, Volumes,
};

impl ServiceSpec {
    /// Whether the service keeps a separate copy of each volume on every node that it runs on.
    pub const fn has_copy_per_node(&self) -> bool {
        self.mode.is_global() || matches!(self.mode, ServiceMode::Replicated { replicas: 2.. })
    }
}

impl ClusterState {
    /// The volumes.
    pub const fn volumes(&self) -> &Volumes {
        &self.volumes
    }

    /// A node that has neither left nor been removed.
    pub fn member(&self, id: NodeId) -> Option<&Node> {
        self.node(id).filter(|node| !node.has_left)
    }

    /// The services that are bound to a volume and still mount it, at any number of replicas.
    pub fn services_using(&self, volume: &Volume) -> Vec<&Service> {
        let users = volume.users.iter().filter_map(|user| {
            let service = self.service_by_name(&user.service)?;
            let sources = self.volumes.sources(service, &service.spec.task, user.slot);
            sources.iter().any(|source| source.name == volume.copy.name).then_some(service)
        });
        let mut services: Vec<&Service> = users.collect();
        services.dedup_by_key(|service| service.id);
        services
    }

    /// The tasks on a volume's node that mount its name and have not ended.
    pub fn tasks_using<'a>(&'a self, volume: &'a Volume) -> impl Iterator<Item = &'a Task> {
        let alive = self.tasks_on(volume.node).map(Arc::as_ref).filter(|task| task.is_alive());
        alive.filter(|task| self.volumes.of_task(task).any(|(it, _)| it.name == volume.copy.name))
    }

    /// The first volume with data that a slot is bound to.
    pub fn slot_volume(&self, service: &Service, slot: Slot) -> Option<&Volume> {
        let sources = self.volumes.sources(service, &service.spec.task, slot);
        let mut bound =
            sources.iter().filter_map(|it| self.volumes.bound(&it.name, &service.spec.name, slot));
        bound.find(|volume| !volume.is_new())
    }

    /// The node that has a slot's data. Until volumes are tracked, that is where it last ran.
    pub fn data_node(&self, service: &Service, slot: Slot) -> Option<NodeId> {
        if self.volumes.is_tracked() {
            return self.slot_volume(service, slot).map(|volume| volume.node);
        }
        // Earlier releases apply the same entries, and do not regard installed data as data.
        let writes_data = |spec: &TaskSpec| {
            let mut mounts = spec.container.mounts.iter();
            mounts.any(|mount| mount.class() == MountClass::Data && !mount.binds_installed_data())
        };
        if !writes_data(&service.spec.task) {
            return None;
        }
        service.volume_node(slot).or_else(|| {
            let tasks = self.tasks_in(service.id, slot).filter(|task| writes_data(&task.spec));
            let ran = tasks.filter(|it| it.started_at.is_some() || it.status.exit_code.is_some());
            ran.max_by_key(|task| task.created)?.node
        })
    }

    /// The only node on which a slot may be filled, because its data is there.
    pub fn required_node(&self, service: &Service, slot: Slot) -> Option<&Node> {
        if !service.spec.may_leave_volumes() {
            return self.member(self.data_node(service, slot)?);
        }
        // A replicated volume is never left behind.
        let sources = self.volumes.sources(service, &service.spec.task, slot);
        let mut bound =
            sources.iter().filter_map(|it| self.volumes.bound(&it.name, &service.spec.name, slot));
        self.member(bound.find(|volume| volume.replication.is_some())?.node)
    }

    /// Whether a task cannot be replaced on another node, even if its own node is lost.
    pub fn is_kept_by_volume(&self, task: &Task) -> bool {
        let required =
            self.service(task.service).and_then(|service| self.required_node(service, task.slot));
        required.is_some_and(|node| task.node == Some(node.id))
    }

    /// Why a volume's data is unavailable and what to do about it; `None` if it is available.
    pub fn volume_outage(&self, volume: &Volume) -> Option<String> {
        if let Some(replication) = volume.replication.as_ref().filter(|it| it.is_imported()) {
            return self.replication_outage(volume, replication);
        }
        let disk = self.disk_at(&volume.copy.name).filter(|_| volume.state == VolumeState::Missing);
        if let Some(outage) = disk.and_then(|(name, disk)| self.disk_outage(name, disk)) {
            return Some(outage);
        }
        let cause = match self.member(volume.node) {
            None if self.awaits_restore(volume) => {
                "the cluster was restored from a backup without it;"
            }
            None => "the node is no longer in the cluster;",
            Some(node) if volume.state == VolumeState::Missing && !node.has_disk() => {
                "the node's data disk is not connected; plug it in, or"
            }
            Some(_) if volume.state == VolumeState::Missing && volume.copy.is_mount => {
                "its disk is not connected; plug it in, or"
            }
            Some(_) if volume.state == VolumeState::Missing => "it is missing from the disk;",
            Some(node) if node.status.state == NodeState::Down => {
                "the node is down; if it will not return,"
            }
            Some(_) => return None,
        };
        let (name, host) = (&volume.copy.name, &volume.hostname);
        Some(format!("waits for volume {name} on {host}: {cause} {}", volume.remedy()))
    }
}
