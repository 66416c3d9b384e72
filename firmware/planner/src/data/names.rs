//! Resolves the names that people give to mounts in arguments and labels.
//!
//! A mount's full names are its volume name or bind source, and its path in the container. A bind
//! source remains one after protection has moved its files into a volume. Its short names are those
//! in the Compose file: the volume's key, or a relative directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Component, Path},
};

use bramble_cluster::{
    ClusterState, DIRECTORY_LABEL, FILE_LABEL, Mount, PATH_LABEL, SUBPATH_LABEL, Service, Slot,
};

use crate::volumes::changes::data_of;

/// A volume or bind source, and a relative path in it.
pub type DataPath = (String, String);

/// The whole volumes and bind sources that an entry names.
#[derive(Debug, PartialEq, Eq)]
pub struct Selection {
    /// Their names. A mount with a template has one for each slot.
    pub names: BTreeSet<String>,
    /// Whether the entry means different data in different mounts.
    pub is_ambiguous: bool,
}

/// Where an entry points, if it is read as one of a mount's names or a path below that name.
struct Position {
    /// The number of path components after the name.
    depth: usize,
    /// The path in the volume.
    path: String,
    /// Whether the name is a full name of the mount.
    is_full_name: bool,
}

/// Selects the node-local data of a stack. A volume's own name or a bind source takes precedence, so
/// that each has an unambiguous name.
pub fn select(state: &ClusterState, stack: &str, entry: &str) -> Selection {
    let mut by_mount = BTreeMap::<_, BTreeSet<String>>::new();
    for service in state.services_of(stack) {
        let slots = state.tasks_of(service.id).map(|task| task.slot).chain([Slot::Replica(1)]);
        for data in slots.flat_map(|slot| service.spec.mounted_data(service.id, slot)) {
            let found = positions(&data.name, data.mount, stack, entry);
            if !data.is_remote && found.iter().any(|position| position.depth == 0) {
                by_mount.entry((service.id, &data.mount.target)).or_default().insert(data.name);
            }
        }
    }
    let names = BTreeSet::from_iter(by_mount.values().flatten().cloned());
    if let Some(exact) = names.iter().find(|name| Path::new(name) == Path::new(entry)) {
        return Selection { names: [exact.clone()].into(), is_ambiguous: false };
    }
    let is_ambiguous = !names.is_empty() && by_mount.values().all(|own| *own != names);
    Selection { names, is_ambiguous }
}

/// Resolves any name of a stack's mount, or a directory below one.
pub fn resolve(state: &ClusterState, stack: &str, entry: &str) -> BTreeSet<DataPath> {
    state.services_of(stack).flat_map(|service| resolve_in(state, service, entry)).collect()
}

/// [`resolve`] for one service. With nested mounts, the innermost has the files.
pub(crate) fn resolve_in(state: &ClusterState, service: &Service, entry: &str) -> Vec<DataPath> {
    let stack = service.spec.stack().unwrap_or_default();
    let mut by_depth = BTreeMap::<usize, Vec<DataPath>>::new();
    for (_, data) in data_of(state, service.id, &service.spec) {
        if let Some(first) = positions(&data.name, data.mount, stack, entry).into_iter().next() {
            by_depth.entry(first.depth).or_default().push((data.name, first.path));
        }
    }
    by_depth.into_values().next().unwrap_or_default()
}

/// Whether an entry is a full name of a mount of the data `name`. Backup labels accept no short
/// names, because a stored entry that matches nothing must not begin to exclude data.
pub(crate) fn is_full_name(name: &str, mount: &Mount, entry: &str) -> bool {
    positions(name, mount, "", entry).iter().any(|found| found.is_full_name && found.depth == 0)
}

/// Every reading of an entry, with the path in the container last.
fn positions(name: &str, mount: &Mount, stack: &str, entry: &str) -> Vec<Position> {
    let below = |root: Option<&str>, subpath: &str, is_full_name: bool| {
        let rest = Path::new(entry).strip_prefix(root?).ok()?;
        let path = relative(&Path::new(subpath).join(rest));
        let depth = rest.components().count();
        let is_below = rest.components().all(|part| matches!(part, Component::Normal(_)));
        is_below.then_some(Position { depth, path, is_full_name })
    };
    let key = name.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_'));
    let subpath = mount.label(SUBPATH_LABEL).unwrap_or_default();
    let is_whole = subpath.is_empty() || mount.label(FILE_LABEL).is_some();
    let found = [
        below(Some(name), "", true),
        below(key, "", false),
        below(mount.label(DIRECTORY_LABEL), "", false),
        below(mount.label(PATH_LABEL), "", is_whole),
        below(Some(mount.target.as_str()), subpath, true),
    ];
    found.into_iter().flatten().collect()
}

/// A path in a volume, as a [`DataPath`] spells it.
pub(crate) fn relative(path: &Path) -> String {
    path.to_string_lossy().trim_matches('/').to_owned()
}
