//! The volumes and images that the cluster refers to. Prunes, image collection and cluster backups
//! all use this list.

pub(crate) mod revision;

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    BACKUP_TARGET_LABEL, BackupTarget, ClusterContent, ClusterState, Digest, Labels, MountKind,
    NetworkMap, Objects, Service, ServiceId, ServiceSpec, Stack,
    operation::{Operation, Phase, RestoreSource, Work},
};

/// Volumes and images that must be kept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct References {
    /// Volume names, possibly with templates: see [`matches_volume`].
    pub volumes: BTreeSet<String>,
    /// The pinned images that containers run.
    pub programs: BTreeSet<Digest>,
    /// The images that hold stack files.
    pub files: BTreeSet<Digest>,
    /// The names of images that are not pinned to a digest.
    unpinned: BTreeSet<String>,
    /// The names under which revisions refer to pinned images.
    names: BTreeMap<Digest, BTreeSet<String>>,
}

/// Everything that is in use, or that a rollback, a backup or a running operation needs.
pub fn references(state: &ClusterState) -> References {
    let mut found = References::of_activities(state);
    for service in state.services().values() {
        found.add_service(service);
        found.add_backup_target(&state.backup_labels(service));
    }
    // Revisions name such a volume only by its path.
    found.volumes.extend(state.volumes().path_volumes().map(|(_, it)| it.copy.name.clone()));
    state.stacks().values().for_each(|stack| found.add_stack(stack));
    found.programs.extend(trash_images(state));
    for volume in state.volumes().all().values() {
        found.add_backup_target(&volume.copy.labels);
        if volume.migration.is_some() || volume.replication.is_some() {
            found.volumes.insert(volume.copy.name.clone());
        }
    }
    found
}

/// The images that only revisions before a stack's rollback refer to, or the trash if
/// `includes_trash`. Each has the names under which a registry may have it.
pub fn older_images(
    state: &ClusterState,
    includes_trash: bool,
) -> BTreeMap<Digest, BTreeSet<String>> {
    let mut needed = References::of_activities(state);
    state.services().values().for_each(|service| needed.add_service(service));
    state.stacks().values().for_each(|stack| needed.add_rollback(stack));
    if !includes_trash {
        needed.programs.extend(trash_images(state));
    }
    let all = references(state);
    let older = &(&all.images(state) - &needed.images(state)) - &all.files;
    let named = older.into_iter().filter_map(|digest| {
        let mut names = state.images().get(&digest)?.names.clone();
        names.extend(all.names.get(&digest).into_iter().flatten().cloned());
        Some((digest, names))
    });
    named.collect()
}

/// The images of the definitions that belong to the entries of the trash.
fn trash_images(state: &ClusterState) -> BTreeSet<Digest> {
    let definitions = state.operations().filter_map(|operation| operation.displaced.as_ref());
    definitions.flat_map(|displaced| &displaced.images).copied().collect()
}

/// Whether a name is among [`References::volumes`]. A template matches any text.
pub fn matches_volume(patterns: &BTreeSet<String>, name: &str) -> bool {
    patterns.iter().any(|pattern| {
        let Some((start, rest)) = pattern.split_once("{{") else { return pattern == name };
        let end = rest.rsplit_once("}}").map_or("", |(_, end)| end);
        name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end))
    })
}

impl References {
    /// The references of the services and stacks in a cluster backup.
    pub fn of_backup(content: &ClusterContent) -> Self {
        let mut found = Self::default();
        content.services.iter().for_each(|service| found.add_service(service));
        content.stacks.iter().for_each(|stack| found.add_stack(stack));
        found
    }

    /// The digests of all images. A pinned image counts even before a node has reported it.
    pub fn images(&self, state: &ClusterState) -> BTreeSet<Digest> {
        let named = self.unpinned.iter().filter_map(|name| Some(state.image_by_name(name)?.digest));
        self.programs.iter().chain(&self.files).copied().chain(named).collect()
    }

    pub(crate) fn of_service(service: &Service) -> Self {
        let mut found = Self::default();
        found.add_service(service);
        found
    }

    /// The references of off-site backups, running operations and checkpoints.
    fn of_activities(state: &ClusterState) -> Self {
        let mut found = Self::default();
        if let Some(offsite) = state.offsite() {
            found.add_image(offsite.settings.repository.image_name());
        }
        let running = state.operations().filter(|operation| operation.phase != Phase::Finished);
        running.for_each(|operation| found.add_operation(operation));
        for update in state
            .operations()
            .filter_map(Operation::update)
            .filter(|update| !update.change.objects.is_empty())
        {
            found.programs.extend(&update.previous_images);
            let services =
                update.change.deployment.iter().flat_map(|deployment| &deployment.services);
            services.for_each(|(_, spec)| found.add_spec(spec));
        }
        found
    }

    fn add_operation(&mut self, operation: &Operation) {
        if let Work::Import(import) = &operation.work {
            import.repository.iter().for_each(|restic| self.add_image(restic.image_name()));
        }
        if let Some(rollback) = operation.active_rollback() {
            self.add_revision(&rollback.objects);
        }
        self.volumes.extend(operation.parts().iter().map(|part| part.name.clone()));
        let Some(restore) = operation.restore() else { return };
        restore.repository.iter().for_each(|restic| self.add_image(restic.image_name()));
        for (_, spec) in restore.deployment.iter().flat_map(|deployment| &deployment.services) {
            self.add_spec(spec);
        }
        for part in &restore.parts {
            if let RestoreSource::Stored { location, .. } = &part.source {
                self.add_location(location);
            }
        }
    }

    fn add_service(&mut self, service: &Service) {
        self.add_spec(&service.spec);
        service.previous_spec.iter().for_each(|previous| self.add_spec(previous));
    }

    fn add_spec(&mut self, spec: &ServiceSpec) {
        let container = &spec.task.container;
        match container.image.digest {
            Some(digest) => self.programs.extend([digest]),
            None => self.add_image(&container.image.name),
        }
        self.files.extend(spec.task.content_images());
        self.add_backup_target(&spec.labels);
        for mount in &container.mounts {
            if let MountKind::Volume { name, labels, .. } = &mount.kind {
                self.volumes.insert(name.clone());
                self.add_backup_target(labels);
            }
        }
    }

    fn add_stack(&mut self, stack: &Stack) {
        stack.revisions.iter().for_each(|revision| self.add_revision(&revision.content));
    }

    /// Adds a stack's current revision, and the default target of a rollback.
    fn add_rollback(&mut self, stack: &Stack) {
        for revision in stack.revisions.last().into_iter().chain(stack.previous_revision()) {
            self.add_revision(&revision.content);
        }
    }

    fn add_image(&mut self, name: &str) {
        let Some(digest) = name.rsplit('@').next().and_then(|digest| digest.parse().ok()) else {
            self.unpinned.insert(name.to_owned());
            return;
        };
        self.programs.insert(digest);
        if let Some((tag, _)) = name.split_once('@') {
            self.names.entry(digest).or_default().insert(tag.to_owned());
        }
    }

    fn add_backup_target(&mut self, labels: &Labels) {
        if let Some(location) = labels.get(BACKUP_TARGET_LABEL) {
            self.add_location(location);
        }
    }

    fn add_location(&mut self, location: &str) {
        if let Some(BackupTarget::Volume { name, .. }) = BackupTarget::parse(location) {
            self.volumes.insert(name);
        }
    }
}

/// The entries of [`NetworkMap::images`] that belong to no service. Revisions can be very large,
/// so they are parsed only when a stack has changed.
#[derive(Debug, Default)]
pub struct RetainedImages {
    stacks: Objects<String, Stack>,
    revisions: References,
    rollbacks: References,
    entries: Vec<(ServiceId, BTreeSet<Digest>)>,
}

impl RetainedImages {
    /// Refreshes from the state, and returns whether the entries have changed.
    pub fn update(&mut self, state: &ClusterState) -> bool {
        if self.stacks != *state.stacks() {
            (self.stacks, self.revisions) = (state.stacks().clone(), References::default());
            self.stacks.values().for_each(|stack| self.revisions.add_stack(stack));
            self.rollbacks = References::default();
            self.stacks.values().for_each(|stack| self.rollbacks.add_rollback(stack));
        }
        let required = &References::of_activities(state).images(state) | &self.revisions.files;
        let mut entries = vec![
            (NetworkMap::REQUIRED_IMAGES, required),
            (NetworkMap::REVISION_IMAGES, &self.revisions.images(state) | &trash_images(state)),
            (NetworkMap::ROLLBACK_IMAGES, self.rollbacks.images(state)),
        ];
        entries.retain(|(_, images)| !images.is_empty());
        std::mem::replace(&mut self.entries, entries) != self.entries
    }

    /// Adds the entries to a map.
    pub fn add_to(&self, map: &mut NetworkMap) {
        map.images.extend(self.entries.iter().cloned());
    }
}

#[cfg(test)]
mod tests;
