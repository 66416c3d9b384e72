//! Plans a node's operations on its local volumes, and when it reports them.
//!
//! The node's map can be arbitrarily stale. A copy is therefore deleted only for a reason that
//! stays true forever: its epoch has been passed over.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    Labels, MigrationPhase, NetworkMap, NodeId, Version, Volume, VolumeCopy, VolumeId, VolumeState,
    is_within, plain_options,
};

/// A copy on this node's disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalCopy {
    /// The copy as the node reports it.
    pub copy: VolumeCopy,
    /// Whether a migration delivered it and no container has mounted it since.
    pub is_untouched: bool,
}

/// An operation on this node's disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StorageStep {
    /// Create an empty volume or directory.
    Create {
        /// Its provisional id, name and labels.
        copy: VolumeCopy,
        /// Its driver options.
        options: Labels,
    },
    /// Give a new id to a clone of another node's volume, so that it can be used in its own right.
    Reidentify(VolumeCopy),
    /// Send a copy to another node, and keep it locked until the migration ends.
    Send {
        /// The local copy.
        copy: VolumeCopy,
        /// The destination.
        to: NodeId,
        /// The epoch of the new copy.
        epoch: u64,
        /// The entry that started the migration.
        started: Version,
    },
    /// Delete a copy that a migration left behind.
    Delete(VolumeCopy),
}

/// Everything that a report depends on. A node reports when this differs from the last report's.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReportBasis {
    survey: Version,
    copies: Vec<VolumeCopy>,
    /// The volumes concerned, with their versions and whether their node is a member.
    known: Vec<(VolumeId, Version, bool)>,
}

impl ReportBasis {
    /// The default basis is that of a cluster that has no volumes to track.
    pub fn new(node: NodeId, map: &NetworkMap, disk: &[LocalCopy]) -> Self {
        let Some(survey) = &map.survey else { return Self::default() };
        let ids: BTreeSet<VolumeId> = disk.iter().map(|local| local.copy.id).collect();
        let known = map.volumes.values().filter(|it| it.node == node || ids.contains(&it.copy.id));
        // A report has no effect on a volume while the node has an image of it.
        let known =
            known.filter(|it| it.replication.is_none() && !survey.is_retiring(node, it.copy.id));
        let known = known.map(|it| (it.copy.id, it.version, map.nodes.contains_key(&it.node)));
        let copies = disk.iter().map(|local| local.copy.clone()).collect();
        Self { survey: survey.version, copies, known: known.collect() }
    }
}

/// The bind mounts that a node looks for.
pub fn paths_to_probe(node: NodeId, map: &NetworkMap) -> BTreeSet<String> {
    let own = map.volumes.values().filter(|it| it.node == node);
    let own = own.filter(|it| !it.users.is_empty() || it.copy.is_shared || it.is_new());
    let surveyed = map.survey.iter().flat_map(|survey| &survey.names);
    // A disk may have come from another node.
    let hostname = map.nodes.get(&node).map_or("", |node_info| &node_info.hostname);
    let disks =
        map.disks.values().filter(|disk| !disk.is_share() && disk.belongs_on(node, hostname));
    let moved = disks.flat_map(|disk| {
        map.volumes.values().filter(|it| it.node != node && is_within(&it.copy.name, &disk.path))
    });
    let names = own.chain(moved).map(|volume| &volume.copy.name).chain(surveyed);
    names.filter(|name| name.starts_with('/')).cloned().collect()
}

/// The operations that bring a node's disk in line with the map.
pub fn plan_storage(node: NodeId, map: &NetworkMap, disk: &[LocalCopy]) -> Vec<StorageStep> {
    let by_name: BTreeMap<_, _> = disk.iter().map(|it| (&it.copy.name, it)).collect();
    let mut steps = Vec::new();
    for volume in map.volumes.values().filter(|volume| volume.node == node) {
        match (&volume.state, by_name.get(&volume.copy.name), volume.migration) {
            (VolumeState::New { options }, None, _) => {
                let (copy, options) = (volume.copy.clone(), plain_options(options));
                steps.push(StorageStep::Create { copy, options });
            }
            (VolumeState::New { .. }, Some(local), _) if is_clone(node, map, local) => {
                steps.push(StorageStep::Reidentify(local.copy.clone()));
            }
            (_, Some(LocalCopy { copy, .. }), Some(migration))
                if migration.phase != MigrationPhase::Stopping && copy.holds(&volume.copy) =>
            {
                let (to, epoch, started) = (migration.to, volume.last_epoch, migration.started);
                steps.push(StorageStep::Send { copy: copy.clone(), to, epoch, started });
            }
            _ => {}
        }
    }
    let obsolete = disk.iter().filter(|local| {
        map.volumes.get(&local.copy.id).is_some_and(|volume| is_obsolete(map, volume, local))
    });
    steps.extend(obsolete.map(|local| StorageStep::Delete(local.copy.clone())));
    steps
}

fn is_clone(node: NodeId, map: &NetworkMap, local: &LocalCopy) -> bool {
    map.volumes.get(&local.copy.id).is_some_and(|volume| {
        !volume.nodes().any(|holder| holder == node)
            && local.copy.epoch <= volume.last_epoch
            && !is_obsolete(map, volume, local)
    })
}

/// A leftover is kept while the current copy is unavailable: it may be all that remains.
fn is_obsolete(map: &NetworkMap, volume: &Volume, local: &LocalCopy) -> bool {
    let epoch = local.copy.epoch;
    let is_arriving = volume.migration.is_some() && epoch == volume.last_epoch;
    let is_aborted = epoch > volume.copy.epoch && epoch <= volume.last_epoch && !is_arriving;
    let is_safe = volume.state == VolumeState::Ready
        && volume.replication.is_none()
        && volume.copy.name == local.copy.name
        && map.nodes.get(&volume.node).is_some_and(|holder| holder.is_ready);
    is_safe && (epoch < volume.copy.epoch || (is_aborted && local.is_untouched))
}
