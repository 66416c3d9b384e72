//! Paths in the run directory and the data directory.

use std::path::{Path, PathBuf};

use bramble_cluster::ContainerId;

use crate::ExecId;

/// See [`Layout::diskless_marker`]. It is next to the volumes directory.
pub(crate) const DISKLESS: &str = "diskless";

/// The name prefix of the directory in which a node keeps its data on an adopted disk.
pub const DATA_DISK_PREFIX: &str = ".bramble-data-";

/// The paths of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    run_dir: PathBuf,
    data_dir: PathBuf,
    cgroup: PathBuf,
}

impl Layout {
    /// The layout below a run directory (memory), a data directory (disk) and a cgroup, which is
    /// absolute within each hierarchy (`/bramble`).
    pub fn new(
        run_dir: impl Into<PathBuf>,
        data_dir: impl Into<PathBuf>,
        cgroup: impl Into<PathBuf>,
    ) -> Self {
        Self { run_dir: run_dir.into(), data_dir: data_dir.into(), cgroup: cgroup.into() }
    }

    /// The run directory.
    pub fn run_dir(&self) -> &Path {
        &self.run_dir
    }

    /// The data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The parent cgroup of all containers.
    pub fn cgroup(&self) -> &Path {
        &self.cgroup
    }

    /// The supervisor's socket.
    pub fn socket(&self) -> PathBuf {
        self.run_dir.join("keeper.sock")
    }

    /// The parent directory of all bundles.
    pub fn bundles(&self) -> PathBuf {
        self.run_dir.join("containers")
    }

    /// A container's bundle directory.
    pub fn bundle(&self, id: ContainerId) -> PathBuf {
        self.bundles().join(id.to_string())
    }

    /// The segments of a container's log.
    pub fn log(&self, id: ContainerId) -> PathBuf {
        self.bundle(id).join("log")
    }

    /// The log of a restartable container, which spans all of its runs.
    pub fn persistent_log(&self, name: &str) -> PathBuf {
        self.persistent_logs().join(name).join("log")
    }

    /// The parent of those logs, with one directory per name.
    pub fn persistent_logs(&self) -> PathBuf {
        self.run_dir.join("logs")
    }

    /// The directory on the data disk for the saved segments of a log.
    pub(crate) fn saved_log(&self, log: &Path) -> PathBuf {
        let name = log.parent().and_then(Path::file_name).unwrap_or_default();
        match log.starts_with(self.bundles()) {
            true => self.saved_task_logs().join(name),
            false => self.data_dir.join("saved-logs/containers").join(name),
        }
    }

    pub(crate) fn saved_task_logs(&self) -> PathBuf {
        self.data_dir.join("saved-logs/tasks")
    }

    /// The logs that the daemon must save or forward.
    pub(crate) fn log_queue(&self) -> PathBuf {
        self.run_dir.join("log-queue")
    }

    /// A container's cgroup, absolute within each hierarchy.
    pub fn container_cgroup(&self, id: ContainerId) -> PathBuf {
        self.cgroup.join(id.to_string())
    }

    /// The named volumes.
    pub fn volumes(&self) -> PathBuf {
        self.data_dir.join("volumes")
    }

    /// A file that exists if the data directory is in memory. No named volume is then created in
    /// it.
    pub fn diskless_marker(&self) -> PathBuf {
        self.data_dir.join(DISKLESS)
    }

    /// The dashboard's certificate and socket, which the ingress proxy mounts.
    pub fn dashboard(&self) -> PathBuf {
        self.run_dir.join("dashboard")
    }

    /// The node's API socket.
    pub fn api_socket(&self) -> PathBuf {
        self.run_dir.join("bramble.sock")
    }

    /// Holds substitutes for missing bind mount sources. They are created only if this directory
    /// exists.
    pub fn paths(&self) -> PathBuf {
        self.data_dir.join("paths")
    }

    /// The image store, which includes the root file systems of containers.
    pub fn images(&self) -> PathBuf {
        self.data_dir.join("images")
    }

    /// Whether this is where a container's root file system is mounted:
    /// `images/containers/<name>/rootfs`.
    pub(crate) fn is_rootfs(&self, path: &Path) -> bool {
        let below = path.strip_prefix(self.images().join("containers"));
        below.is_ok_and(|below| below.components().count() == 2 && below.ends_with("rootfs"))
    }

    pub(crate) fn lock(&self) -> PathBuf {
        self.run_dir.join("keeper.lock")
    }

    pub(crate) fn oci_states(&self) -> PathBuf {
        self.run_dir.join("oci")
    }

    pub(crate) fn oci_state(&self, id: ContainerId) -> PathBuf {
        self.oci_states().join(id.to_string())
    }

    pub(crate) fn config(&self, id: ContainerId) -> PathBuf {
        self.bundle(id).join("config.json")
    }

    pub(crate) fn settings(&self, id: ContainerId) -> PathBuf {
        self.bundle(id).join("order")
    }

    /// The files that are mounted into a container.
    pub(crate) fn files(&self, id: ContainerId) -> PathBuf {
        self.bundle(id).join("files")
    }

    pub(crate) fn status(&self, id: ContainerId) -> PathBuf {
        self.bundle(id).join("status")
    }

    /// The OCI process description of an exec.
    pub(crate) fn exec(&self, id: ContainerId, exec: ExecId) -> PathBuf {
        self.bundle(id).join(format!("exec-{exec}.json"))
    }
}
