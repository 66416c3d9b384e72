//! Requests to create a container or an exec.

use std::{collections::BTreeSet, net::IpAddr, path::PathBuf};

use bramble_cluster::{ContainerId, ContainerSpec, Content, LogDriver, ResourceLimits, TaskId};
use serde::{Deserialize, Serialize};

use crate::TerminalSize;

/// The parameters of a new container.
#[derive(Debug, Clone)]
pub struct ContainerRequest {
    /// The container's ID on this node.
    pub id: ContainerId,
    /// The container's owner.
    pub owner: Owner,
    /// The final specification, with the image's defaults merged and templates expanded.
    pub spec: ContainerSpec,
    /// The ports that the container listens on (`80/tcp`).
    pub exposed_ports: BTreeSet<String>,
    /// The resource limits.
    pub resources: ResourceLimits,
    /// The container's share of contended resources.
    pub share: Share,
    /// The log driver; `None` is Bramble's bounded ring.
    pub log_driver: Option<LogDriver>,
    /// The container's private root file system, already mounted.
    pub rootfs: PathBuf,
    /// The container's network.
    pub network: NetworkMode,
    /// A log directory to append to; `None` creates a log for this run only.
    pub log: Option<PathBuf>,
    /// The container's additional privileges.
    pub privileges: Privileges,
    /// The namespaces that the container shares.
    pub sharing: Sharing,
    /// Files to mount into the container. They are kept in memory.
    pub files: Vec<ContainerFile>,
}

/// A container's share of contended resources. Zero and empty values mean unset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Share {
    /// The relative CPU weight (`--cpu-shares`); the default is 1024.
    pub cpu_weight: u64,
    /// The CPUs that the container may run on: `0-2,4`.
    pub cpus: String,
    /// The NUMA nodes that the container may use.
    pub memory_nodes: String,
    /// The memory reservation (soft limit).
    pub memory_reservation_bytes: i64,
    /// The limit on memory plus swap; -1 is unlimited.
    pub memory_and_swap_bytes: i64,
}

/// A container's security options.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Privileges {
    /// `--privileged`: all capabilities and devices, no seccomp filter and no masked paths.
    pub is_privileged: bool,
    /// Whether the seccomp filter is disabled.
    pub is_unconfined: bool,
    /// Whether setuid programs such as `sudo` are prevented from gaining privileges.
    pub has_no_new_privileges: bool,
    /// Host devices to expose.
    pub devices: Vec<Device>,
    /// Additional device cgroup rules: `c 189:* rwm`.
    pub device_rules: Vec<String>,
    /// The masked paths; `None` uses the defaults.
    pub masked_paths: Option<Vec<String>>,
    /// The read-only paths; `None` uses the defaults.
    pub read_only_paths: Option<Vec<String>>,
}

/// A host device that is exposed in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// The path on the node.
    pub source: PathBuf,
    /// The path in the container.
    pub target: PathBuf,
    /// The permissions: a subset of `rwm`.
    pub access: String,
}

/// The namespaces that a container can share with the host or another container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sharing {
    /// The PID namespace.
    pub processes: Namespace,
    /// The IPC namespace.
    pub ipc: Namespace,
    /// The UTS namespace.
    pub hostname: Namespace,
}

/// Which namespace a container uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Namespace {
    /// A private namespace.
    #[default]
    Own,
    /// The host's namespace.
    Host,
    /// The namespace of the process with this PID.
    Of(u32),
}

/// A file that is mounted read-only into a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerFile {
    /// The absolute path in the container.
    pub target: String,
    /// The content.
    pub content: Content,
    /// The owner's user ID.
    pub user: u32,
    /// The group ID.
    pub group: u32,
    /// The permission bits.
    pub mode: u32,
}

/// A container's owner. Each component manages only its own containers. Variants may only be
/// appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// A task of the cluster.
    Task(TaskId),
    /// A standalone container, created on this node by a user or by Bramble itself.
    #[serde(rename = "Board")]
    Standalone,
    /// A build step. It does not outlive the build.
    Build,
}

impl Owner {
    /// The task that the container runs, if it runs one.
    pub const fn task(self) -> Option<TaskId> {
        match self {
            Self::Task(task) => Some(task),
            Self::Standalone | Self::Build => None,
        }
    }
}

/// A container's network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum NetworkMode {
    /// The host's network.
    #[default]
    Host,
    /// A private network namespace.
    Own(OwnNetwork),
}

/// A container's private network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnNetwork {
    /// The path of the network namespace.
    pub namespace: PathBuf,
    /// The address that the container's hostname resolves to; `None` if it is on no network.
    pub ip: Option<IpAddr>,
    /// The DNS server, which is responsible for forwarding other queries.
    pub resolver: Option<IpAddr>,
}

/// A process to start in a running container.
#[derive(Debug, Clone, Default)]
pub struct ExecRequest {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// `NAME=value` entries that extend or override the container's environment.
    pub environment: Vec<String>,
    /// The working directory. Empty uses the container's.
    pub directory: String,
    /// `user[:group]`, as names or IDs. Empty uses the container's user.
    pub user: String,
    /// Whether the process has a terminal.
    pub has_terminal: bool,
    /// The initial terminal size, if known.
    pub terminal_size: Option<TerminalSize>,
    /// Whether the process has all capabilities and no seccomp filter.
    pub is_privileged: bool,
}
