//! Which data a checkpoint holds, and which applications must stop for it.

use std::{collections::BTreeSet, path::Path};

use bramble_cluster::{
    ClusterState, Service, Slot, Volume,
    operation::{Operation, RestorePart, RestoreSource, Update, Work},
};

use super::exposure;
use crate::{
    data::{
        DataMount,
        names::{DataPath, relative, resolve, resolve_in},
        of_service, other_writers,
    },
    operation::parts::{current, part_for, users},
};

/// The service label that lists mounts, or directories in them, which checkpoints leave out.
pub const EXCLUDE_LABEL: &str = "bramble.update.exclude";

/// The data that a stack update can roll back.
#[derive(Debug, Clone, Default)]
pub struct Coverage {
    /// The volumes of the checkpoint.
    pub parts: Vec<RestorePart>,
    /// The writable network shares, which have no checkpoint.
    pub shares: BTreeSet<String>,
    /// Why a rollback needs consent.
    pub risk: Option<String>,
}

impl Coverage {
    /// Covers the data that a stack writes before or after a deployment.
    ///
    /// # Errors
    /// If a volume is unavailable, or a label excludes something that is not mounted.
    pub fn of(
        before: &ClusterState,
        after: &ClusterState,
        stack: &str,
        excluded: &BTreeSet<String>,
    ) -> Result<Self, String> {
        let mut excluded_paths = labelled_exclusions(after, stack)?;
        excluded_paths.extend(
            excluded
                .iter()
                .flat_map(|entry| [before, after].map(|state| resolve(state, stack, entry)))
                .flatten(),
        );
        // A stack may mount a whole disk, and the shared folders on it.
        excluded_paths.extend(before.shared_folders().map(|shared| (shared.path, String::new())));
        let (mut this, mut volumes) = (Self::default(), Vec::new());
        for service in before.services_of(stack).chain(after.services_of(stack)) {
            for data in of_service(before, service).into_iter().filter(DataMount::needs_checkpoint)
            {
                let found = volumes_of(before, service, &data.name)?;
                if !data.is_share() && found.iter().all(|volume| !volume.copy.is_shared) {
                    volumes.extend(found);
                } else if !data.mount.is_read_only {
                    this.shares.insert(data.name);
                }
            }
        }
        volumes.sort_by_key(|volume| (Path::new(&volume.copy.name), volume.copy.id));
        volumes.dedup_by_key(|volume| volume.copy.id);
        for volume in volumes {
            require_usable(before, volume)?;
            this.add(before, volume, &excluded_paths);
        }
        let unsaved =
            this.shares.iter().find(|share| excluded_paths.iter().all(|path| path.0 != **share));
        this.risk = after
            .services_of(stack)
            .find_map(|service| exposure::of(after, service))
            .or_else(|| this.other_writer(before, stack))
            .or_else(|| {
                unsaved.map(|share| format!("the network share {share} has no checkpoint"))
            });
        Ok(this)
    }

    /// Whether the stack has no data, so that a rolling update can be undone.
    pub fn is_stateless(&self) -> bool {
        self.parts.is_empty() && self.shares.is_empty()
    }

    /// Completes `work`. The operation has no ID yet.
    pub fn into_operation(self, state: &ClusterState, work: Update) -> Operation {
        operation(state, Update { parts: self.parts, risk: self.risk.or(work.risk), ..work })
    }

    fn add(&mut self, state: &ClusterState, volume: &Volume, excluded_paths: &BTreeSet<DataPath>) {
        let name = &volume.copy.name;
        let is_in_parent =
            self.parts.iter().filter(|other| other.node == volume.node).any(|other| {
                match (Path::new(name).strip_prefix(&other.name), &other.source) {
                    (Ok(inside), RestoreSource::Checkpoint(excluded)) => {
                        !excluded.iter().any(|path| inside.starts_with(path))
                    }
                    _ => false,
                }
            });
        // A mount inside an excluded one is left out only if the administrator names it too.
        let own = excluded_paths.iter().filter(|(root, _)| Path::new(root).starts_with(name));
        let excluded = own.filter_map(|(root, path)| {
            Some(relative(Path::new(root).join(path).strip_prefix(name).ok()?))
        });
        let source = if is_in_parent {
            RestoreSource::Parent
        } else {
            RestoreSource::Checkpoint(excluded.collect())
        };
        self.parts.push(part_for(state, name, Some(volume), source));
    }

    fn other_writer(&self, state: &ClusterState, stack: &str) -> Option<String> {
        self.parts.iter().filter(|part| part.is_copied()).find_map(|part| {
            let other = other_writers(state, &part.name, part.node, stack).first()?.service;
            Some(format!("service {} also writes to {}", other.spec.name, part.name))
        })
    }
}

pub(super) fn operation(state: &ClusterState, work: Update) -> Operation {
    let mut operation =
        Operation { stacks: [work.change.stack.clone()].into(), ..Operation::default() };
    for (service, _) in
        work.parts.iter().filter(|part| part.is_copied()).flat_map(|part| users(state, part))
    {
        if service.spec.stack() != Some(&work.change.stack) {
            operation.services.insert(service.spec.name.clone());
        }
    }
    Operation { work: Work::Update(Box::new(work)), ..operation }
}

pub(super) fn require_usable(state: &ClusterState, volume: &Volume) -> Result<(), String> {
    match state.volume_outage(volume) {
        Some(outage) => Err(format!("the stack {outage}")),
        None if volume.is_usable() && !state.awaits_replication(volume) => Ok(()),
        None => Err(format!(
            "volume {} is being created, moved or converted: try again",
            volume.copy.name
        )),
    }
}

/// The volumes of a name that a service uses, or else the one that it will use.
fn volumes_of<'a>(
    state: &'a ClusterState,
    service: &Service,
    name: &str,
) -> Result<Vec<&'a Volume>, String> {
    let has_task =
        |slot: Slot| slot == Slot::Replica(1) || state.tasks_in(service.id, slot).next().is_some();
    let bound = Vec::from_iter(state.volumes().named(name).filter(|volume| {
        !volume.is_superseded
            && volume
                .users
                .iter()
                .any(|user| user.service == service.spec.name && has_task(user.slot))
    }));
    Ok(if bound.is_empty() { Vec::from_iter(current(state, name, None)?) } else { bound })
}

fn labelled_exclusions(state: &ClusterState, stack: &str) -> Result<BTreeSet<DataPath>, String> {
    let mut excluded_paths = BTreeSet::new();
    for service in state.services_of(stack) {
        let entries =
            service.spec.labels.get(EXCLUDE_LABEL).into_iter().flat_map(|list| list.split(','));
        for entry in entries.map(str::trim).filter(|entry| !entry.is_empty()) {
            let found = resolve_in(state, service, entry);
            if found.is_empty() {
                return Err(format!(
                    "invalid {EXCLUDE_LABEL}: service {} has no mount `{entry}`",
                    service.spec.name
                ));
            }
            excluded_paths.extend(found);
        }
    }
    Ok(excluded_paths)
}
