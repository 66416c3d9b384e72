//! Local volumes, and the standalone containers that mount them.

use std::collections::{BTreeMap, BTreeSet};

use bramble_containers::{VolumeStore, missing_volume_advice};

use crate::{
    container::{Container, MountType},
    engine::Engine,
    error::EngineError,
};

impl Engine {
    /// This node's volume store.
    pub fn volumes(&self) -> VolumeStore {
        VolumeStore::new(self.supervisor().layout().clone())
    }

    /// The names of the containers that mount each volume, whether they run or not.
    pub fn volume_users(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut users: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for container in self.list() {
            for mount in container.mounts.iter().filter(|it| it.kind == MountType::Volume) {
                users.entry(mount.source.clone()).or_default().insert(container.name.clone());
            }
        }
        users
    }

    /// Refuses to start a container on a volume that has vanished since this or another container
    /// ran with it, or that a repair has moved to the trash, because it would get an empty one.
    pub(crate) async fn require_volumes(&self, container: &Container) -> Result<(), EngineError> {
        let containers = self.list();
        let has_been_used = |name: &str| {
            let started = containers.iter().filter(|other| other.state.started_at.is_some());
            let mut mounts = started.flat_map(|other| &other.mounts);
            mounts.any(|mount| mount.kind == MountType::Volume && mount.source == name)
        };
        for mount in container.mounts.iter().filter(|mount| mount.kind == MountType::Volume) {
            let name = &mount.source;
            if has_been_used(name) && self.volumes().find(name).await.is_none() {
                return Err(EngineError::Conflict(missing_volume_advice(name)));
            }
            self.volumes().require_not_displaced(name).await.map_err(EngineError::Conflict)?;
        }
        Ok(())
    }

    /// A container's anonymous volumes that no other container mounts.
    pub(crate) fn exclusive_anonymous_volumes(&self, container: &Container) -> Vec<String> {
        let users = self.volume_users();
        let anonymous = container.mounts.iter();
        let anonymous = anonymous.filter(|it| it.kind == MountType::Volume && it.is_anonymous);
        let is_exclusive = |name: &&String| users.get(*name).is_none_or(|users| users.len() <= 1);
        anonymous.map(|mount| &mount.source).filter(is_exclusive).cloned().collect()
    }
}
