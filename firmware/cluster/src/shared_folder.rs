//! Shared folders: directories that belong to the cluster, and that any application can mount.
//!
//! A shared folder is a directory inside one named [`SHARED_DIRECTORY`]. Nodes therefore recognize
//! it by its path alone, also without a quorum. The catalog tracks each one as a single volume,
//! whichever part of it a service mounts.
//!
//! Its *holder* is a service without replicas, alone in its stack, which mounts it. The holder keeps
//! the volume in the catalog, and gives it the backups, restores and policies of any other stack.

use crate::{ClusterState, Mount, Service, ServiceSpec, Slot, Volume};

/// The name of the directory that contains the shared folders of one disk, share or node.
pub const SHARED_DIRECTORY: &str = "bramble-shared";
/// Compose files name a shared folder below this path, and a deployment replaces it with the real one.
pub const SHARED_ALIAS: &str = "/bramble-shared";
/// The label of a holder. Its value is the name of the shared folder.
pub const SHARED_FOLDER_LABEL: &str = "bramble.shared-folder";
/// A mount of a whole [`SHARED_DIRECTORY`] runs where this shared folder is.
pub const DOWNLOADS: &str = "Downloads";
/// The shared folders that every cluster offers.
pub const STANDARD_SHARED_FOLDERS: [&str; 4] = ["Media", DOWNLOADS, "Documents", "Photos"];
/// The stack that serves the shared folders by SMB.
pub const FILE_SHARING_STACK: &str = "file-sharing";

/// A normalized path at or below a [`SHARED_DIRECTORY`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharedPath<'a> {
    /// The path of that directory.
    pub root: &'a str,
    /// The name of the shared folder; `None` for the root itself.
    pub name: Option<&'a str>,
    /// The relative path inside the shared folder.
    pub inside: &'a str,
}

/// A shared folder that has a location.
#[derive(Debug, Clone)]
pub struct SharedFolder<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its real path.
    pub path: String,
    /// The service that holds it.
    pub holder: &'a Service,
    /// Its volume; `None` on a network share.
    pub volume: Option<&'a Volume>,
}

impl<'a> SharedPath<'a> {
    /// Returns `None` for any other path.
    pub fn parse(path: &'a str) -> Option<Self> {
        let ends = path.match_indices(SHARED_ALIAS).map(|(start, _)| start + SHARED_ALIAS.len());
        let mut parts = ends.map(|end| path.split_at(end));
        let (root, rest) = parts.find(|(_, rest)| rest.is_empty() || rest.starts_with('/'))?;
        let rest = rest.trim_matches('/');
        let (name, inside) = rest.split_once('/').unwrap_or((rest, ""));
        Some(Self { root, name: Some(name).filter(|name| !name.is_empty()), inside })
    }

    /// Whether it is below [`SHARED_ALIAS`], and so not a real path.
    pub fn is_alias(&self) -> bool {
        self.root == SHARED_ALIAS
    }

    /// The name under which the catalog tracks it: the path of its shared folder.
    pub fn volume_name(&self) -> String {
        format!("{}/{}", self.root, self.name.unwrap_or(DOWNLOADS))
    }
}

impl SharedFolder<'_> {
    /// The [`SHARED_DIRECTORY`] that contains it.
    pub fn root(&self) -> &str {
        self.path.rsplit_once('/').map_or("", |(root, _)| root)
    }
}

impl Mount {
    /// Whether it binds a shared folder, a part of one, or the directory that contains them.
    pub fn is_shared_folder(&self) -> bool {
        self.bound_path().is_some_and(|path| SharedPath::parse(&path).is_some())
    }
}

impl ServiceSpec {
    /// Whether it is the holder of a shared folder.
    pub fn holds_shared_folder(&self) -> bool {
        self.labels.contains_key(SHARED_FOLDER_LABEL)
    }
}

impl ClusterState {
    /// The shared folders that have a location. One whose volume was discarded has none.
    pub fn shared_folders(&self) -> impl Iterator<Item = SharedFolder<'_>> {
        self.services().values().filter_map(|holder| {
            let name = holder.spec.labels.get(SHARED_FOLDER_LABEL)?;
            let path = holder.spec.task.bound_paths().next()?;
            SharedPath::parse(&path)?;
            let volume = self.volumes.bound(&path, &holder.spec.name, Slot::Replica(1));
            let is_located = volume.is_some() || self.is_on_share(&path);
            is_located.then_some(SharedFolder { name, path, holder, volume })
        })
    }

    /// Whether a path is on a network share.
    pub fn is_on_share(&self, path: &str) -> bool {
        self.disk_at(path).is_some_and(|(_, disk)| disk.is_share())
    }

    /// A shared folder by its name, in any case.
    pub fn shared_folder(&self, name: &str) -> Option<SharedFolder<'_>> {
        self.shared_folders().find(|shared| shared.name.eq_ignore_ascii_case(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_in_a_shared_folder_belongs_to_its_volume() {
        let volume = |path| SharedPath::parse(path).map(|shared| shared.volume_name());
        for (path, expected) in [
            ("/mnt/usb/bramble-shared/Media", Some("/mnt/usb/bramble-shared/Media")),
            ("/srv/bramble-shared/Media/a/bramble-shared/b", Some("/srv/bramble-shared/Media")),
            (
                "/bramble-shared-old/bramble-shared/A/b",
                Some("/bramble-shared-old/bramble-shared/A"),
            ),
            ("/srv/bramble-shared", Some("/srv/bramble-shared/Downloads")),
            ("/srv/my-bramble-shared/Media", None),
            ("/srv/bramble-shared2/Media", None),
        ] {
            assert_eq!(volume(path).as_deref(), expected, "{path}");
        }
    }
}
