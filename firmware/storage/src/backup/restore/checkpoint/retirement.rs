//! Keeps a checkpoint as a spare, and deletes the spares that are no longer worth their space.

use std::{collections::BTreeSet, io, path::Path};

use bramble_cluster::VolumeId;
use bramble_containers::Layout;
use bramble_durable::if_exists;
use bramble_planner::operation::update::spare::is_orphaned;

use super::{
    Checkpoint,
    spare::{Spare, SpareRecord, has_headroom},
    store::Store,
};
use crate::{
    backup::{
        context::{Backups, on_thread},
        error::{Result, cannot},
    },
    trash::Trash,
    tree,
};

impl Backups {
    /// Deletes the spare checkpoints whose disk is filling up, or whose volume has left this node.
    pub async fn sweep_spares(&self) -> Result<()> {
        let layout = self.engine.supervisor().layout().clone();
        let map = self.cluster.map();
        let node = self.cluster.node();
        on_thread(move || {
            sweep(&layout, |volume| is_orphaned(&map, node, volume))
                .map_err(cannot("delete a spare checkpoint"))
        })
        .await
    }

    /// Deletes the spare checkpoints of a stack, and returns whether this node had any.
    pub async fn discard_spares(&self, stack: String) -> Result<bool> {
        let layout = self.engine.supervisor().layout().clone();
        on_thread(move || discard(&layout, &stack).map_err(cannot("delete a spare checkpoint")))
            .await
    }
}

impl Checkpoint {
    /// Makes it a spare if possible. No rollback can use it afterwards. It must still be discarded.
    pub async fn retire(&self, stack: String) -> Result<()> {
        let Some(volume) = self.volume.part.existing else { return Ok(()) };
        self.volume.require_expected().await?;
        for warning in self.resume().await? {
            tracing::warn!(volume = self.store.name, "{warning}");
        }
        self.on_disk("keep a spare checkpoint", move |store| store.retire(volume, stack)).await
    }
}

impl Store {
    pub(super) fn retire(&self, volume: VolumeId, stack: String) -> io::Result<()> {
        let Some(_lock) = if_exists(self.lock())? else { return Ok(()) };
        // In a mount point, the application would see the spare, which would outlast its volume.
        if !self.is_copied() || self.staging.is_inside() || !self.is_unused()? {
            return Ok(());
        }
        self.delete_spares()?;
        let home = self.spare_home();
        let staging = self.staging.file("");
        if !has_headroom(&staging, home != self.layout.volumes())? {
            return Ok(());
        }
        let mut record =
            SpareRecord { name: self.name.clone(), volume, stack, bytes: 0, inodes: 0 };
        let mut linked = BTreeSet::new();
        tree::walk(&staging, Path::new(""), &mut |_, found| {
            if tree::kind(found).is_dir() || found.stx_nlink == 1 || linked.insert(found.stx_ino) {
                record.bytes += found.stx_blocks * 512;
                record.inodes += 1;
            }
            Ok(true)
        })?;
        Spare::create(&home, &staging, &self.key, &record)
    }
}

/// A failing disk does not keep the others from being swept.
pub(super) fn sweep(layout: &Layout, has_left: impl Fn(VolumeId) -> bool) -> io::Result<()> {
    let volumes = layout.volumes();
    let has_volume = |record: &SpareRecord| {
        let exists = record.name.starts_with('/') || volumes.join(&record.name).exists();
        exists && !has_left(record.volume)
    };
    let mut result = Ok(());
    for home in Trash::new(layout).homes()? {
        let is_replicated = home != volumes;
        for spare in Spare::list(&home) {
            let is_useful =
                spare.record.as_ref().is_some_and(|record| is_replicated || has_volume(record));
            if !is_useful || !has_headroom(&spare.directory, is_replicated).unwrap_or(true) {
                tracing::info!(path = ?spare.directory, "deleting a spare checkpoint");
                if let Err(error) = spare.delete() {
                    result = Err(error);
                }
            }
        }
    }
    result
}

pub(super) fn discard(layout: &Layout, stack: &str) -> io::Result<bool> {
    let homes = Trash::new(layout).homes()?;
    let mut spares = Vec::from_iter(homes.iter().flat_map(|home| Spare::list(home)));
    spares.retain(|spare| spare.record.as_ref().is_some_and(|record| record.stack == stack));
    spares.iter().try_for_each(Spare::delete)?;
    Ok(!spares.is_empty())
}
