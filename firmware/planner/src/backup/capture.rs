//! The capture plan of local and off-site backups: which volumes are read at one moment, and which
//! of them a dump stands for. Decisions and their order follow from names, never from IDs.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    Activity, ActivityScope, BACKUP_COMMAND_LABEL, BACKUP_DUMPS_LABEL, BACKUP_EXCLUDE_LABEL,
    BACKUP_RESTORE_LABEL, ClusterState, NodeId, Service, Slot, TaskState, Timestamp, Volume,
    VolumeId,
};

use super::offsite::current_volume;
use crate::data::{
    DataMount,
    names::is_full_name,
    of_volume,
    treatment::{Method, dumped_names, entries, is_same, method},
};

/// Volumes that must be consistent with each other.
#[derive(Debug, Default)]
pub struct Group<'a> {
    /// The volumes, by name and host name.
    pub volumes: Vec<&'a Volume>,
    /// The stacks that use them.
    pub stacks: BTreeSet<&'a str>,
    /// The tasks that use them. Outside a stack, replicas with their own volumes are independent.
    slots: BTreeSet<(&'a str, Slot)>,
}

impl Group<'_> {
    /// The volumes of each node.
    pub fn by_node(&self) -> BTreeMap<NodeId, BTreeSet<VolumeId>> {
        let mut nodes = BTreeMap::<_, BTreeSet<_>>::new();
        for volume in &self.volumes {
            nodes.entry(volume.node).or_default().insert(volume.copy.id);
        }
        nodes
    }

    /// Whether a backup must wait for another activity, such as a restore or a conversion.
    pub fn is_locked(&self, state: &ClusterState) -> bool {
        let scope = ActivityScope::of_volumes(self.volumes.iter().copied());
        self.stacks.iter().any(|stack| state.operation_on(stack).is_some())
            || state.check_start(Activity::Backup, &scope).is_err()
    }

    /// Whether the volumes are still in place, and their services still run the same tasks.
    pub fn is_unchanged(&self, planned: &ClusterState, current: &ClusterState) -> bool {
        let tasks = |state: &ClusterState| -> Vec<_> {
            let services = self.stacks.iter().flat_map(|stack| state.services_of(stack));
            services.map(|service| service.spec.task.clone()).collect()
        };
        let is_in_place = |volume: &&Volume| {
            let now = current.volumes().get(volume.copy.id);
            now.is_some_and(|now| now.node == volume.node && !now.is_superseded)
        };
        self.volumes.iter().all(is_in_place) && tasks(planned) == tasks(current)
    }

    /// Whether a service or a stack was deployed after `time`, so that older data may not suit it.
    pub fn was_deployed_after(&self, state: &ClusterState, time: Timestamp) -> bool {
        let services = self.slots.iter().filter_map(|(name, _)| state.service_by_name(name));
        let members = self.stacks.iter().flat_map(|stack| state.services_of(stack));
        let stacks = self.stacks.iter().filter_map(|stack| state.stacks().get(*stack));
        services
            .map(|service| service.updated_at)
            .chain(members.map(|service| service.updated_at))
            .chain(stacks.filter_map(|stack| Some(stack.revisions.last()?.created_at)))
            .any(|deployed| deployed > time)
    }

    /// Whether a service has a dump command.
    pub fn has_dump(&self, state: &ClusterState) -> bool {
        let services = self.slots.iter().filter_map(|(name, _)| state.service_by_name(name));
        let volumes = self.volumes.iter().map(|volume| &volume.copy.labels);
        let mut labels = services.map(|service| &service.spec.labels).chain(volumes);
        labels.any(|labels| labels.get(BACKUP_COMMAND_LABEL).is_some_and(|text| !text.is_empty()))
    }

    /// Whether a service uses one of the volumes, or is in a stack that does.
    pub(super) fn contains(&self, service: &Service) -> bool {
        service.spec.stack().is_some_and(|stack| self.stacks.contains(stack))
            || self.slots.iter().any(|(name, _)| *name == service.spec.name)
    }

    /// Whether a service should run, but has no task that is healthy or has completed.
    pub(super) fn is_starting(&self, state: &ClusterState) -> bool {
        state.services().values().any(|service| {
            let mut states = state.tasks_of(service.id).map(|task| task.status.state);
            self.contains(service)
                && !service.spec.mode.is_job()
                && state.replicas(service).desired > 0
                && !states.any(|task| matches!(task, TaskState::Running | TaskState::Complete))
        })
    }

    fn sort(&mut self) {
        self.volumes.sort_by_key(|&volume| order(volume));
    }
}

/// Divides volumes into applications: whole stacks, joined with the services that share a volume.
pub fn groups<'a>(
    state: &'a ClusterState,
    volumes: impl IntoIterator<Item = &'a Volume>,
) -> Vec<Group<'a>> {
    let mut groups: Vec<Group<'a>> = Vec::new();
    for volume in volumes {
        let mut group = Group { volumes: vec![volume], ..Group::default() };
        let owners = of_volume(state, volume).filter(|data| !data.is_borrowed());
        for DataMount { service, slot, .. } in owners {
            group.stacks.extend(service.spec.stack());
            group.slots.insert((&service.spec.name, slot));
        }
        let is_related = |other: &mut Group<'a>| {
            !other.stacks.is_disjoint(&group.stacks) || !other.slots.is_disjoint(&group.slots)
        };
        let related: Vec<_> = groups.extract_if(.., is_related).collect();
        for other in related {
            group.volumes.extend(other.volumes);
            group.stacks.extend(other.stacks);
            group.slots.extend(other.slots);
        }
        groups.push(group);
    }
    groups.iter_mut().for_each(Group::sort);
    groups.sort_by_key(|group| order(group.volumes[0]));
    groups
}

/// The volumes of a stack backup. Other stacks that share one are paused with it, but their private
/// volumes stay out, so that a restore does not replace them.
pub fn stack_group<'a>(state: &'a ClusterState, stack: &'a str) -> Group<'a> {
    let mut group = Group { stacks: [stack].into(), ..Group::default() };
    for volume in state.volumes().all().values().filter(|volume| has_data(state, volume)) {
        let is_saved = of_volume(state, volume)
            .any(|data| data.service.spec.stack() == Some(stack) && data.is_backed_up());
        if is_saved {
            group.volumes.push(volume);
            group
                .stacks
                .extend(of_volume(state, volume).filter_map(|data| data.service.spec.stack()));
        }
    }
    group.sort();
    group
}

/// Whether a volume's node can read it now.
pub fn is_readable(state: &ClusterState, volume: &Volume) -> bool {
    volume.is_usable() && state.volume_outage(volume).is_none()
}

/// Whether a volume holds current data of a node.
pub(super) fn has_data(state: &ClusterState, volume: &Volume) -> bool {
    !(volume.copy.is_shared || volume.is_superseded || volume.is_new())
        && (is_readable(state, volume) || current_volume(state, volume.copy.id).is_none())
}

/// Whether a restore command redirects its standard error, where SQL clients report failures.
pub fn redirects_errors(command: &str) -> bool {
    command.contains("2>") || command.contains("&>")
}

/// Warns of likely mistakes in a service's backup labels.
pub fn label_warnings(state: &ClusterState, service: &Service) -> Vec<String> {
    let mounts = &service.spec.task.container.mounts;
    let data = Vec::from_iter(service.spec.mounted_data(service.id, Slot::Replica(1)));
    let is_known = |entry: &str| {
        data.iter().any(|data| is_full_name(&data.name, data.mount, entry))
            || mounts.iter().any(|mount| is_same(entry, &mount.target))
    };
    let mut warnings = Vec::new();
    for label in [BACKUP_DUMPS_LABEL, BACKUP_EXCLUDE_LABEL] {
        let unknown = entries(service, label).filter(|entry| !is_known(entry));
        warnings.extend(unknown.map(|entry| format!("`{entry}` in {label} matches no mount")));
    }
    let is_unused = method(&service.spec.labels, true) != Method::Files
        && service.spec.task.writes_data()
        && dumped_names(state, service, Slot::Replica(1)).is_empty();
    if is_unused {
        warnings.push(format!(
            "{BACKUP_COMMAND_LABEL} is not used, and the volumes are saved as files: list the \
             database's mounts in {BACKUP_DUMPS_LABEL}"
        ));
    }
    if service.spec.labels.get(BACKUP_RESTORE_LABEL).is_some_and(|text| redirects_errors(text)) {
        warnings.push(format!(
            "{BACKUP_RESTORE_LABEL} redirects its error output, so a restore may not notice failed \
             statements"
        ));
    }
    warnings
}

fn order(volume: &Volume) -> (&str, &str) {
    (&volume.copy.name, &volume.hostname)
}
