//! Disks and network shares, each of which backs a path.
//!
//! A bind mount at or below that path gets the disk. Nodes mount their disks by themselves and list
//! them in [`DISKS_LABEL`]. A task is placed only where all of its disks are mounted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    ClusterState, Content, Mount, MountKind, Node, NodeId, Rejection, Service, TaskSpec, Version,
    is_within, limits, validate,
    volume::source::{is_system, normalize_path},
};

/// The engine label with the [`DiskSpec::mount_name`] of each mounted disk, separated by commas.
pub const DISKS_LABEL: &str = "board.disks";

/// The disks and shares of a cluster, by name.
pub type DiskSpecs = BTreeMap<String, DiskSpec>;

/// An adopted disk or a network share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpec {
    /// The entry that set it. Nodes mount each version again, and its tasks restart.
    pub version: Version,
    /// The path under which containers find it.
    pub path: String,
    /// The type of its file system, such as `ext4`, `nfs` or `cifs`.
    pub file_system: String,
    /// A disk's UUID, or a share's address as `mount` takes it.
    pub source: String,
    /// The ID and host name of a disk's node; `None` for a share.
    pub node: Option<(NodeId, String)>,
    /// Whether it is mounted read-only.
    pub is_read_only: bool,
    /// Further mount options of a share.
    pub options: String,
    /// The password of an SMB share.
    pub password: Content,
}

/// A change to the disks. Variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskCommand {
    /// Forgets a disk, and leaves its files alone.
    Remove(String),
    /// Adds or changes a disk.
    Set {
        /// Its name.
        name: String,
        /// The disk.
        disk: Box<DiskSpec>,
        /// Whether it may hide the files that services have at its path.
        force: bool,
    },
}

impl DiskSpec {
    /// Whether every node can mount it.
    pub const fn is_share(&self) -> bool {
        self.node.is_none()
    }

    /// Whether a node should mount it. A reflashed or renamed node keeps its disks.
    pub fn belongs_on(&self, node: NodeId, hostname: &str) -> bool {
        self.node.as_ref().is_none_or(|(id, name)| *id == node || name == hostname)
    }

    /// The name of this version's mount.
    pub fn mount_name(&self, name: &str) -> String {
        format!("{name}@{}", self.version)
    }

    /// Whether a normalized path is on it or contains it.
    pub fn overlaps(&self, path: &str) -> bool {
        is_within(path, &self.path) || is_within(&self.path, path)
    }

    /// # Errors
    /// If its name, path or options are invalid.
    pub fn validate(&self, name: &str) -> Result<(), Rejection> {
        validate::name("name", name)?;
        let texts = [("path", &self.path), ("source", &self.source), ("options", &self.options)];
        for (field, text) in texts {
            if text.len() > limits::LABEL_BYTES {
                return Err(Rejection::over_limit(
                    format!("bytes in the {field}"),
                    limits::LABEL_BYTES,
                ));
            }
            if text.contains(char::is_control) {
                return Err(Rejection::invalid(field, "must not contain control characters"));
            }
        }
        if self.password.len() > limits::SHARE_PASSWORD_BYTES {
            return Err(Rejection::over_limit(
                "bytes in the password",
                limits::SHARE_PASSWORD_BYTES,
            ));
        }
        if self.path != normalize_path(&self.path)
            || self.path.contains(':')
            || self.path.contains("{{")
        {
            return Err(Rejection::invalid(
                "path",
                "expected an absolute path, such as /mnt/media",
            ));
        }
        if is_system(&self.path) {
            return Err(Rejection::invalid("path", "it belongs to the operating system"));
        }
        Ok(())
    }
}

impl Mount {
    /// The host path behind a bind mount, or behind a volume with bind options.
    pub fn host_path(&self) -> Option<String> {
        let MountKind::Volume { options, .. } = &self.kind else { return self.bound_path() };
        let is_bind = options.get("o")?.split(',').any(|flag| matches!(flag, "bind" | "rbind"));
        options.get("device").filter(|_| is_bind).map(|device| normalize_path(device))
    }
}

impl Node {
    /// Whether it has reported this version of a disk as mounted.
    pub fn has_mounted(&self, name: &str, disk: &DiskSpec) -> bool {
        let (label, desired) =
            (self.description.engine_labels.get(DISKS_LABEL), disk.mount_name(name));
        label.is_some_and(|label| label.split(',').any(|mounted| mounted == desired))
    }
}

impl ClusterState {
    /// The disks and shares.
    pub fn disks(&self) -> &DiskSpecs {
        &self.disks
    }

    /// The disk that a normalized path is on.
    pub fn disk_at(&self, path: &str) -> Option<(&String, &DiskSpec)> {
        self.disks.iter().find(|(_, disk)| is_within(path, &disk.path))
    }

    /// The disks that a task mounts.
    pub fn disks_of<'a>(
        &'a self,
        spec: &TaskSpec,
    ) -> impl Iterator<Item = (&'a String, &'a DiskSpec)> {
        self.disks.iter().filter(|(_, disk)| {
            spec.container.mounts.iter().filter_map(Mount::host_path).any(|it| disk.overlaps(&it))
        })
    }

    /// The name of a disk that a task needs and a node has not mounted.
    pub fn unmounted_disk(&self, node: &Node, spec: &TaskSpec) -> Option<&String> {
        self.disks_of(spec).find(|(name, disk)| !node.has_mounted(name, disk)).map(|(name, _)| name)
    }

    /// The services that mount a disk.
    pub fn users_of_disk<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Service> {
        let services = self.services().values().map(|service| &**service);
        services.filter(move |it| self.disks_of(&it.spec.task).any(|(used, _)| used == name))
    }

    /// Why no task can use a disk now; `None` if some node has mounted it.
    pub fn disk_outage(&self, name: &str, disk: &DiskSpec) -> Option<String> {
        if self.task_nodes().any(|node| !node.has_left && node.has_mounted(name, disk)) {
            return None;
        }
        Some(match &disk.node {
            Some((_, host)) => format!(
                "waits for disk {name}, which is not mounted on {host}: see `bramble disk ls`"
            ),
            None => {
                format!("waits for share {name}, which no node has mounted: see `bramble disk ls`")
            }
        })
    }
}
