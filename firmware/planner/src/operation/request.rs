//! Turns a request to restore volumes into an operation: what is overwritten, created and stopped.

use std::{collections::BTreeSet, path::Path};

use bramble_cluster::{
    ClusterState, Labels, NodeId, RESTORED_FROM_LABEL, Service, ServiceMode, Slot, Volume,
    VolumeId,
    operation::{Operation, Restore, RestorePart, RestoreSource, Work},
};

use super::{dump, placement};
use crate::backup::{
    Lineage,
    offsite::{descends_from, has_copy},
};

/// A volume to restore.
#[derive(Debug, Clone, Default)]
pub struct WantedVolume {
    /// The volume name or bind path to restore to.
    pub name: String,
    /// The volume's ID when it was saved; `None` for a copy under another name.
    pub saved: Option<VolumeId>,
    /// The labels of a volume that has to be created and replaces none.
    pub labels: Labels,
    /// The data.
    pub source: RestoreSource,
    /// Which volume of that name is meant.
    pub destination: Destination,
}

/// Which volume of a name a restore writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Destination {
    /// The one that services use, a successor if that is unavailable, or else a new one.
    #[default]
    Current,
    /// This available volume.
    Existing(VolumeId),
    /// A successor of this unavailable volume.
    Successor(VolumeId),
}

/// Plans the restores of one request.
#[derive(Debug)]
pub struct RestorePlanner<'a> {
    /// The state with the services that will use the data, even if they do not exist yet.
    state: &'a ClusterState,
    /// The node for new volumes, if the owner chose one.
    node: Option<NodeId>,
    placed: Vec<RestorePart>,
}

impl<'a> RestorePlanner<'a> {
    /// A planner for a state that includes any deployment or import.
    pub const fn new(state: &'a ClusterState, node: Option<NodeId>) -> Self {
        Self { state, node, placed: Vec::new() }
    }

    /// Completes `work` with volumes that are restored together. The operation has no ID yet.
    ///
    /// # Errors
    /// With the reason and its remedy.
    pub fn plan(
        &mut self,
        wanted: &[WantedVolume],
        mut work: Restore,
    ) -> Result<Operation, String> {
        let parts = wanted.iter().map(|volume| self.resolve(volume, work.may_stop));
        let mut parts = parts.collect::<Result<Vec<_>, _>>()?;
        dump::assign_loaders(self.state, &mut parts)?;
        parts.sort_by(|one, other| one.name.cmp(&other.name));
        let mut placed = self.placed.clone();
        for mut part in parts {
            if part.existing.is_none() {
                part.node = placement::choose(self.state, &part, &placed, self.node)?;
            }
            let is_above = |other: &&RestorePart| {
                other.node == part.node && Path::new(&part.name).starts_with(&other.name)
            };
            if let Some(parent) = work.parts.iter().find(is_above) {
                if parent.name == part.name
                    || (parent.loader.is_some() && parent.loader != part.loader)
                {
                    return Err(format!(
                        "several backups would overwrite volume {}: restore one of them",
                        part.name
                    ));
                }
                (part.source, part.loader) = (RestoreSource::Parent, None);
            }
            placed.push(part.clone());
            work.parts.push(part);
        }
        self.placed = placed;
        let mut operation = Operation::default();
        operation.stacks.extend(work.deployment.iter().map(|deployment| deployment.name.clone()));
        for (service, _) in work.parts.iter().flat_map(|part| users(self.state, part)) {
            match service.spec.stack() {
                Some(stack) => operation.stacks.insert(stack.to_owned()),
                None => operation.services.insert(service.spec.name.clone()),
            };
        }
        operation.work = Work::Restore(work);
        operation.progress.extend(self.untouched(&operation));
        Ok(operation)
    }

    /// Fails if [`Self::plan`] would refuse a volume, whatever it is restored with.
    pub fn check(&self, wanted: &WantedVolume, may_stop: bool) -> Result<(), String> {
        let part = self.resolve(wanted, may_stop)?;
        if part.source.is_dump() { dump::loader(self.state, &part).map(drop) } else { Ok(()) }
    }

    fn resolve(&self, wanted: &WantedVolume, may_stop: bool) -> Result<RestorePart, String> {
        let (state, name) = (self.state, &wanted.name);
        let volume = match wanted.destination {
            Destination::Current => current(state, wanted)?,
            Destination::Existing(id) | Destination::Successor(id) => {
                let volume = state.volumes().get(id).filter(|volume| volume.copy.name == *name);
                Some(volume.ok_or_else(|| format!("no volume {name} has the ID {id}"))?)
            }
        };
        let mut part = part_for(state, name, volume, wanted.source.clone());
        // The original's backups do not count as a copy's.
        let is_copy = wanted.saved.is_none() && wanted.destination == Destination::Current;
        if is_copy {
            part.labels.remove(RESTORED_FROM_LABEL);
        }
        let Some(volume) = volume else {
            let backup = wanted.source.backup_name().filter(|_| !is_copy);
            part.labels.clone_from(&wanted.labels);
            Lineage::extend(&mut part.labels, wanted.saved, backup.as_ref());
            return Ok(part);
        };
        let reason = match (wanted.destination, part.existing) {
            (_, Some(_)) if !volume.is_usable() => {
                "is being created, moved or converted: try again"
            }
            (Destination::Successor(_), Some(_)) => "is now ready and needs no replacement",
            (Destination::Existing(_), None) => "has become unavailable: try again",
            (Destination::Current, Some(_)) if !may_stop => {
                "exists: add --overwrite to replace its data, or restore under another name with --as"
            }
            (Destination::Current, None) if has_copy(state, volume) && !may_stop => {
                "still has a replicated copy: add --overwrite to give that up"
            }
            _ => return Ok(part),
        };
        Err(format!("volume {name} on {} {reason}; nothing was changed", volume.hostname))
    }

    /// A warning if part of the application's data stays as it is.
    fn untouched(&self, operation: &Operation) -> Option<String> {
        let kept = self.state.volumes().all().values().filter(|volume| {
            self.state.volume_outage(volume).is_none()
                && !operation.parts().iter().any(|part| part.overlaps(&volume.copy.name))
                && self.state.services_using(volume).iter().any(|user| operation.covers(&user.spec))
        });
        let names: BTreeSet<_> = kept.map(|volume| volume.copy.name.as_str()).collect();
        (!names.is_empty()).then(|| {
            format!(
                "these volumes of the application keep their current data: {}",
                Vec::from_iter(names).join(", ")
            )
        })
    }
}

/// Groups volumes by application: a stack or a service, and all that share data with it.
pub fn applications(state: &ClusterState, wanted: Vec<WantedVolume>) -> Vec<Vec<WantedVolume>> {
    let mut groups: Vec<(BTreeSet<&str>, Vec<WantedVolume>)> = Vec::new();
    for volume in wanted {
        let part = RestorePart { name: volume.name.clone(), ..RestorePart::default() };
        let specs = users(state, &part).into_iter().map(|(service, _)| &service.spec);
        let mut owners: BTreeSet<_> =
            specs.map(|spec| spec.stack().unwrap_or(&spec.name)).collect();
        let related = groups.extract_if(.., |(others, volumes)| {
            !others.is_disjoint(&owners) || volumes.iter().any(|other| part.overlaps(&other.name))
        });
        let mut volumes = vec![volume];
        for (others, more) in related.collect::<Vec<_>>() {
            owners.extend(others);
            volumes.extend(more);
        }
        groups.push((owners, volumes));
    }
    groups.into_iter().map(|(_, volumes)| volumes).collect()
}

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
    let unbound = || {
        current(state, &WantedVolume { name: name.to_owned(), ..WantedVolume::default() }).ok()?
    };
    state
        .volumes()
        .bound(name, &service.spec.name, slot)
        .or_else(unbound)
        .filter(|volume| !volume.copy.is_shared)
}

/// The volume that a name means now.
fn current<'a>(
    state: &'a ClusterState,
    wanted: &WantedVolume,
) -> Result<Option<&'a Volume>, String> {
    let is_saved = |volume: &Volume| wanted.saved.is_some_and(|id| descends_from(volume, id));
    let mut candidates: Vec<_> = state.volumes().named(&wanted.name).collect();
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
            "volume {0} exists on several nodes: choose one with `bramble volume use {0} --node NODE`",
            wanted.name
        )),
    }
}
