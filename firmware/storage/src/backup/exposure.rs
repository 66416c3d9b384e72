//! Compares the medium of a volume with that of its backup target.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use bramble_cluster::{BACKUP_TARGET_LABEL, BackupTarget, Labels, Medium, VolumeId};
use bramble_containers::{medium_of_path, medium_of_volume};
use bramble_planner::backup::protection::Loss;
use bramble_threads::blocking;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{context::Backups, source::Source};

/// After this long without a leader's response, the last known rules apply.
const RULES_TIMEOUT: Duration = Duration::from_secs(1);
const ARRIVAL_INTERVAL: Duration = Duration::from_secs(2);

/// Details of a volume's protection that are available only on its node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceFacts {
    /// The ID in the names of its backups, which it has even if the cluster does not track it.
    pub series: String,
    /// Its storage medium.
    pub medium: Medium,
    /// Why backups to its target do not protect it.
    pub risk: Option<String>,
}

impl Backups {
    /// The facts of this node's volumes and bind mounts, by name.
    pub async fn source_facts(&self) -> BTreeMap<String, SourceFacts> {
        let _ = timeout(RULES_TIMEOUT, self.refresh_rules()).await;
        let mut names: BTreeSet<String> = self.usable_volumes().into_values().collect();
        names.extend(self.engine.volumes().list().await.into_iter().map(|volume| volume.name));
        let mut all = BTreeMap::new();
        for name in names {
            let Ok(source) = self.source(&name).await else { continue };
            let (medium, risk) = (self.source_medium(&source).await, self.risk(&source).await);
            all.insert(name, SourceFacts { series: source.series.to_string(), medium, risk });
        }
        all
    }

    /// The medium of a target on this node.
    pub async fn target_medium(&self, target: &BackupTarget) -> Medium {
        match &self.resolved(target).await {
            BackupTarget::Directory(path) => self.path_medium(path.into()).await,
            BackupTarget::Volume { name, .. } => self.volume_medium(name).await,
        }
    }

    /// Why the backups of a source would be lost together with it.
    pub(super) async fn risk(&self, source: &Source) -> Option<String> {
        let target = BackupTarget::parse(source.labels.get(BACKUP_TARGET_LABEL)?)?;
        if self.remote_node(&target) != Ok(None) {
            return None;
        }
        let (node, data) = (self.cluster.node(), self.source_medium(source).await);
        let location = match self.target_medium(&target).await {
            Medium::Memory => "in memory",
            // A backup from or to a missing disk fails, and reports that.
            medium if [&medium, &data].contains(&&Medium::Unknown) => return None,
            medium if Loss::Medium(node, &data).spares(node, &medium) => return None,
            _ => "on the same disk",
        };
        Some(format!("its backup target {target} is {location}"))
    }

    /// Updates the health warnings as soon as a move or restore changes this node's volumes.
    pub(super) async fn review_arrivals(&self) -> ! {
        let mut known = BTreeMap::new();
        loop {
            sleep(ARRIVAL_INTERVAL).await;
            if std::mem::replace(&mut known, self.usable_volumes()) != known {
                let _ = timeout(RULES_TIMEOUT, self.refresh_rules()).await;
                self.review().await;
            }
        }
    }

    /// A volume's driver options. A missing target is created without any.
    pub(super) async fn options(&self, name: &str) -> Labels {
        self.engine.volumes().find(name).await.map(|volume| volume.options).unwrap_or_default()
    }

    /// A volume that does not exist would be on the node's own disk.
    pub(super) async fn volume_medium(&self, name: &str) -> Medium {
        let (options, name) = (self.options(name).await, name.to_owned());
        let layout = self.engine.supervisor().layout().clone();
        blocking(move || medium_of_volume(&layout, &name, &options)).await
    }

    async fn path_medium(&self, path: PathBuf) -> Medium {
        let layout = self.engine.supervisor().layout().clone();
        blocking(move || medium_of_path(&layout, &path)).await
    }

    async fn source_medium(&self, source: &Source) -> Medium {
        match &source.directory {
            Some(directory) => self.path_medium(directory.clone()).await,
            None => self.volume_medium(&source.name).await,
        }
    }

    fn usable_volumes(&self) -> BTreeMap<VolumeId, String> {
        let (map, node) = (self.cluster.map(), self.cluster.node());
        let on_node =
            map.volumes.values().filter(|volume| volume.node == node && volume.is_usable());
        let local = on_node.filter(|volume| !volume.copy.is_shared);
        local.map(|volume| (volume.copy.id, volume.copy.name.clone())).collect()
    }
}
