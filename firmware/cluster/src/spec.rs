//! Task specs: container, resources, placement and restart policy.

use std::{net::IpAddr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{DocumentFile, ImageReference, Labels, Platform, TaskPrivileges};

/// What a task runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    /// The container.
    pub container: ContainerSpec,
    /// Resource limits and reservations.
    pub resources: ResourceLimits,
    /// The restart policy.
    pub restart: RestartPolicy,
    /// Placement constraints and preferences.
    pub placement: Placement,
    /// The networks it is attached to. `host` means the node's own.
    pub networks: Vec<NetworkAttachment>,
    /// The log driver; `None` is Bramble's bounded ring.
    pub log_driver: Option<LogDriver>,
    /// What its node does with it when cut off from the quorum.
    pub on_partition: OnPartition,
    /// Raised by `service update --force`, so that an equal specification rolls out again.
    pub force_update: u64,
    /// The signal sent when its secrets or configs change. Without one, the task is replaced.
    pub reload_signal: Option<u8>,
    /// The service or container name whose network namespace it joins as a sidecar; empty if none.
    pub network_of: String,
    /// Its fixed addresses. Each applies to the attached network whose subnet contains it.
    pub fixed_addresses: Vec<IpAddr>,
}

/// The container's network mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerNetwork {
    /// Its own namespace, with an address on each attached network.
    Own,
    /// The host's namespace.
    Board,
    /// None of its own.
    Nothing,
}

impl TaskSpec {
    /// The container's network mode.
    pub fn network(&self) -> ContainerNetwork {
        let names = |name: &str| self.networks.iter().any(|network| network.target == name);
        match (names("host"), names("none")) {
            _ if !self.network_of.is_empty() => ContainerNetwork::Nothing,
            (true, _) => ContainerNetwork::Board,
            (false, true) => ContainerNetwork::Nothing,
            (false, false) => ContainerNetwork::Own,
        }
    }
}

/// A container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// The image.
    pub image: ImageReference,
    /// Labels on the container.
    pub labels: Labels,
    /// Replaces the image's entrypoint (Docker's `ContainerSpec.Command`).
    pub entrypoint: Vec<String>,
    /// Replaces the image's command (Docker's `ContainerSpec.Args`).
    pub arguments: Vec<String>,
    /// The host name; may hold templates (`{{.Task.Slot}}`).
    pub hostname: String,
    /// `NAME=value` each, on top of the image's; values may hold templates.
    pub environment: Vec<String>,
    /// The working directory; empty takes the image's.
    pub directory: String,
    /// `user[:group]`, names or numbers; empty takes the image's.
    pub user: String,
    /// Further groups.
    pub groups: Vec<String>,
    /// Whether it has a terminal.
    pub has_terminal: bool,
    /// Whether its standard input stays open.
    pub has_open_stdin: bool,
    /// Whether its root file system is read-only.
    pub is_read_only: bool,
    /// What is mounted into it.
    pub mounts: Vec<Mount>,
    /// The signal that asks it to stop, `SIGTERM` or a number; empty takes the image's.
    pub stop_signal: String,
    /// How long it has to stop before it is killed; `None` is 10 s.
    pub stop_grace_period: Option<Duration>,
    /// The health check; `None` takes the image's.
    pub healthcheck: Option<Healthcheck>,
    /// Lines for `/etc/hosts`, `address name...`.
    pub hosts: Vec<String>,
    /// Name servers instead of the node's.
    pub dns_servers: Vec<String>,
    /// Search domains.
    pub dns_search: Vec<String>,
    /// Resolver options.
    pub dns_options: Vec<String>,
    /// Whether a tiny init runs as its first process; `None` takes the default (no).
    pub has_init: Option<bool>,
    /// Kernel parameters of its namespaces.
    pub sysctls: Labels,
    /// Capabilities on top of the default set, `CAP_NET_ADMIN`; `ALL` is all.
    pub capabilities_added: Vec<String>,
    /// Capabilities taken from the default set; `ALL` is all.
    pub capabilities_dropped: Vec<String>,
    /// Resource limits of its processes.
    pub ulimits: Vec<Ulimit>,
    /// The OOM score adjustment, -1000 to 1000.
    pub oom_score_adjustment: i32,
    /// Bytes of `/dev/shm`; 0 is 64 MiB.
    pub shared_memory_bytes: u64,
    /// Secrets, then configs.
    pub documents: Vec<DocumentFile>,
    /// The container's extra privileges.
    pub privileges: TaskPrivileges,
    /// The size limit of the writable layer in bytes; 0 is unlimited.
    pub storage_bytes: u64,
}

/// Something mounted into a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// The mount type and its options.
    pub kind: MountKind,
    /// Where in the container, absolute.
    pub target: String,
    /// Whether it is read-only.
    pub is_read_only: bool,
}

/// What kind of mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountKind {
    /// A bind mount of a host path.
    Bind {
        /// The path, absolute; it must exist.
        source: String,
        /// The mount propagation mode.
        propagation: Propagation,
    },
    /// A volume of the node.
    Volume {
        /// Its name; empty creates an anonymous volume.
        name: String,
        /// Labels on it if it is made.
        labels: Labels,
        /// Whether the image's files at the target are left out of a new volume.
        is_not_filled: bool,
        /// The options of Docker's `local` driver, used if the volume is created.
        options: Labels,
    },
    /// Memory.
    Tmpfs {
        /// At most this many bytes; 0 is half the node's memory.
        size_bytes: u64,
        /// Permission bits; 0 is 1777 (octal).
        mode: u32,
        /// Further mount options, such as `exec` or `uid=1000`.
        options: Vec<String>,
    },
}

/// The mount propagation mode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Propagation {
    /// Mounts do not propagate.
    #[default]
    Private,
    /// Mounts propagate from the host to the container.
    Slave,
    /// Mounts propagate in both directions.
    Shared,
}

/// A container health check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Healthcheck {
    /// `["NONE"]`, `["CMD", …]` or `["CMD-SHELL", line]`.
    pub test: Vec<String>,
    /// Between two tests.
    pub interval: Option<Duration>,
    /// For one test.
    pub timeout: Option<Duration>,
    /// The consecutive failures after which the container is unhealthy.
    pub retries: u32,
    /// After the start, failures do not count for this long.
    pub start_period: Option<Duration>,
    /// Between two tests in the start period.
    pub start_interval: Option<Duration>,
}

/// A resource limit of processes (`setrlimit`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ulimit {
    /// Its name without `RLIMIT_`, lower case (`nofile`).
    pub name: String,
    /// The soft limit.
    pub soft: i64,
    /// The hard limit; -1 is unlimited.
    pub hard: i64,
}

/// A task's resource limits and reservations. Zero means unset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceLimits {
    /// CPU time at most, in billionths of a core.
    pub limit_nano_cpus: u64,
    /// Memory at most, in bytes.
    pub limit_memory_bytes: u64,
    /// Processes and threads at most.
    pub limit_pids: u64,
    /// CPU time that a node must have free.
    pub reserved_nano_cpus: u64,
    /// Memory that a node must have free.
    pub reserved_memory_bytes: u64,
}

/// What happens when a task ends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartPolicy {
    /// Which exits cause a restart.
    pub condition: RestartCondition,
    /// The restart delay. `None` starts at 0.1 s and doubles while tasks keep exiting early.
    pub delay: Option<Duration>,
    /// How many times within the window; 0 is without limit.
    pub max_attempts: u64,
    /// The time window for counting restarts; `None` or zero is unbounded.
    pub window: Option<Duration>,
}

/// Which exits cause a restart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartCondition {
    /// Every exit.
    #[default]
    Any,
    /// After an exit code other than 0.
    OnFailure,
    /// Never restart.
    None,
}

/// Placement constraints and preferences.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// All of these must hold of the node.
    pub constraints: Vec<Constraint>,
    /// Spread preferences, in order of precedence.
    pub preferences: Vec<SpreadPreference>,
    /// At most this many tasks of the service on one node; 0 is without limit.
    pub max_replicas_per_node: u32,
    /// The node must be one of these; none is any. An empty field of a platform is any, too.
    pub platforms: Vec<Platform>,
}

/// Something that must hold of a node, `node.labels.room==kitchen`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraint {
    /// What is compared: `node.id`, `node.hostname`, `node.role`, `node.platform.os`,
    /// `node.platform.arch`, `node.labels.<name>` or `engine.labels.<name>`.
    pub attribute: String,
    /// The operator.
    pub operator: ConstraintOperator,
    /// The value to compare with.
    pub value: String,
}

/// How a constraint compares.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConstraintOperator {
    /// `==`
    Equal,
    /// `!=`
    NotEqual,
}

/// Spread tasks evenly over the values of a label.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpreadPreference {
    /// `node.labels.<name>` or `engine.labels.<name>`.
    pub attribute: String,
}

/// A network that a task is attached to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAttachment {
    /// The network's name or id.
    pub target: String,
    /// The task's DNS aliases on it.
    pub aliases: Vec<String>,
}

/// A log driver and its options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogDriver {
    /// Its name.
    pub name: String,
    /// Its options.
    pub options: Labels,
}

/// What a node does with a task when it is cut off from the quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnPartition {
    /// Keeps it running; it may run twice until the partition heals.
    #[default]
    Keep,
    /// Stops it before the leader may start it elsewhere.
    Stop,
}
