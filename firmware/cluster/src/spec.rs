//! Task specs: container, resources, placement and restart policy.

use std::{net::IpAddr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{ImageReference, Labels, Platform, SecretOrConfigFile, TaskPrivileges};

/// The spec of a task.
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
    /// The networks it is attached to. `host` means the host network.
    pub networks: Vec<NetworkAttachment>,
    /// The log driver; `None` selects Bramble's ring buffer.
    pub log_driver: Option<LogDriver>,
    /// The task's behaviour when its node is partitioned from the quorum.
    pub on_partition: OnPartition,
    /// Incremented by `service update --force`, so that an unchanged spec rolls out again.
    pub force_update: u64,
    /// The signal sent when its secrets or configs change. Without one, the task is replaced.
    pub reload_signal: Option<u8>,
    /// The service or container name whose network namespace it joins as a sidecar; empty if none.
    pub network_of: String,
    /// Its fixed addresses. Each applies to the attached network whose subnet contains it.
    pub fixed_addresses: Vec<IpAddr>,
    /// Whether it waits until every `VOLUME` of its image has a mount. A stack's deployment sets
    /// this if it could not read the image, and the leader adds the mounts after the pull.
    pub requires_declared_mounts: bool,
}

/// The container's network mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerNetwork {
    /// Its own namespace, with an address on each attached network.
    Own,
    /// The host's namespace.
    Host,
    /// No network of its own.
    Nothing,
}

impl TaskSpec {
    /// The container's network mode.
    pub fn network(&self) -> ContainerNetwork {
        let names = |name: &str| self.networks.iter().any(|network| network.target == name);
        match (names("host"), names("none")) {
            _ if !self.network_of.is_empty() => ContainerNetwork::Nothing,
            (true, _) => ContainerNetwork::Host,
            (false, true) => ContainerNetwork::Nothing,
            (false, false) => ContainerNetwork::Own,
        }
    }
}

/// The spec of a task's container.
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
    /// The host name; may contain templates (`{{.Task.Slot}}`).
    pub hostname: String,
    /// `NAME=value` entries, merged over the image's. Values may contain templates.
    pub environment: Vec<String>,
    /// The working directory; empty selects the image's.
    pub directory: String,
    /// `user[:group]`, by name or ID; empty selects the image's.
    pub user: String,
    /// Supplementary groups.
    pub groups: Vec<String>,
    /// Whether it has a terminal.
    pub has_terminal: bool,
    /// Whether its standard input stays open.
    pub has_open_stdin: bool,
    /// Whether its root file system is read-only.
    pub is_read_only: bool,
    /// The mounts.
    pub mounts: Vec<Mount>,
    /// The stop signal, as a name or number; empty selects the image's.
    pub stop_signal: String,
    /// The time between the stop signal and `SIGKILL`; `None` means 10 s.
    pub stop_grace_period: Option<Duration>,
    /// The health check; `None` selects the image's.
    pub healthcheck: Option<Healthcheck>,
    /// Lines for `/etc/hosts`, `address name...`.
    pub hosts: Vec<String>,
    /// DNS servers that replace the node's.
    pub dns_servers: Vec<String>,
    /// Search domains.
    pub dns_search: Vec<String>,
    /// Resolver options.
    pub dns_options: Vec<String>,
    /// Whether a minimal init runs as PID 1; `None` means no.
    pub has_init: Option<bool>,
    /// Namespaced kernel parameters.
    pub sysctls: Labels,
    /// Capabilities added to the default set, such as `CAP_NET_ADMIN` or `ALL`.
    pub capabilities_added: Vec<String>,
    /// Capabilities dropped from the default set, or `ALL`.
    pub capabilities_dropped: Vec<String>,
    /// Resource limits of its processes.
    pub ulimits: Vec<Ulimit>,
    /// The OOM score adjustment, -1000 to 1000.
    pub oom_score_adjustment: i32,
    /// The size of `/dev/shm` in bytes; 0 means 64 MiB.
    pub shared_memory_bytes: u64,
    /// Secrets, then configs.
    #[serde(rename = "documents")]
    pub secrets_and_configs: Vec<SecretOrConfigFile>,
    /// The container's extra privileges.
    pub privileges: TaskPrivileges,
    /// The size limit of the writable layer in bytes; 0 is unlimited.
    pub storage_bytes: u64,
}

/// A container mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// The mount type and its options.
    pub kind: MountKind,
    /// The absolute path in the container.
    pub target: String,
    /// Whether it is read-only.
    pub is_read_only: bool,
}

/// The type of a mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountKind {
    /// A bind mount of a host path.
    Bind {
        /// The absolute host path, which must exist.
        source: String,
        /// The mount propagation mode.
        propagation: Propagation,
    },
    /// A local volume.
    Volume {
        /// Its name; empty creates an anonymous volume.
        name: String,
        /// The labels to set if the volume is created.
        labels: Labels,
        /// Whether the image's files at the target are left out of a new volume.
        #[serde(rename = "is_not_filled")]
        no_copy: bool,
        /// The options of Docker's `local` driver, used if the volume is created.
        options: Labels,
    },
    /// An in-memory file system.
    Tmpfs {
        /// The size limit in bytes; 0 means half the node's memory.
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
    /// The time between checks.
    pub interval: Option<Duration>,
    /// The timeout of one check.
    pub timeout: Option<Duration>,
    /// The consecutive failures after which the container is unhealthy.
    pub retries: u32,
    /// The period after the start during which failures do not count.
    pub start_period: Option<Duration>,
    /// The time between checks during the start period.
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
    /// The CPU limit, in billionths of a core.
    pub limit_nano_cpus: u64,
    /// The memory limit, in bytes.
    pub limit_memory_bytes: u64,
    /// The maximum number of processes and threads.
    pub limit_pids: u64,
    /// The CPU reservation, in billionths of a core.
    pub reserved_nano_cpus: u64,
    /// The memory reservation, in bytes.
    pub reserved_memory_bytes: u64,
}

/// The policy for replacing a task that has exited.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartPolicy {
    /// Which exits cause a restart.
    pub condition: RestartCondition,
    /// The restart delay. `None` starts at 0.1 s and doubles while tasks keep exiting early.
    pub delay: Option<Duration>,
    /// The maximum number of restarts within the window; 0 is unlimited.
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
    /// Exits with a non-zero status.
    OnFailure,
    /// Never restart.
    None,
}

/// Placement constraints and preferences.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The constraints, all of which a node must meet.
    pub constraints: Vec<Constraint>,
    /// Spread preferences, in order of precedence.
    pub preferences: Vec<SpreadPreference>,
    /// The maximum number of the service's tasks per node; 0 is unlimited.
    pub max_replicas_per_node: u32,
    /// The allowed platforms. An empty list or an empty field matches any.
    pub platforms: Vec<Platform>,
}

/// A placement constraint, such as `node.labels.room==kitchen`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraint {
    /// The node attribute: `node.id`, `node.hostname`, `node.role`, `node.platform.os`,
    /// `node.platform.arch`, `node.labels.<name>` or `engine.labels.<name>`.
    pub attribute: String,
    /// The operator.
    pub operator: ConstraintOperator,
    /// The value to compare with.
    pub value: String,
}

/// A constraint's comparison operator.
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

/// A task's behaviour when its node is partitioned from the quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnPartition {
    /// The task keeps running, and may have a second instance until the partition heals.
    #[default]
    Keep,
    /// The task stops before the leader may start it elsewhere.
    Stop,
}
