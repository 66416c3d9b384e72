//! Volumes that stand for a path, so that the bind mounts in Compose files need no change.
//!
//! The path is stored in the volume's labels, which follow it through backups, restores and moves.

use std::sync::Arc;

use super::source::{is_within, normalize_path};
use crate::{
    ClusterState, Labels, Mount, MountKind, NodeId, SUBPATH_LABEL, Service, TaskSpec, Volume,
    shared_folder::SharedPath,
};

/// The label with the path that a volume stands for.
pub const PATH_LABEL: &str = "bramble.path";
/// The label with that volume's name. An unfinished import lacks it, and a copy has another name, so
/// neither stands for the path.
pub(crate) const PATH_VOLUME_LABEL: &str = "bramble.path-volume";
/// The label of a volume or bind mount that holds one file. Its value is the file's name.
pub const FILE_LABEL: &str = "bramble.file";
/// The length at which the readable part of a name is cut.
const READABLE_BYTES: usize = 100;

/// The name of the volume that a path is imported into.
pub fn path_volume_name(path: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    let letters = path.chars().take(READABLE_BYTES);
    let readable: String =
        letters.map(|letter| if is_plain(letter) { letter } else { '.' }).collect();
    if readable.replace('.', "/") == path && !readable.contains("--") {
        return format!("path{readable}");
    }
    let hash = path
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    format!("path{readable}--{hash:08x}")
}

/// The labels of the volume `name` that stands for `path`.
pub fn path_labels(name: &str, path: &str, is_file: bool) -> Labels {
    let file = path.rsplit('/').next().filter(|_| is_file);
    let labels = [(PATH_LABEL, Some(path)), (PATH_VOLUME_LABEL, Some(name)), (FILE_LABEL, file)];
    labels
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned())))
        .collect()
}

impl Volume {
    /// The path that it stands for.
    pub fn path(&self) -> Option<&str> {
        let labels = &self.copy.labels;
        let is_original = labels.get(PATH_VOLUME_LABEL) == Some(&self.copy.name);
        labels.get(PATH_LABEL).filter(|_| is_original).map(String::as_str)
    }

    /// The path whose files it was created to receive, until it has them.
    pub fn awaited_path(&self) -> Option<&str> {
        let path = self.copy.labels.get(PATH_LABEL)?;
        let is_waiting = !self.copy.labels.contains_key(PATH_VOLUME_LABEL)
            && self.copy.name == path_volume_name(path)
            && self.users.is_empty();
        is_waiting.then_some(path)
    }
}

impl TaskSpec {
    /// The normalized sources of its bind mounts, except for system paths.
    pub fn bound_paths(&self) -> impl Iterator<Item = String> {
        self.container.mounts.iter().filter_map(Mount::bound_path)
    }
}

impl Mount {
    /// The normalized source of a bind mount, unless it is a system path.
    pub fn bound_path(&self) -> Option<String> {
        let MountKind::Bind { source, .. } = &self.kind else { return None };
        self.holds_data().then(|| normalize_path(source))
    }
}

impl ClusterState {
    /// The volume that stands for a path or for a directory above it.
    pub fn volume_for_path(&self, path: &str) -> Option<&Volume> {
        let covering = self.volumes.path_volumes().filter(|(root, _)| is_within(path, root));
        covering.max_by_key(|(root, volume)| (root.len(), !volume.is_superseded)).map(|it| it.1)
    }

    /// The path at or above `path` whose import is running.
    pub fn running_import(&self, path: &str) -> Option<&str> {
        let mut imports = self.protection()?.imports.iter();
        let found = imports.find(|(root, import)| import.error.is_empty() && is_within(path, root));
        found.map(|(root, _)| root.as_str())
    }

    /// A bind source whose files are moving or have moved into a volume. No task may use it.
    pub fn abandoned_path(&self, spec: &TaskSpec) -> Option<String> {
        if self.protection.is_none() && self.volumes.path_volumes().next().is_none() {
            return None;
        }
        let mut paths = spec.bound_paths();
        paths.find(|path| {
            self.running_import(path).is_some() || self.volume_for_path(path).is_some()
        })
    }

    /// Replaces the bind mounts of paths that a volume stands for. Returns whether there were any.
    pub fn redirect_mounts(&self, spec: &mut Arc<TaskSpec>) -> bool {
        let mounts = spec.container.mounts.iter().enumerate();
        let kinds = mounts.filter_map(|(index, mount)| Some((index, self.redirected(mount)?)));
        let kinds = Vec::from_iter(kinds);
        let is_changed = !kinds.is_empty();
        for (index, kind) in kinds {
            Arc::make_mut(spec).container.mounts[index].kind = kind;
        }
        is_changed
    }

    fn redirected(&self, mount: &Mount) -> Option<MountKind> {
        let path = mount.bound_path()?;
        let volume = self.volume_for_path(&path)?;
        let (name, root) = (volume.copy.name.clone(), volume.path()?);
        let file = volume.copy.labels.get(FILE_LABEL);
        // A volume that is created in place of a discarded one gets these labels.
        let mut labels = path_labels(&name, root, file.is_some());
        let subpath =
            file.map_or_else(|| path[root.len()..].trim_start_matches('/'), String::as_str);
        labels
            .extend((!subpath.is_empty()).then(|| (SUBPATH_LABEL.to_owned(), subpath.to_owned())));
        Some(MountKind::Volume { name, labels, no_copy: true, options: Labels::new() })
    }

    /// The outermost path at or above `path` that a replicated stack binds and does not leave out.
    pub fn import_root(&self, path: &str) -> String {
        let candidates = self.services().values().flat_map(|service| {
            let policy = self.policy_of(&service.spec).filter(|policy| policy.replicates);
            let paths = service.spec.task.bound_paths();
            paths.filter(move |path| policy.is_some_and(|policy| !policy.leaves_out(path)))
        });
        let above = candidates.filter(|candidate| is_within(path, candidate));
        above.min_by_key(String::len).unwrap_or_else(|| path.to_owned())
    }

    /// Why the files at `root` on a node cannot move into a volume.
    pub fn import_obstacle(&self, root: &str, node: NodeId) -> Option<String> {
        if let Some(import) = self.protection().and_then(|protection| protection.imports.get(root))
        {
            return Some(import.error.clone()).filter(|error| !error.is_empty());
        }
        let name = path_volume_name(root);
        if root.contains("{{") {
            return Some("its path contains a template".to_owned());
        }
        if SharedPath::parse(root).is_some() {
            return Some("it is a shared folder".to_owned());
        }
        if let Some(shared) = self.shared_folders().find(|shared| is_within(&shared.path, root)) {
            return Some(format!("it contains the shared folder {}", shared.name));
        }
        if let Some((name, _)) = self.disks().iter().find(|(_, it)| is_within(&it.path, root)) {
            return Some(format!("it is or contains all of disk {name}"));
        }
        if self.free_minor().is_none() {
            return Some("the cluster has reached its limit of replicated volumes".to_owned());
        }
        let mut path_volumes = self.volumes.path_volumes();
        if let Some((path, volume)) = path_volumes.find(|(path, _)| is_within(path, root)) {
            return Some(format!("it contains {path}, which is in volume {}", volume.copy.name));
        }
        // A volume that an earlier attempt left empty is used again.
        if self.volumes.named(&name).any(|it| it.node != node || it.awaited_path() != Some(root)) {
            return Some(format!("a volume {name} exists: remove it if it is not needed"));
        }
        let mut services = self.services().values();
        services.find_map(|service| self.objection(service, root)).or_else(|| {
            let all = self.volumes.all().values();
            let mut inside = all.filter(|it| it.copy.is_path() && is_within(&it.copy.name, root));
            inside.find_map(|volume| {
                let Volume { copy, node: holder, hostname, users, .. } = &**volume;
                if copy.is_shared {
                    Some(format!("{} is a network share, socket or device", copy.name))
                } else if *holder != node && !users.is_empty() {
                    Some(format!("services also keep data in {} on {hostname}", copy.name))
                } else {
                    let is_locked = self.operation_on_volume(&copy.name).is_some();
                    is_locked.then(|| format!("{} is being restored", copy.name))
                }
            })
        })
    }

    /// Why a service could not follow `root` into a volume.
    fn objection(&self, service: &Service, root: &str) -> Option<String> {
        let (name, policy) = (&service.spec.name, self.policy_of(&service.spec));
        service.spec.task.bound_paths().find_map(|path| {
            if !is_within(&path, root) {
                is_within(root, &path).then(|| format!("{name} mounts {path}, which contains it"))
            } else if service.spec.has_copy_per_node() {
                Some(format!("{name} mounts {path} on several nodes"))
            } else {
                let is_left_out = policy.is_some_and(|policy| policy.leaves_out(&path));
                is_left_out.then(|| format!("it contains {path}, which is left out"))
            }
        })
    }
}
