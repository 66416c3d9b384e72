//! How backups, checkpoints and policies treat a mount.

use std::collections::BTreeSet;

use bramble_cluster::{
    BACKUP_COMMAND_LABEL, BACKUP_DUMPS_LABEL, BACKUP_EXCLUDE_LABEL, BACKUP_RESTORE_LABEL,
    BACKUP_TARGET_LABEL, BackupTarget, ClusterState, Labels, MountClass, Service, Slot,
};

use super::{DataMount, names::is_full_name, of_slot};

/// How a volume is saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method<'a> {
    /// As its files.
    Files,
    /// As the output of a command.
    Dump(&'a str),
    /// As its files, because no command restores the dump. Local targets get the dump as well.
    FilesAndDump(&'a str),
}

impl DataMount<'_> {
    /// Whether the service's local backups, if it has any, include it.
    pub fn is_backed_up(&self) -> bool {
        self.class == MountClass::Data
            && self.is_tracked()
            && !self.is_excluded()
            && !is_own_target(self.service, self)
    }

    /// Whether a label or a policy leaves it out of backups. Excluding a database's files keeps its dump.
    pub fn is_excluded(&self) -> bool {
        if self.is_borrowed() {
            return true;
        }
        let policy = self.state.policy_of(&self.service.spec);
        (is_listed(self.service, BACKUP_EXCLUDE_LABEL, self)
            || policy.is_some_and(|policy| policy.excluded.contains(&self.name)))
            && (method(&self.service.spec.labels, true) == Method::Files
                || !dumped_names(self.state, self.service, self.slot).contains(&self.name))
    }

    /// Whether its stack's policy says that its files need not be kept.
    pub fn is_cache(&self) -> bool {
        let policy = self.state.policy_of(&self.service.spec);
        policy.is_some_and(|policy| policy.caches.contains(&self.name))
    }

    /// Whether an update can change its files. A deployment writes a stack's files also to a volume
    /// that is mounted read-only.
    pub fn needs_checkpoint(&self) -> bool {
        matches!(self.class, MountClass::Data | MountClass::Remote)
            && !self.is_borrowed()
            && (!self.mount.is_read_only || self.mount.content_image().is_some())
    }
}

/// How to save a volume with these effective labels. A dump needs a running container.
pub fn method(labels: &Labels, is_running: bool) -> Method<'_> {
    let command = |label| labels.get(label).filter(|command| !command.is_empty());
    match (command(BACKUP_COMMAND_LABEL), command(BACKUP_RESTORE_LABEL)) {
        (Some(dump), Some(_)) if is_running => Method::Dump(dump),
        (Some(dump), None) if is_running => Method::FilesAndDump(dump),
        _ => Method::Files,
    }
}

/// The volume names and bind paths that a dump of a service stands for: the writable mounts that its
/// label lists, or else its only private one.
pub fn dumped_names(state: &ClusterState, service: &Service, slot: Slot) -> BTreeSet<String> {
    let mut writable = Vec::from_iter(of_slot(state, service, slot).filter(DataMount::is_tracked));
    writable.retain(|source| !source.mount.is_read_only && !is_own_target(service, source));
    if service.spec.labels.contains_key(BACKUP_DUMPS_LABEL) {
        writable.retain(|source| is_listed(service, BACKUP_DUMPS_LABEL, source));
        return writable.into_iter().map(|source| source.name).collect();
    }
    let others = state.services().values().filter(|other| other.id != service.id);
    let others: Vec<_> =
        others.flat_map(|other| state.volumes().sources(other, &other.spec.task, slot)).collect();
    // A mount that others only read may be the database, so it makes the choice ambiguous.
    let mut names: BTreeSet<_> = writable.into_iter().map(|source| source.name).collect();
    names.retain(|name| {
        others.iter().all(|other| other.mount.is_read_only || !other.overlaps(name))
    });
    let is_sole = names.len() == 1;
    names.retain(|name| is_sole && others.iter().all(|other| !other.overlaps(name)));
    names
}

/// Whether a label lists a mount by its volume name, bind source or container path.
fn is_listed(service: &Service, label: &str, source: &DataMount<'_>) -> bool {
    entries(service, label).any(|entry| is_full_name(&source.name, source.mount, entry))
}

pub(crate) fn entries<'a>(service: &'a Service, label: &str) -> impl Iterator<Item = &'a str> {
    let all = service.spec.labels.get(label).into_iter().flat_map(|list| list.split(','));
    all.map(str::trim).filter(|entry| !entry.is_empty())
}

pub(crate) fn is_same(written: &str, name: &str) -> bool {
    written.trim().trim_end_matches('/') == name.trim_end_matches('/')
}

/// A service may mount its own target, which must not be backed up into itself.
fn is_own_target(service: &Service, source: &DataMount<'_>) -> bool {
    match service.spec.labels.get(BACKUP_TARGET_LABEL).and_then(|text| BackupTarget::parse(text)) {
        Some(BackupTarget::Directory(name) | BackupTarget::Volume { node: None, name, .. }) => {
            is_same(&name, &source.name)
        }
        _ => false,
    }
}
