//! Relates the parts of a restore to the volumes and services of the cluster.

use bramble_cluster::{
    ClusterState, Service, ServiceMode, Slot, Volume, VolumeId,
    operation::{RestorePart, RestoreSource},
};

use crate::backup::{Lineage, offsite::descends_from};

/// The part that overwrites `volume`, replaces it if it is unavailable, or creates one.
pub(super) fn part_for(
    state: &ClusterState,
    name: &str,
    volume: Option<&Volume>,
    source: RestoreSource,
) -> RestorePart {
    let mut part = RestorePart { name: name.to_owned(), source, ..RestorePart::default() };
    if let Some(volume) = volume {
        match state.volume_outage(volume) {
            Some(_) => part.replaces = Some(volume.copy.id),
            None => part.existing = Some(volume.copy.id),
        }
        (part.node, part.labels) = (volume.node, volume.copy.labels.clone());
        Lineage::extend(&mut part.labels, part.replaces, part.source.backup_name().as_ref());
        // An off-site backup has no file name, and a new directory without a lineage seems empty.
        if volume.copy.is_path() && matches!(part.source, RestoreSource::Offsite { .. }) {
            Lineage::extend(&mut part.labels, Some(volume.copy.id), None);
        }
    }
    part
}

/// The volume that a part overwrites or replaces.
pub(super) fn origin<'a>(state: &'a ClusterState, part: &RestorePart) -> Option<&'a Volume> {
    state.volumes().get(part.existing.or(part.replaces)?)
}

/// The services that will see a part's data, each with one such slot.
pub(super) fn users<'a>(state: &'a ClusterState, part: &RestorePart) -> Vec<(&'a Service, Slot)> {
    let (volumes, origin) = (state.volumes(), origin(state, part));
    let find = |service: &'a Service| {
        let name = &service.spec.name;
        let bound = origin.into_iter().flat_map(|volume| &volume.users);
        let bound = bound.filter(|user| user.service == *name).map(|user| user.slot);
        let replicas = match service.spec.mode {
            ServiceMode::Replicated { replicas } => replicas.max(1),
            _ => 1,
        };
        let sees_part = |slot: &Slot| {
            volumes.sources(service, &service.spec.task, *slot).iter().any(|source| {
                let own = volumes.bound(&source.name, name, *slot);
                let is_elsewhere =
                    own.zip(origin).is_some_and(|(own, meant)| own.node != meant.node);
                let only_reads_above =
                    source.mount.is_read_only && source.name.len() < part.name.len();
                part.overlaps(&source.name) && !is_elsewhere && !only_reads_above
            })
        };
        Some((service, bound.chain((1..=replicas).map(Slot::Replica)).find(sees_part)?))
    };
    let mut found: Vec<_> = state.services().values().filter_map(|service| find(service)).collect();
    found.sort_by_key(|(service, _)| &service.spec.name);
    found
}

/// The volume that a slot is bound to, or would be bound to.
pub(super) fn slot_volume<'a>(
    state: &'a ClusterState,
    service: &Service,
    slot: Slot,
    name: &str,
) -> Option<&'a Volume> {
    let unbound = || current(state, name, None).ok()?;
    state
        .volumes()
        .bound(name, &service.spec.name, slot)
        .or_else(unbound)
        .filter(|volume| !volume.copy.is_shared)
}

/// The volume that a name currently resolves to.
pub(super) fn current<'a>(
    state: &'a ClusterState,
    name: &str,
    saved: Option<VolumeId>,
) -> Result<Option<&'a Volume>, String> {
    let is_saved = |volume: &Volume| saved.is_some_and(|id| descends_from(volume, id));
    let mut candidates: Vec<_> = state.volumes().named(name).collect();
    // A path that no service has used may be an unrelated directory.
    candidates.retain(|volume| {
        !volume.is_superseded
            && (!volume.copy.is_path() || !volume.users.is_empty() || is_saved(volume))
    });
    let criteria: [&dyn Fn(&Volume) -> bool; 4] = [
        &|volume| !state.services_using(volume).is_empty(),
        &|volume| !volume.users.is_empty(),
        &is_saved,
        &|volume| is_saved(volume) && state.volume_outage(volume).is_none(),
    ];
    for criterion in criteria {
        if candidates.iter().any(|volume| criterion(volume)) {
            candidates.retain(|volume| criterion(volume));
        }
    }
    match candidates[..] {
        [] | [_] => Ok(candidates.pop()),
        _ => Err(format!(
            "volume {name} exists on several nodes: choose one with `bramble volume use {name} --node NODE`"
        )),
    }
}
