//! What only one node has, and where it can go.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    Availability, BackupTarget, ClusterState, DIRECTORY_LABEL, Image, Node, NodeId, NodeState,
    Timestamp, Volume, VolumeId,
};

use super::Retirement;
use crate::{
    backup::{protection::backup_node, targets},
    node_changes::{held_by, is_only_copy},
    protection::targets::TARGET_VOLUME,
    references::references,
    volumes::{MoveError, companions, plan_move},
};

/// The data and backups that the cluster would give up by removing a node now.
pub fn losses(state: &ClusterState, node: &Node) -> Vec<String> {
    let mut losses = Vec::new();
    for volume in held_by(state, node.id).filter(|volume| is_only_copy(state, volume, node.id)) {
        let name = &volume.copy.name;
        let users = state.services_using(volume);
        let users = Vec::from_iter(users.iter().map(|user| user.spec.name.as_str())).join(", ");
        losses.push(if is_backup_store(state, volume) {
            format!("the backups in volume {name}")
        } else if users.is_empty() || volume.is_superseded {
            format!("volume {name}")
        } else {
            format!("volume {name}, which {users} will wait for until it is restored or discarded")
        });
    }
    let saved_here = names_of(saved_on(state, node.id));
    losses.extend(saved_here.map(|names| format!("the backup target of {names}")));
    losses.extend(disks(state, node).map(|name| format!("disk {name}")));
    losses
}

/// The volumes that send their backups to a node.
pub(super) fn saved_on(state: &ClusterState, node: NodeId) -> impl Iterator<Item = &Volume> {
    let volumes = state.volumes().all().values().map(|volume| &**volume);
    volumes.filter(move |volume| !volume.is_superseded && backup_node(state, volume) == Some(node))
}

/// The names of some volumes as a list, if there are any.
pub(super) fn names_of<'a>(volumes: impl Iterator<Item = &'a Volume>) -> Option<String> {
    let names = BTreeSet::from_iter(volumes.map(|volume| volume.copy.name.as_str()));
    (!names.is_empty()).then(|| Vec::from_iter(names).join(", "))
}

/// The checkpoints of updates that have files on a node: the stack of each, by its operation's ID.
/// They do not follow a volume that moves, unless it is replicated.
pub fn checkpoints(state: &ClusterState, node: NodeId, now: Timestamp) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for stack in state.stacks().keys() {
        let Some(operation) = state.checkpoint_of(stack, now) else { continue };
        let here = operation.parts().iter().filter(|part| part.node == node);
        let mut volumes = here.filter_map(|part| state.volumes().get(part.existing?));
        if volumes.any(|volume| volume.replication.is_none()) {
            found.insert(operation.id.to_string(), stack.clone());
        }
    }
    found
}

/// Whether no service uses a volume, and backups are or were sent to it.
pub(super) fn is_backup_store(state: &ClusterState, volume: &Volume) -> bool {
    let is_named = |target: &String| {
        matches!(BackupTarget::parse(target), Some(BackupTarget::Volume { name, .. })
            if name == volume.copy.name)
    };
    volume.users.is_empty()
        && (volume.copy.name == TARGET_VOLUME || targets(state).iter().any(is_named))
}

/// The volumes whose data, or whose primary, is on a node.
pub(super) fn volumes(state: &ClusterState, node: NodeId) -> impl Iterator<Item = &Volume> {
    held_by(state, node).filter(move |volume| {
        volume.node == node && (volume.replication.is_some() || is_only_copy(state, volume, node))
    })
}

/// Whether a retirement has to move or restore a volume of a node.
pub fn holds_data(state: &ClusterState, node: NodeId, id: VolumeId) -> bool {
    volumes(state, node).any(|volume| volume.copy.id == id)
}

/// The volumes that stand for a network share. A successor needs them as backup targets.
pub(super) fn shares(state: &ClusterState, node: NodeId) -> impl Iterator<Item = &Volume> {
    let all = state.volumes().on_node(node);
    all.filter(|volume| volume.copy.is_shared && volume.copy.is_mount && volume.users.is_empty())
}

/// The replicated volumes whose second copy is on a node.
pub(super) fn second_copies(state: &ClusterState, node: NodeId) -> impl Iterator<Item = &Volume> {
    held_by(state, node).filter(move |volume| volume.node != node && volume.replication.is_some())
}

/// Whether another node can get the second copy that `node` has, or is left with.
pub(super) fn can_rebuild(
    state: &ClusterState,
    volume: &Volume,
    node: NodeId,
    primary: NodeId,
) -> bool {
    let mut others = active_nodes(state).filter(|other| ![node, primary].contains(&other.id));
    !volume.is_superseded
        && others.any(|other| {
            let local = state.volumes().local(&volume.copy.name, other.id);
            other.replication_obstacle().is_none()
                && local.is_none_or(|local| local.copy.id == volume.copy.id)
        })
}

/// The adopted disks of a node.
pub(super) fn disks<'a>(
    state: &'a ClusterState,
    node: &'a Node,
) -> impl Iterator<Item = &'a String> {
    let own = state.disks().iter().filter(|(_, disk)| {
        !disk.is_share() && disk.belongs_on(node.id, &node.description.hostname)
    });
    own.map(|(name, _)| name)
}

/// The images that the cluster needs or a user has named, and that no other ready node has.
pub(super) fn images(state: &ClusterState, node: NodeId) -> Vec<&Image> {
    let needed = references(state).images(state);
    let is_other = |holder: &NodeId| *holder != node && is_ready(state, *holder);
    let all = state.images().values().map(|image| &**image);
    let only_here =
        all.filter(|image| image.holders.contains(&node) && !image.holders.iter().any(is_other));
    only_here
        .filter(|image| needed.contains(&image.digest) || image.named_at != Timestamp::default())
        .collect()
}

/// Where a volume goes; `None` if its backups are copied into the successor's volume of that name.
pub(super) fn destination(
    state: &ClusterState,
    volume: &Volume,
    retirement: &Retirement,
    successor: &Node,
) -> Result<Option<NodeId>, String> {
    let is_store = retirement.stores.contains(&volume.copy.name);
    let is_taken = state.volumes().local(&volume.copy.name, successor.id).is_some();
    if is_store && volume.is_superseded {
        return Ok(None);
    }
    if !is_store && is_backup_store(state, volume) && (is_taken || volume.is_superseded) {
        let reason = "another node has a volume of this name, so only backups can be copied: save \
                      its other files with `bramble volume cp`";
        return Err(reason.to_owned());
    }
    if volume.is_superseded {
        return Err("it is an earlier copy that no service uses: remove it".to_owned());
    }
    if let Some(mount) = companions(state, volume).into_iter().find(|other| is_device(other)) {
        return Err(format!(
            "the driver options of {} mount a directory or device of the node: copy its files \
             into a volume without options",
            mount.copy.name
        ));
    }
    let fits = |node: &Node| plan_move(state, volume, node).map(|_| Some(node.id));
    let second = state.failover_node(volume).and_then(|id| state.member(id));
    if let Some(Ok(found)) = second.filter(|_| !retirement.is_named).map(fits) {
        return Ok(found);
    }
    match fits(successor) {
        Err(MoveError::Taken(..)) if is_store => Ok(None),
        Err(error) => {
            let others = active_nodes(state).filter(|_| !retirement.is_named);
            others.map(fits).find_map(Result::ok).ok_or_else(|| error.to_string())
        }
        Ok(found) => Ok(found),
    }
}

/// Whether a move would carry only a volume's options, and leave its files behind.
fn is_device(volume: &Volume) -> bool {
    let is_copied =
        volume.replication.is_some() || volume.copy.labels.contains_key(DIRECTORY_LABEL);
    volume.copy.is_mount && !volume.copy.is_shared && !is_copied
}

pub(super) fn active_nodes(state: &ClusterState) -> impl Iterator<Item = &Node> {
    state.task_nodes().map(|node| &**node).filter(|node| {
        is_ready(state, node.id)
            && node.spec.availability == Availability::Active
            && node.has_disk()
    })
}

pub(super) fn is_ready(state: &ClusterState, node: NodeId) -> bool {
    state.member(node).is_some_and(|node| node.status.state == NodeState::Ready)
}
