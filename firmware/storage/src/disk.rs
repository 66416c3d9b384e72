//! The operations on this node's volumes that the planner requests.

use std::{collections::BTreeMap, io, path::Path};

use bramble_cluster::{InputState, Labels, NetworkMap, NodeId, VolumeCopy, chain, path_on_node};
use bramble_containers::{
    ANONYMOUS_LABEL, CreateVolumeError, HoldError, LockedVolume, VolumeError, VolumeIdentity,
    create_host_path, is_disk_missing, probe_volume,
};
use bramble_engine::{Engine, Event};
use bramble_planner::volumes::{LocalCopy, inputs, paths_to_probe};
use bramble_threads::blocking;

use crate::transfer::Outgoing;

/// An operation on a volume failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiskError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Create(#[from] CreateVolumeError),
    #[error(transparent)]
    Lock(#[from] HoldError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error("volume {0} is in use by a container: remove the container first")]
    InUse(String),
    #[error("volume {0} was removed or replaced")]
    Replaced(String),
}

/// This node's volumes and bind mounts.
#[derive(Debug, Clone)]
pub struct Disk {
    /// This node.
    pub node: NodeId,
    /// Its host name.
    pub hostname: String,
    /// Its container engine.
    pub engine: Engine,
}

impl Disk {
    /// The copies to report, and a health warning for each that cannot be read.
    pub(crate) async fn inventory(&self, map: &NetworkMap) -> (Vec<LocalCopy>, Vec<String>) {
        let recorded = |name: &str| {
            map.volumes.values().find(|it| it.node == self.node && it.copy.name == name)
        };
        let layout = self.engine.supervisor().layout();
        let mut volumes = self.engine.volumes().list().await;
        // Anonymous volumes come and go with their containers, unless a service names one.
        volumes.retain(|it| {
            !it.labels.contains_key(ANONYMOUS_LABEL)
                || it.is_unused_copy
                || recorded(&it.name).is_some()
                || map.survey.as_ref().is_some_and(|survey| survey.names.contains(&it.name))
        });
        let named = volumes.into_iter().map(|volume| (volume.name, volume.is_unused_copy));
        let paths = paths_to_probe(self.node, map).into_iter().map(|path| (path, false));
        let (mut copies, mut warnings) = (Vec::new(), Vec::new());
        for (name, is_untouched) in named.chain(paths).collect::<Vec<_>>() {
            let copy = self.probe(&name).await.unwrap_or_else(|error| {
                warnings.push(format!("failed to read volume {name}: {}", chain(&error)));
                // An I/O error is no evidence that the volume is gone.
                recorded(&name).filter(|it| it.is_usable()).map(|it| it.copy.clone())
            });
            let is_used = recorded(&name).is_some_and(|it| !it.users.is_empty());
            let (layout, is_disk) =
                (layout.clone(), copy.as_ref().is_some_and(|it| it.is_mount && !it.is_shared));
            // Its tasks wait, and do not use up their restarts.
            if is_used && is_disk && blocking(move || is_disk_missing(&layout, &name)).await {
                continue;
            }
            copies.extend(copy.map(|copy| LocalCopy { copy, is_untouched }));
        }
        // The catalog would forget a missing volume without users, and a new service would start empty.
        if layout.diskless_marker().exists() {
            let own = map.volumes.values().filter(|it| it.node == self.node && it.users.is_empty());
            let kept = own.filter(|it| {
                it.is_usable() && copies.iter().all(|found| found.copy.name != it.copy.name)
            });
            let kept = Vec::from_iter(
                kept.map(|it| LocalCopy { copy: it.copy.clone(), is_untouched: false }),
            );
            copies.extend(kept);
        }
        (copies, warnings)
    }

    /// The inputs whose state on this node differs from the one in the map.
    pub(crate) async fn changed_inputs(&self, map: &NetworkMap) -> BTreeMap<String, InputState> {
        let mut changed = BTreeMap::new();
        let Some(survey) = &map.survey else { return changed };
        for (path, reports) in &survey.inputs {
            let recorded = reports.get(&self.node).copied();
            let previous = recorded.unwrap_or_default();
            // An I/O error is no evidence that the content is gone.
            let found = self.probe(path).await;
            let state = found.map_or(previous, |copy| inputs::observe(previous, copy.as_ref()));
            if recorded != Some(state) {
                changed.insert(path.clone(), state);
            }
        }
        changed
    }

    pub(crate) async fn create(&self, copy: VolumeCopy, options: Labels) -> Result<(), DiskError> {
        if copy.is_path() {
            let path = path_on_node(&copy.name, self.node, &self.hostname);
            let layout = self.engine.supervisor().layout().clone();
            blocking(move || create_host_path(&layout, Path::new(&path))).await?;
        } else {
            let volume = self.engine.volumes().create(&copy.name, copy.labels, options).await?;
            // A discarded volume may have lost only its data directory.
            blocking(move || bramble_durable::create_dir_all(&volume.path)).await?;
        }
        self.probe(&copy.name).await?.map(drop).ok_or(DiskError::Replaced(copy.name))
    }

    /// Locks a copy for its migration.
    pub(crate) async fn open(
        &self,
        copy: &VolumeCopy,
        epoch: u64,
    ) -> Result<(LockedVolume, Outgoing), DiskError> {
        let lock = self.lock(copy).await?;
        let volume = self.engine.volumes().find(&copy.name).await;
        let volume = volume.ok_or_else(|| DiskError::Replaced(copy.name.clone()))?;
        let identity = VolumeIdentity { id: copy.id, epoch };
        Ok((lock, blocking(move || Outgoing::new(volume, identity)).await))
    }

    pub(crate) async fn delete(&self, copy: &VolumeCopy) -> Result<(), DiskError> {
        let lock = self.lock(copy).await?;
        blocking(move || lock.remove_migrated()).await?;
        let attributes = [("driver".to_owned(), "local".to_owned())].into();
        self.engine.emit(Event::new("volume", "destroy", &copy.name, attributes));
        Ok(())
    }

    /// Locks exactly this copy, provided that no container uses it.
    async fn lock(&self, copy: &VolumeCopy) -> Result<LockedVolume, DiskError> {
        let lock = self.engine.supervisor().hold_volume(&copy.name).await?;
        if !self.probe(&copy.name).await?.is_some_and(|found| found.holds(copy)) {
            return Err(DiskError::Replaced(copy.name.clone()));
        }
        if self.engine.volume_users().contains_key(&copy.name) || !lock.users().await.is_empty() {
            return Err(DiskError::InUse(copy.name.clone()));
        }
        Ok(lock)
    }

    async fn probe(&self, name: &str) -> io::Result<Option<VolumeCopy>> {
        let (Self { node, hostname, engine }, name) = (self.clone(), name.to_owned());
        blocking(move || probe_volume(engine.supervisor().layout(), (node, &hostname), &name)).await
    }
}
