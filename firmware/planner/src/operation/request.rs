//! Turns a request to restore volumes into an operation: what is overwritten, created and stopped.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use bramble_cluster::{
    ClusterState, FILE_LABEL, Labels, NodeId, RESTORED_FROM_LABEL, VolumeId,
    operation::{Operation, Restore, RestorePart, RestoreSource, Work},
};

use super::{
    dump,
    parts::{current, origin, part_for, users},
    placement,
};
use crate::{
    backup::{Lineage, offsite::has_copy},
    data::accesses,
};

/// A volume to restore.
#[derive(Debug, Clone, Default)]
pub struct VolumeToRestore {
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
    /// The node for new volumes, if the administrator chose one.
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
        requested: &[VolumeToRestore],
        mut work: Restore,
    ) -> Result<Operation, String> {
        let requested = self.redirect(requested)?;
        let parts = requested.iter().map(|volume| self.resolve(volume, work.may_stop));
        let mut parts = parts.collect::<Result<Vec<_>, _>>()?;
        dump::assign_loaders(self.state, &mut parts)?;
        if work.starts_empty {
            dump::check_emptied(self.state, &parts)?;
        }
        parts.sort_by(|one, other| one.name.cmp(&other.name));
        let mut placed = self.placed.clone();
        for mut part in parts {
            if part.existing.is_none() {
                let chosen = match part.source {
                    RestoreSource::Trash { holder, .. } => Some(holder),
                    _ => self.node,
                };
                part.node = placement::choose(self.state, &part, &placed, chosen)?;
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
        let stack = work.deployment.as_ref().map(|deployment| deployment.name.as_str());
        let affected = work.parts.iter().filter_map(|part| self.affected(part, stack));
        operation.progress.extend(affected.map(|warning| format!("warning: {warning}")));
        operation.work = Work::Restore(work);
        operation.progress.extend(self.untouched(&operation));
        Ok(operation)
    }

    /// Fails if [`Self::plan`] would refuse a volume, whatever it is restored with.
    pub fn check(&self, requested: &VolumeToRestore, may_stop: bool) -> Result<(), String> {
        let part = self.resolve(requested, may_stop)?;
        if part.source.is_dump() { dump::loader(self.state, &part).map(drop) } else { Ok(()) }
    }

    /// Sends the backups of bind mounts to the volumes that now stand for their paths.
    fn redirect(&self, requested: &[VolumeToRestore]) -> Result<Vec<VolumeToRestore>, String> {
        let mut redirected = Vec::new();
        for one in requested {
            let path = &one.name;
            if self.state.running_import(path).is_some() {
                return Err(format!("{path} is being converted: try again"));
            }
            let Some((volume, root)) =
                self.state.volume_for_path(path).and_then(|volume| Some((volume, volume.path()?)))
            else {
                redirected.push(one.clone());
                continue;
            };
            let name = volume.copy.name.clone();
            if root == path && !volume.copy.labels.contains_key(FILE_LABEL) {
                redirected.push(VolumeToRestore {
                    name,
                    destination: Destination::Current,
                    ..one.clone()
                });
            } else if root == path || requested.iter().all(|other| other.name != root) {
                return Err(format!(
                    "{path} is now in volume {name}: restore this backup under another name, and copy \
                     the files with `bramble volume cp`; nothing was changed"
                ));
            }
        }
        Ok(redirected)
    }

    fn resolve(&self, requested: &VolumeToRestore, may_stop: bool) -> Result<RestorePart, String> {
        let (state, name) = (self.state, &requested.name);
        let volume = match requested.destination {
            Destination::Current => current(state, name, requested.saved)?,
            Destination::Existing(id) | Destination::Successor(id) => {
                let volume = state.volumes().get(id).filter(|volume| volume.copy.name == *name);
                Some(volume.ok_or_else(|| format!("no volume {name} has the ID {id}"))?)
            }
        };
        let mut part = part_for(state, name, volume, requested.source.clone());
        // The original's backups do not count as a copy's.
        let is_copy = requested.saved.is_none() && requested.destination == Destination::Current;
        if is_copy {
            part.labels.remove(RESTORED_FROM_LABEL);
        }
        let Some(volume) = volume else {
            let backup = requested.source.backup_name().filter(|_| !is_copy);
            part.labels.clone_from(&requested.labels);
            Lineage::extend(&mut part.labels, requested.saved, backup.as_ref());
            return Ok(part);
        };
        let reason = match (requested.destination, part.existing) {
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
        let users = state.services_using(volume);
        let stacks: BTreeSet<_> = users.iter().filter_map(|user| user.spec.stack()).collect();
        let shared = match Vec::from_iter(stacks).join(", ").as_str() {
            "" => String::new(),
            stacks => format!(" (it is used by {stacks})"),
        };
        Err(format!("volume {name} on {} {reason}{shared}; nothing was changed", volume.hostname))
    }

    /// A warning that names the applications which share a part, apart from the restored stack.
    pub fn affected(&self, part: &RestorePart, stack: Option<&str>) -> Option<String> {
        let node = origin(self.state, part).map_or(part.node, |volume| volume.node);
        let mut writes = BTreeMap::<&str, bool>::new();
        for access in accesses(self.state, &part.name, node) {
            if stack.is_none_or(|stack| !access.is_from(stack)) {
                *writes.entry(access.application()).or_default() |= access.is_writable();
            }
        }
        let names = Vec::from_iter(writes.into_iter().map(|(name, is_writer)| {
            format!("{name} ({})", if is_writer { "writes" } else { "reads" })
        }));
        let is_shared = if stack.is_some() { !names.is_empty() } else { names.len() > 1 };
        is_shared.then(|| format!("restoring {} affects {}", part.name, names.join(", ")))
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
pub fn applications(
    state: &ClusterState,
    requested: Vec<VolumeToRestore>,
) -> Vec<Vec<VolumeToRestore>> {
    let mut groups: Vec<(BTreeSet<&str>, Vec<VolumeToRestore>)> = Vec::new();
    for volume in requested {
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
