//! The data on this node that can be backed up: named volumes and bind mounts.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bramble_cluster::{Labels, NodeId, VolumeCopy, VolumeId, VolumeState, path_on_node};
use bramble_containers::{DiskPath, LockedVolume, VolumeStore, host_path, probe_volume};
use bramble_planner::backup::{LOCKED_KEY, effective_labels, scheduled_stacks};
use tokio::{sync::Mutex, time::timeout};

use super::{
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot},
};

const LOCK_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node spends measuring its bind mounts.
const SIZE_TIMEOUT: Duration = Duration::from_secs(1);
/// Held while they are measured, so that a hung disk occupies only one thread.
static MEASURING: Mutex<()> = Mutex::const_new(());

#[derive(Debug, Clone, Default)]
pub(super) struct Source {
    pub(super) id: VolumeId,
    /// See [`series_of`].
    pub(super) series: VolumeId,
    /// A volume name, or the absolute path of a bind mount.
    pub(super) name: String,
    /// Its labels, merged with its service's.
    pub(super) labels: Labels,
    /// The host directory behind a bind mount or a volume with bind options.
    pub(super) directory: Option<PathBuf>,
    /// Whether it is a disk or a network share.
    pub(super) is_file_system: bool,
}

/// The ID in the names of a volume's backups, which scopes their retention and history.
///
/// A bind mount's own ID follows from its node and path, so a new directory at that path inherits
/// it. Its series must differ, or its backups would expire those of the data that was lost.
pub fn series_of(node: NodeId, copy: &VolumeCopy) -> VolumeId {
    if copy.is_path() { VolumeId::derive(node, &copy.name, copy.fingerprint) } else { copy.id }
}

impl Source {
    /// The command in a label. An empty label turns an inherited command off.
    pub(super) fn command(&self, label: &str) -> Option<&str> {
        self.labels.get(label).map(String::as_str).filter(|command| !command.is_empty())
    }
}

impl Backups {
    /// The sizes of this node's bind mounts, except for shares and those that take too long to count.
    pub async fn bind_sizes(&self) -> BTreeMap<String, u64> {
        let mut binds = BTreeMap::new();
        for volume in self.cluster.map().volumes.values() {
            if volume.copy.is_path()
                && let Ok(source) = self.bind_source(&volume.copy.name)
                && !source.is_file_system
            {
                binds.insert(source.name, source.directory);
            }
        }
        let measured = timeout(2 * SIZE_TIMEOUT, async move {
            let lock = MEASURING.lock().await;
            on_thread(move || {
                let _guard = lock;
                let share = SIZE_TIMEOUT / u32::try_from(binds.len().max(1)).unwrap_or(u32::MAX);
                let sizes = binds.into_iter().filter_map(|(name, directory)| {
                    Some((name, VolumeStore::measure(directory?, Instant::now() + share)?))
                });
                Ok(sizes.collect::<BTreeMap<_, _>>())
            })
            .await
        });
        measured.await.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// Fetches the services' rules. If that fails, the last known rules stay in effect.
    pub(super) async fn refresh_rules(&self) -> Result<()> {
        self.state.record_encryption(&self.cluster.map()).await;
        let rules = self.cluster.rules().await?;
        let update = self.state.update(|saved| {
            let stacks: Vec<_> = rules.values().flat_map(scheduled_stacks).collect();
            saved.stacks.retain(|stack, _| stacks.contains(&stack.as_str()));
            saved.rules = rules;
        });
        update.await;
        Ok(())
    }

    /// Finds a source, with rules that are as current as the cluster allows.
    pub(super) async fn current_source(&self, name: &str) -> Result<Source> {
        if let Err(error) = self.refresh_rules().await {
            tracing::debug!(%error, "using the last known backup rules");
        }
        self.source(name).await
    }

    /// [`Self::current_source`], once no operation locks its application.
    pub(super) async fn unlocked_source(&self, name: &str) -> Result<Source> {
        let mut source = self.current_source(name).await?;
        while source.labels.contains_key(LOCKED_KEY) {
            tokio::time::sleep(LOCK_POLL_INTERVAL).await;
            self.refresh_rules().await?;
            source = self.source(name).await?;
        }
        Ok(source)
    }

    pub(super) async fn source(&self, name: &str) -> Result<Source> {
        if name.starts_with('/') {
            return self.bind_source(name);
        }
        let missing = || BackupError::NotFound(format!("get {name}: no such volume"));
        let volume = self.engine.volumes().find(name).await.ok_or_else(missing)?;
        let identity = self.engine.volumes().identity(name).await;
        let mut flags = volume.options.get("o").into_iter().flat_map(|flags| flags.split(','));
        let is_bind = flags.any(|flag| matches!(flag, "bind" | "rbind"));
        let device = volume.options.get("device").filter(|_| is_bind);
        let id = identity.map_err(cannot("read the volume's id"))?.id;
        Ok(Source {
            id,
            series: id,
            name: name.to_owned(),
            labels: effective_labels(&self.state.saved().rules, name, &volume.labels),
            directory: device.map(|device| self.bind_directory(device)),
            is_file_system: !is_bind && !volume.options.is_empty(),
        })
    }

    /// Only paths that the cluster knows as volumes of this node are accessible.
    fn bind_source(&self, name: &str) -> Result<Source> {
        let (map, node) = (self.cluster.map(), self.cluster.node());
        let local = map.volumes.values().filter(|it| it.node == node && it.copy.name == name);
        let volume = local.max_by_key(|it| it.state == VolumeState::Ready).ok_or_else(|| {
            BackupError::NotFound(format!(
                "{name} is not a tracked bind mount on this node; a service must have used it, \
                 with all nodes updated. For a new stack, make it a relative path and use `bramble \
                 stack deploy --data`"
            ))
        })?;
        if volume.state != VolumeState::Ready {
            return Err(missing_bind(name));
        }
        Ok(Source {
            id: volume.copy.id,
            series: series_of(node, &volume.copy),
            name: name.to_owned(),
            labels: effective_labels(&self.state.saved().rules, name, &volume.copy.labels),
            directory: Some(self.bind_directory(name)),
            is_file_system: volume.copy.is_shared,
        })
    }

    /// Fails if a bind's disk has disappeared since it was last reported to the cluster. Backups of
    /// the empty mount point would expire the good ones. Returns the series of the data that is
    /// there now.
    pub(super) async fn require_present(&self, source: &Source) -> Result<VolumeId> {
        let known = self.cluster.map().volumes.get(&source.id).cloned();
        let Some(known) = known.filter(|volume| volume.copy.is_path()) else {
            return Ok(source.series);
        };
        let layout = self.engine.supervisor().layout().clone();
        let series = on_thread(move || {
            let name = &known.copy.name;
            let found = probe_volume(&layout, (known.node, &known.hostname), name);
            let found = found.map_err(cannot(format!("read {name}")))?;
            let found = found.filter(|copy| copy.holds(&known.copy));
            found.map(|copy| series_of(known.node, &copy)).ok_or_else(|| missing_bind(name))
        });
        let series = series.await?;
        if series != source.series {
            self.engine.supervisor().recheck_volumes();
        }
        Ok(series)
    }

    /// Where a bind source is on this node, or would be created.
    pub(super) fn bind_directory(&self, name: &str) -> PathBuf {
        let (map, node) = (self.cluster.map(), self.cluster.node());
        let path = path_on_node(name, node, map.nodes.get(&node).map_or("", |it| &it.hostname));
        let layout = self.engine.supervisor().layout();
        let on_disk = DiskPath::of(layout, Path::new(&path)).map(|it| it.path);
        on_disk.or_else(|| host_path(layout, Path::new(&path))).unwrap_or_else(|| {
            match layout.paths() {
                paths if paths.is_dir() => paths.join(path.trim_start_matches('/')),
                _ => path.into(),
            }
        })
    }

    /// Keeps containers from starting on a source, and makes its files accessible.
    pub(super) async fn hold(&self, source: &Source) -> Result<LockedVolume> {
        let supervisor = self.engine.supervisor();
        Ok(match &source.directory {
            Some(directory) => {
                supervisor.reserve_volume(&source.name, Some(directory.clone())).await?
            }
            None => supervisor.hold_volume(&source.name).await?,
        })
    }
}

fn missing_bind(path: &str) -> BackupError {
    BackupError::NotFound(format!("{path} is missing: check that its disk is mounted"))
}
