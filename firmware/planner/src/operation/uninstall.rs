//! Uninstalls an application: a restore that empties its volumes, and whose commit removes its stack.
//!
//! The files and the stack's definition become one entry of the trash, so restoring that entry
//! returns the whole application. After the commit, the empty volumes and the networks are removed.

use std::time::Duration;

use bramble_cluster::{
    ClusterState, Labels, NetworkId, STACK_LABEL, StackDeployment, Timestamp, Volume, VolumeId,
    operation::{Operation, OperationStep, Phase, Restore, RestoreSource},
};

use super::{Destination, Next, RestorePlanner, VolumeToRestore};
use crate::data::accesses;

/// How long the removal of the leftovers is tried. A conversion that is running extends it.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(120);

/// Something that an uninstalled application has left, and the step towards its removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leftover {
    /// Convert a replicated volume to a plain one, which takes its trash out of its image.
    Replicas(VolumeId),
    /// Remove an emptied volume.
    Volume(VolumeId),
    /// Remove a network.
    Network(NetworkId),
}

/// Plans the operation, which has no ID yet. Returns `None` if the stack has no data of its own.
///
/// # Errors
/// If one of its volumes is unavailable, or other applications use all of them.
pub fn plan(state: &ClusterState, stack: &str) -> Result<Option<Operation>, String> {
    let mut requested = Vec::new();
    let mut kept = Vec::new();
    let volumes = state.volumes().all().values();
    for volume in volumes.filter(|volume| is_own_data(volume, stack)) {
        let name = &volume.copy.name;
        let users = accesses(state, name, volume.node);
        if let Some(other) = users.iter().find(|access| !access.is_from(stack)) {
            let other = other.application();
            kept.push(format!("{other} uses volume {name}"));
        } else if state.volume_outage(volume).is_some() {
            return Err(format!(
                "volume {name} on {} is unavailable, so its data cannot go to the trash: try again \
                 later, or uninstall {stack} and keep its data",
                volume.hostname
            ));
        } else {
            requested.push(VolumeToRestore {
                name: name.clone(),
                source: RestoreSource::Empty,
                destination: Destination::Existing(volume.copy.id),
                ..VolumeToRestore::default()
            });
        }
    }
    if requested.is_empty() {
        let Some(reason) = kept.first() else { return Ok(None) };
        return Err(format!(
            "{reason}, so nothing of {stack} can go to the trash: remove that application first, or \
             uninstall {stack} and keep its data"
        ));
    }
    let objects = state.secrets_and_configs().values();
    let own_objects = objects.filter(|object| belongs_to(&object.spec.labels, stack));
    let removal = StackDeployment {
        name: stack.to_owned(),
        planned_at: state.version(),
        removed_services: state.services_of(stack).map(|service| service.id).collect(),
        removed_secrets_and_configs: own_objects.map(|object| object.id).collect(),
        ..StackDeployment::default()
    };
    let work =
        Restore { deployment: Some(Box::new(removal)), may_stop: true, ..Restore::default() };
    let mut operation = RestorePlanner::new(state, None).plan(&requested, work)?;
    operation.progress =
        kept.iter().map(|reason| format!("warning: {reason}, so it is kept")).collect();
    Ok(Some(operation))
}

/// The steps after the commit. They stop if the application returns in the meantime.
pub(super) fn finish(state: &ClusterState, operation: &Operation, now: Timestamp) -> Next {
    let mut results =
        Vec::from_iter(operation.stacks.iter().map(|stack| format!("uninstalled {stack}")));
    let has_returned = operation.stacks.iter().any(|stack| {
        state.services_of(stack).next().is_some() || state.operation_on(stack).is_some()
    });
    if has_returned {
        return Next::Record(OperationStep::Enter(Phase::Finished), results);
    }
    let is_late = state.clock_steps().elapsed(operation.updated_at, now) > REMOVAL_TIMEOUT;
    let emptied = operation.parts().iter().filter_map(|part| state.volumes().get(part.existing?));
    for volume in emptied.filter(|volume| state.services_using(volume).is_empty()) {
        let id = volume.copy.id;
        let name = &volume.copy.name;
        let is_available = state.volume_outage(volume).is_none();
        match &volume.replication {
            Some(_) if is_available && !volume.is_usable() => {
                return Next::Wait(format!("removing the second copy of volume {name}"));
            }
            Some(_) if is_available && !is_late => return Next::Remove(Leftover::Replicas(id)),
            Some(_) => results.push(format!(
                "warning: the replicated volume {name} is empty but remains, and holds its part of \
                 the trash entry: before you remove it, run `bramble volume replicate {name} \
                 --replicas 1`"
            )),
            None if is_available && !is_late => return Next::Remove(Leftover::Volume(id)),
            None => results.push(format!(
                "warning: volume {name} is empty but remains: remove it with `bramble volume rm {name}`"
            )),
        }
    }
    let mut networks = state.networks().values().filter(|_| !is_late);
    let own = networks.find(|network| {
        operation.stacks.iter().any(|stack| belongs_to(&network.spec.labels, stack))
    });
    match own {
        Some(network) => Next::Remove(Leftover::Network(network.id)),
        None => Next::Record(OperationStep::Enter(Phase::Finished), results),
    }
}

/// Shared folders, other directories of the administrator, disks and shares are never a stack's own.
fn is_own_data(volume: &Volume, stack: &str) -> bool {
    belongs_to(&volume.copy.labels, stack)
        && !(volume.is_superseded || volume.is_new())
        && !(volume.copy.is_path() || volume.copy.is_mount || volume.path().is_some())
}

fn belongs_to(labels: &Labels, stack: &str) -> bool {
    labels.get(STACK_LABEL).is_some_and(|owner| owner == stack)
}
