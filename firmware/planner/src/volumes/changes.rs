//! Finds the mounts that a deployment separates from their data.
//!
//! A service is compared with its previous specification. A new service may be a renamed one, so it
//! is compared with the services that the deployment drops, and then with the catalog, which
//! remembers the users of a volume after they are removed.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use bramble_cluster::{
    ClusterState, ImageName, MountClass, MountedData, Service, ServiceId, ServiceSpec, Slot,
    StackDeployment,
};

use super::handover::has_same_repository;
use crate::data::mounting_slots;

/// A mount that no longer shows the files that it, or its likely predecessor, had.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountChange<'a> {
    /// The deployed service.
    pub service: &'a str,
    /// The path in the container.
    pub target: &'a str,
    /// The volume or bind source that has the files.
    pub old: String,
    /// Their path in that volume; empty for all of it.
    pub old_subpath: String,
    /// The data that is mounted there now, if any.
    pub new: Option<MountedData<'a>>,
    /// How certain it is that the files are this service's.
    pub origin: Origin<'a>,
}

/// The link between earlier data and a deployed service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin<'a> {
    /// The stack mounts it there now.
    Current,
    /// The service mounts a directory above it, which may have files at that path.
    Parent,
    /// A removed service of the stack used it.
    Removed,
    /// This other stack uses it with the same image, so the stack may have been renamed.
    OtherStack(&'a str),
    /// This other stack used it with another tag, or with an image that is no longer known.
    SimilarStack(&'a str),
}

/// The data that the slots of a service mount. Read-only binds hold nothing that it wrote.
pub fn data_of<'a>(
    state: &ClusterState,
    id: ServiceId,
    spec: &'a ServiceSpec,
) -> Vec<(Slot, MountedData<'a>)> {
    let mut seen = BTreeSet::new();
    let all = mounting_slots(state, spec)
        .into_iter()
        .flat_map(|slot| spec.mounted_data(id, slot).map(move |data| (slot, data)));
    all.filter(|(_, data)| matches!(data.mount.class(), MountClass::Data | MountClass::Remote))
        .filter(|(_, data)| seen.insert((data.name.clone(), &data.mount.target)))
        .collect()
}

/// The changed mounts of a deployment. Only the nodes know whether their new volumes are empty.
pub fn mount_changes<'a>(
    state: &'a ClusterState,
    deployment: &'a StackDeployment,
) -> Vec<MountChange<'a>> {
    let mounted = deployment.services.iter().flat_map(|(id, spec)| data_of(state, *id, spec));
    let search = Search { state, deployment, kept: mounted.map(|(_, data)| data.name).collect() };
    let mut changes = Vec::new();
    for (id, spec) in &deployment.services {
        let (service, previous) = (spec.name.as_str(), state.service(*id));
        let current = data_of(state, *id, spec);
        for (slot, new) in &current {
            let sources = match previous {
                Some(previous) => Vec::from_iter(
                    search.replaced(previous, *slot, new).or_else(|| hidden(previous, *slot, new)),
                ),
                None => search.inherited(spec, *slot, new),
            };
            changes.extend(sources.into_iter().map(|(old, old_subpath, origin)| {
                let target = &new.mount.target;
                MountChange { service, target, old, old_subpath, new: Some(new.clone()), origin }
            }));
        }
        let earlier = previous.into_iter().flat_map(|previous| data_of(state, *id, &previous.spec));
        for (_, old) in earlier {
            if !spec.mounted_data(*id, Slot::Replica(1)).any(|new| has_same_target(&new, &old)) {
                let (target, old_subpath) = (&old.mount.target, old.subpath.to_owned());
                changes.push(MountChange {
                    service,
                    target,
                    old: old.name,
                    old_subpath,
                    new: None,
                    origin: Origin::Current,
                });
            }
        }
    }
    changes
}

/// A volume or bind source, and a path in it.
type Source<'a> = (String, String, Origin<'a>);

struct Search<'a> {
    state: &'a ClusterState,
    deployment: &'a StackDeployment,
    /// The names that the deployed services mount.
    kept: BTreeSet<String>,
}

impl<'a> Search<'a> {
    /// The different data that a service has at the target of `new`.
    fn replaced(
        &self,
        service: &'a Service,
        slot: Slot,
        new: &MountedData<'_>,
    ) -> Option<Source<'a>> {
        let old =
            service.spec.mounted_data(service.id, slot).find(|old| has_same_target(old, new))?;
        // A restored volume is a plain directory, whatever its options declare.
        let mut copies =
            self.state.volumes().named(&old.name).filter(|volume| !volume.is_superseded);
        let is_on_device = copies.all(|volume| volume.copy.is_mount);
        let location = old.device.as_ref().filter(|_| is_on_device).unwrap_or(&old.name);
        let is_same = old.name == new.name || location == new.device.as_ref().unwrap_or(&new.name);
        (!is_same || old.subpath != new.subpath)
            .then(|| (old.name, old.subpath.to_owned(), Origin::Current))
    }

    /// The data that a new service would have had under an earlier name.
    fn inherited(&self, spec: &ServiceSpec, slot: Slot, new: &MountedData<'a>) -> Vec<Source<'a>> {
        let dropped = self
            .state
            .services_of(&self.deployment.name)
            .filter(|service| self.deployment.services.iter().all(|(id, _)| *id != service.id));
        let replaced = dropped.filter_map(|service| self.replaced(service, slot, new));
        let found: Vec<_> = replaced.filter(|(name, ..)| !self.kept.contains(name)).collect();
        if !found.is_empty() || new.device.is_some() || new.name.starts_with('/') {
            return found;
        }
        let volumes = self.state.volumes().all().values();
        let mut left = BTreeMap::new();
        for volume in volumes
            .filter(|volume| !(volume.is_superseded || self.kept.contains(&volume.copy.name)))
        {
            let (name, users) = (&volume.copy.name, volume.users.iter());
            let origins = users
                .filter(|user| user.slot == slot)
                .filter_map(|user| self.origin((&user.service, name), (spec, &new.name)));
            left.extend(origins.map(|origin| (name.clone(), origin)));
        }
        left.into_iter().map(|(name, origin)| (name, new.subpath.to_owned(), origin)).collect()
    }

    /// `None` unless a service and its volume differ from a new pair by one rename.
    fn origin(
        &self,
        (user, old): (&'a str, &str),
        (spec, new): (&ServiceSpec, &str),
    ) -> Option<Origin<'a>> {
        let stack = self.deployment.name.as_str();
        let has_same_rest = |old_prefix: &str, new_prefix: &str| {
            old.strip_prefix(old_prefix)
                .is_some_and(|rest| new.strip_prefix(new_prefix) == Some(rest))
        };
        let old_stack = spec.name.strip_prefix(stack).and_then(|key| user.strip_suffix(key));
        // A stack that is already deployed is not being renamed.
        let is_new = self.state.services_of(stack).next().is_none();
        let other_stack = old_stack.filter(|old_stack| is_new && has_same_rest(old_stack, stack));
        let is_renamed_service =
            user.starts_with(&format!("{stack}_")) && has_same_rest(user, &spec.name);
        match self.state.service_by_name(user) {
            Some(running) if !has_same_repository(&running.spec, spec) => None,
            Some(running) if tagged_image(&running.spec) == tagged_image(spec) => {
                other_stack.map(Origin::OtherStack)
            }
            None if user == spec.name || is_renamed_service => Some(Origin::Removed),
            _ => other_stack.map(Origin::SimilarStack),
        }
    }
}

/// The part of a service's data that a new, writable mount inside it hides.
fn hidden<'a>(service: &Service, slot: Slot, new: &MountedData<'_>) -> Option<Source<'a>> {
    let target = Path::new(&new.mount.target);
    let above = service
        .spec
        .mounted_data(service.id, slot)
        .filter(|old| target.starts_with(&old.mount.target));
    let old = above.max_by_key(|old| old.mount.target.len())?;
    let subpath = Path::new(old.subpath).join(target.strip_prefix(&old.mount.target).ok()?);
    let is_same = Path::new(&old.name).join(&subpath) == Path::new(&new.name).join(new.subpath);
    (!is_same && !has_same_target(&old, new) && !new.mount.is_read_only)
        .then(|| (old.name, subpath.to_string_lossy().into_owned(), Origin::Parent))
}

fn tagged_image(spec: &ServiceSpec) -> Option<String> {
    Some(spec.task.container.image.name.parse::<ImageName>().ok()?.full())
}

fn has_same_target(one: &MountedData<'_>, other: &MountedData<'_>) -> bool {
    Path::new(&one.mount.target) == Path::new(&other.mount.target)
}
