//! The leader's side of a migration: which volumes move together, and the next step.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    Availability, ClusterState, Command, Migration, MigrationPhase, MigrationStep, Node, NodeId,
    NodeState, Version, Volume, VolumeCommand, VolumeId, VolumeState, shared_folder::SharedPath,
};

use crate::{
    backup::protection::{is_beside, target_of},
    draft::Draft,
    scheduler::filter::{
        inputs::{finds_inputs, missing_input},
        meets,
    },
};

/// A volume cannot be moved to a node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MoveError {
    /// The node is the source.
    #[error("volume {0} is already on node {1}")]
    SameNode(String, String),
    /// The node does not accept tasks.
    #[error("node {0} is down, drained or paused: choose an active node")]
    Inactive(String),
    /// The node runs from memory.
    #[error("node {0} has no usable data partition: see `bramble why {0}`")]
    Diskless(String),
    /// A service's placement excludes the node.
    #[error("service {0} cannot run on node {1}: change its constraints first")]
    Constraint(String, String),
    /// A service would be separated from the files of a read-only bind mount.
    #[error("service {0} reads {1}, which is missing or empty on node {2}: copy it there first")]
    Input(String, String, String),
    /// A global service uses the volume.
    #[error("global service {0} keeps a separate volume {1} on each node, which cannot be moved")]
    Global(String, String),
    /// A service would be separated from a bind mount.
    #[error("bind mount {0} cannot be moved: copy its files into a named volume first")]
    Bind(String),
    /// A service would be separated from a shared folder.
    #[error(
        "the shared folder {0} keeps its applications on its node, and cannot be moved: to replace \
         that node, stop the applications that use {0}, turn on its backups, and back up those \
         applications and {0}; then retire the node without their volumes, and restore those"
    )]
    SharedFolder(String),
    /// The name is taken on the node.
    #[error(
        "node {1} already has a volume {0}, which may hold newer data: switch to it with `bramble \
         volume use {0} --node {1}`, or choose another node"
    )]
    Taken(String, String),
    /// The node cannot hold a replicated volume.
    #[error("DRBD is unavailable on {0}: {1}")]
    NoReplication(String, String),
}

/// The volumes that must move together with `volume`, including itself.
///
/// # Errors
/// If a service that uses them could not run on `to`.
pub fn plan_move<'a>(
    state: &'a ClusterState,
    volume: &'a Volume,
    to: &Node,
) -> Result<Vec<&'a Volume>, MoveError> {
    let host = to.description.hostname.clone();
    if volume.node == to.id {
        return Err(MoveError::SameNode(volume.copy.name.clone(), host));
    }
    if !is_active(to) {
        return Err(MoveError::Inactive(host));
    }
    if !to.has_disk() {
        return Err(MoveError::Diskless(host));
    }
    let mut group = companions(state, volume);
    group.retain(|other| other.node == volume.node);
    for volume in &group {
        let name = volume.copy.name.clone();
        if let Some(shared) = SharedPath::parse(&name).and_then(|path| path.name) {
            return Err(MoveError::SharedFolder(shared.to_owned()));
        }
        if volume.copy.is_path() {
            return Err(MoveError::Bind(name));
        }
        if let Some(reason) = to.replication_obstacle().filter(|_| volume.replication.is_some()) {
            return Err(MoveError::NoReplication(host, reason.to_owned()));
        }
        for service in state.services_using(volume) {
            if service.spec.mode.is_global() {
                return Err(MoveError::Global(service.spec.name.clone(), name));
            }
            if !meets(to, &service.spec.task)
                || state.unmounted_disk(to, &service.spec.task).is_some()
            {
                return Err(MoveError::Constraint(service.spec.name.clone(), host));
            }
            if let Some(path) = missing_input(state, service, to.id)
                && finds_inputs(state, service, volume.node)
            {
                return Err(MoveError::Input(service.spec.name.clone(), path.to_owned(), host));
            }
        }
        if state.volumes().local(&name, to.id).is_some() {
            return Err(MoveError::Taken(name, host));
        }
    }
    Ok(group)
}

/// The node on which to restore a volume so that its services can run, without overwriting
/// another volume of the same name. It avoids the node with the backups.
pub fn best_node_for(state: &ClusterState, volume: &Volume) -> Option<NodeId> {
    let group = companions(state, volume);
    let services: Vec<_> = group.iter().flat_map(|it| state.services_using(it)).collect();
    let is_free = |node: &Node| {
        let local = state.volumes().local(&volume.copy.name, node.id);
        local.is_none_or(|local| local.copy.id == volume.copy.id && local.replication.is_none())
    };
    let is_suitable = |node: &Node| {
        node.has_disk()
            && services.iter().all(|it| {
                meets(node, &it.spec.task) && state.unmounted_disk(node, &it.spec.task).is_none()
            })
    };
    let nodes = state.nodes().values().filter(|it| is_active(it) && is_free(it) && is_suitable(it));
    let targets: Vec<_> = group.iter().filter_map(|volume| target_of(state, volume)).collect();
    let best = nodes.min_by_key(|node| {
        let has_companion = group.iter().any(|it| it.node == node.id);
        let tasks = state.tasks_on(node.id).filter(|task| task.is_alive()).count();
        let has_backups = targets.iter().any(|target| is_beside(state, node, target));
        let has_inputs = services.iter().all(|service| finds_inputs(state, service, node.id));
        let is_original = node.description.hostname == volume.hostname;
        (!has_companion, !has_inputs, !is_original, has_backups, tasks)
    });
    best.map(|node| node.id)
}

/// Takes each migration one step further.
pub(super) fn advance(state: &ClusterState, draft: &mut Draft<'_>) {
    let mut groups: BTreeMap<Version, Vec<(&Volume, Migration)>> = BTreeMap::new();
    for (volume, migration) in
        state.volumes().unsettled().filter_map(|it| Some((it, it.migration?)))
    {
        groups.entry(migration.started).or_default().push((volume, migration));
    }
    for (started, group) in groups {
        if let Some(step) = next_step(state, &group) {
            draft.last_command(Command::Volume(VolumeCommand::StepMigration { started, step }));
        }
    }
}

fn next_step(state: &ClusterState, group: &[(&Volume, Migration)]) -> Option<MigrationStep> {
    let is_down = |id| state.member(id).is_none_or(|node| node.status.state == NodeState::Down);
    let all_in = |phase| group.iter().all(|(_, migration)| migration.phase == phase);
    let abort = |reason: &str| Some(MigrationStep::Abort(reason.to_owned()));
    if group.iter().any(|(_, migration)| is_down(migration.to)) {
        return abort("the destination node went down");
    }
    if all_in(MigrationPhase::Copied) {
        return Some(MigrationStep::Commit);
    }
    if group.iter().any(|(it, _)| is_down(it.node) || it.state == VolumeState::Missing) {
        return abort("the source became unavailable");
    }
    let is_unused = group.iter().all(|(volume, _)| state.tasks_using(volume).next().is_none());
    (all_in(MigrationPhase::Stopping) && is_unused).then_some(MigrationStep::Copy)
}

/// A volume and all that must be on the same node, because some slot mounts them together.
pub(crate) fn companions<'a>(state: &'a ClusterState, volume: &'a Volume) -> Vec<&'a Volume> {
    let volumes = state.volumes();
    let (mut group, mut next) = (vec![volume], 0);
    let mut seen = BTreeSet::<VolumeId>::from([volume.copy.id]);
    while let Some(current) = group.get(next).copied() {
        next += 1;
        for user in &current.users {
            let others: Vec<&Volume> = match state.service_by_name(&user.service) {
                Some(service) => {
                    let sources = volumes.sources(service, &service.spec.task, user.slot);
                    let names = sources.iter().map(|source| &source.name);
                    names.filter_map(|name| volumes.bound(name, &user.service, user.slot)).collect()
                }
                // The service may be deployed again.
                None => {
                    let all = volumes.all().values().map(AsRef::as_ref);
                    all.filter(|it| it.users.contains(user) && !it.copy.is_path()).collect()
                }
            };
            if others.iter().any(|it| it.copy.id == current.copy.id) {
                group.extend(others.into_iter().filter(|it| seen.insert(it.copy.id)));
            }
        }
    }
    group
}

fn is_active(node: &Node) -> bool {
    node.status.state == NodeState::Ready && node.spec.availability == Availability::Active
}
