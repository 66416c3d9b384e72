//! Mounts that request replication. The leader converts and grows their volumes, whether those are
//! new, existing or restored.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    Activity, ActivityScope, ClusterState, DataSource, ReplicationCommand, ReplicationPhase,
    Service, ServiceId, Volume, VolumeId,
};

/// The conversions and enlargements that are due. One that failed is repeated only after its
/// service has been updated.
pub(super) fn commands(state: &ClusterState) -> BTreeMap<VolumeId, ReplicationCommand> {
    let volumes = state.volumes();
    let mut sizes = BTreeSet::new();
    for service in requesters(state) {
        let slots: BTreeSet<_> = state.tasks_of(service.id).map(|task| task.slot).collect();
        for slot in slots {
            for source in volumes.sources(service, &service.spec.task, slot) {
                if let Some(size) = source.mount.replicated_size()
                    && let Some(volume) = volumes.bound(&source.name, &service.spec.name, slot)
                    && (volume.replication_error.is_empty()
                        || service.spec_version > volume.version)
                    && is_due(state, volume, size)
                {
                    sizes.insert((volume.copy.id, volume.version, size));
                }
            }
        }
    }
    // The largest size of a volume comes last, and wins.
    sizes
        .into_iter()
        .map(|(id, version, size)| (id, ReplicationCommand::Enable { id, version, size }))
        .collect()
}

/// Why a task with this mount may neither be placed nor keep running. A task that only waits for a
/// mount, or for the import that it requested, is placed and withheld instead.
pub(crate) fn blockage(
    state: &ClusterState,
    source: &DataSource<'_>,
    volume: &Volume,
) -> Option<String> {
    let is_requested = source.mount.replicated_size().is_some();
    let Some(replication) = &volume.replication else {
        if !is_requested && state.awaits_replication(volume) {
            return Some(format!("waits for {}, which is being converted", source.name));
        }
        if !is_requested || volume.is_new() {
            return None;
        }
        let reason = match volume.replication_error.as_str() {
            "" => state.conversion_obstacle(volume)?,
            error => format!("{error}; to try again, use `bramble volume replicate`"),
        };
        return Some(format!("volume {} cannot be replicated: {reason}", source.name));
    };
    let is_converting = replication.phase != ReplicationPhase::Active
        && (replication.is_imported() || !is_requested);
    let has_failed = replication.copies.get(&volume.node).is_some_and(|it| it.failure.is_some());
    let is_blocked =
        is_converting || has_failed || replication.handover.is_some() || replication.needs_consent;
    is_blocked.then(|| state.replication_wait(volume))?
}

/// The services that use or request a replicated volume.
pub(crate) fn dependents(state: &ClusterState) -> impl Iterator<Item = ServiceId> {
    let users = state.volumes().replicated().flat_map(|(volume, _)| &volume.users);
    let users = users.filter_map(|user| state.service_by_name(&user.service));
    users
        .chain(requesters(state))
        .chain(crate::protection::dependents(state))
        .map(|service| service.id)
}

fn requesters(state: &ClusterState) -> impl Iterator<Item = &Service> {
    let services = state.services().values().map(|service| &**service);
    services.filter(|it| {
        it.spec.task.container.mounts.iter().any(|mount| mount.replicated_size().is_some())
    })
}

fn is_due(state: &ClusterState, volume: &Volume, size: u64) -> bool {
    match &volume.replication {
        Some(it) => it.phase == ReplicationPhase::Active && size > it.size,
        None => {
            volume.is_usable()
                && state.volume_outage(volume).is_none()
                && state.conversion_obstacle(volume).is_none()
                && state
                    .check_start(Activity::Conversion, &ActivityScope::of_volumes([volume]))
                    .is_ok()
        }
    }
}
