//! The files of a bundle that the daemon writes and the supervisor's helper reads.
//!
//! The helper can be an older release than the daemon, and a bundle can be older than the daemon.
//! The annotations and the exec file therefore keep their names and types.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use bramble_cluster::ContainerId;
use oci_spec::runtime::{LinuxDeviceCgroup, Process, Spec};
use serde::{Deserialize, Serialize};

use crate::Layout;

/// A host path that is mounted in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bind {
    /// The path on the node.
    pub source: PathBuf,
    /// The path in the container.
    pub target: String,
    /// Whether it is mounted read-only.
    pub is_read_only: bool,
}

/// A container's OCI runtime specification, `config.json`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct RuntimeSpec(pub(crate) Spec);

/// The file that describes an exec.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ExecSpec {
    #[serde(flatten)]
    pub(crate) process: Process,
    /// Whether the process runs without the seccomp filter.
    #[serde(rename = "bramble.seccomp.unconfined", default)]
    pub(crate) is_unconfined: bool,
}

impl RuntimeSpec {
    pub(crate) fn load(layout: &Layout, id: ContainerId) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(layout.config(id))?)?)
    }

    pub(crate) fn rootfs(&self) -> &Path {
        self.0.root().as_ref().map_or_else(|| Path::new(""), |root| root.path())
    }

    pub(crate) fn process(&self) -> Option<&Process> {
        self.0.process().as_ref()
    }

    pub(crate) fn annotation(&self, key: &str) -> Option<&str> {
        self.0.annotations().as_ref()?.get(key).map(String::as_str)
    }

    /// The bind mounts, including volumes.
    pub(crate) fn binds(&self) -> impl Iterator<Item = Bind> {
        let mounts = self.0.mounts().iter().flatten();
        mounts.filter(|mount| mount.typ().as_deref() == Some("bind")).map(|mount| Bind {
            source: mount.source().clone().unwrap_or_default(),
            target: mount.destination().to_string_lossy().into_owned(),
            is_read_only: mount.options().iter().flatten().any(|it| it == "ro" || it == "rro"),
        })
    }

    pub(crate) fn device_rules(&self) -> &[LinuxDeviceCgroup] {
        let resources = self.0.linux().as_ref().and_then(|linux| linux.resources().as_ref());
        resources.and_then(|resources| resources.devices().as_deref()).unwrap_or_default()
    }
}
