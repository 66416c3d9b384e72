//! Paths that are backed by disks and shares, and their mounts in the run directory.
//!
//! The table is stored on the node, so that such a path never resolves to the node's own disk, even
//! before the cluster is reachable.

use std::{
    fs, io,
    path::{Component, Path, PathBuf},
};

use bramble_cluster::{Content, DiskSpec, DiskSpecs, format};

use crate::{Layout, mount_table::MountTable};

const FILE: &str = "disks";

/// A path on a disk or share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskPath {
    /// The host path while the disk is mounted.
    pub path: PathBuf,
    /// The disk's UUID, or the share's address.
    pub source: String,
    /// Whether access to the path can block on a server.
    pub is_share: bool,
    /// Why the path is inaccessible, if the disk is not mounted on this node.
    pub outage: Option<String>,
}

impl DiskPath {
    /// Returns `None` if no disk or share backs the path. Does no I/O on the disk.
    pub fn of(layout: &Layout, source: &Path) -> Option<Self> {
        let (disks, source) = (layout.known_disks(), normalized(source));
        disks.iter().find_map(|(name, disk)| {
            let rest = source.strip_prefix(&disk.path).ok()?;
            let point = layout.disk_mount(name, disk);
            let is_mounted = MountTable::read().is_ok_and(|mounts| mounts.contains_mount(&point));
            let outage = (!is_mounted).then(|| {
                let source = source.display();
                format!("{source} is on {name}, which is not mounted on this node: see `bramble disk ls`")
            });
            let path = point.components().chain(rest.components()).collect();
            Some(Self { path, source: disk.source.clone(), is_share: disk.is_share(), outage })
        })
    }

    /// The path, if it is accessible.
    ///
    /// # Errors
    /// Of the kind `NotConnected` if it is not.
    pub fn accessible(self) -> io::Result<PathBuf> {
        let unmounted = |outage| Err(io::Error::new(io::ErrorKind::NotConnected, outage));
        self.outage.map_or(Ok(self.path), unmounted)
    }
}

impl Layout {
    /// The last known disks and shares of the cluster, without their passwords.
    pub fn known_disks(&self) -> DiskSpecs {
        let path = self.data_dir().join(FILE);
        let Ok(bytes) = fs::read(&path) else { return DiskSpecs::new() };
        format::decode_strict(&bytes).unwrap_or_else(|_| {
            let consequence = "disks and shares are not mounted until the node reaches its cluster";
            bramble_durable::corruption::report(&path, consequence);
            DiskSpecs::new()
        })
    }

    /// Stores the table, unless it is unchanged. Returns whether it did.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn remember_disks(&self, disks: &DiskSpecs) -> io::Result<bool> {
        let mut disks = disks.clone();
        disks.values_mut().for_each(|disk| disk.password = Content::default());
        if disks == self.known_disks() {
            return Ok(false);
        }
        bramble_durable::write(&self.data_dir().join(FILE), &format::encode(&disks)).map(|()| true)
    }

    /// The parent of the mount points of shares, or of disks.
    pub fn disk_mounts(&self, is_share: bool) -> PathBuf {
        self.run_dir().join(if is_share { "shares" } else { "disks" })
    }

    /// The mount point of a disk or share.
    pub fn disk_mount(&self, name: &str, disk: &DiskSpec) -> PathBuf {
        self.disk_mounts(disk.is_share()).join(disk.mount_name(name))
    }
}

/// The paths of the disks strictly below a directory, relative to it.
pub(crate) fn below(layout: &Layout, directory: &str) -> Vec<PathBuf> {
    let relative =
        |disk: DiskSpec| Some(Path::new(&disk.path).strip_prefix(directory).ok()?.to_owned());
    let all = layout.known_disks().into_values().filter_map(relative);
    all.filter(|rest| !rest.as_os_str().is_empty()).collect()
}

/// Resolves `..` as the cluster does, so that it cannot escape a mount.
fn normalized(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut path, component| {
        match component {
            Component::ParentDir => drop(path.pop()),
            other => path.push(other),
        }
        path
    })
}
