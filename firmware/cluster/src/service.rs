//! Services and their specs.

use std::{collections::BTreeMap, fmt, net::IpAddr, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    Address, Content, Kind, Labels, Named, NodeId, Prefetch, ServiceId, Slot, StatusReason,
    TaskSpec, Timestamp, Version, VolumePlace, limits,
};

/// A service's virtual IPs and ports, as allocated by the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Its virtual IPs, one per network and family, which route to running tasks.
    pub addresses: Vec<Address>,
    /// Its ports, including dynamically allocated ones.
    pub ports: Vec<PortConfig>,
}

/// A service and its rollout state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// The service's ID.
    pub id: ServiceId,
    /// The entry that last changed it.
    pub version: Version,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it was last changed.
    pub updated_at: Timestamp,
    /// The current spec.
    pub spec: ServiceSpec,
    /// The entry that last changed what its tasks run.
    pub spec_version: Version,
    /// The previous spec, for rollbacks.
    pub previous_spec: Option<Box<ServiceSpec>>,
    /// The status of the latest rollout, if any.
    pub update_status: Option<UpdateStatus>,
    /// Where each replica last ran with local volumes; empty once the cluster tracks volumes. It does not
    /// count as a change of the service.
    pub volumes: BTreeMap<Slot, VolumePlace>,
    /// How it is reached now. Does not count as a change of the service either.
    pub endpoint: Endpoint,
    /// Whether its stack is stopped, in which case it runs no tasks.
    pub is_stopped: bool,
    /// The nodes that fetch its images in advance. Does not count as a change of the service.
    pub prefetches: BTreeMap<NodeId, Prefetch>,
    /// Whether an operation keeps it from running.
    pub is_held: bool,
    /// The entry that last changed `is_held`. Dependencies order the first start after it.
    pub resumed: Version,
    /// Whether an update admits only connections from its own stack. It is set only while the
    /// service is held, so a task is gated from its start or never.
    pub is_gated: bool,
}

impl Service {
    /// Whether it must run no tasks, because of its owner or an operation.
    pub const fn is_suspended(&self) -> bool {
        self.is_stopped || self.is_held
    }
}

impl Named for Service {
    type Id = ServiceId;

    const KIND: Kind = Kind::Service;
    const LIMIT: usize = limits::SERVICES;

    fn id(&self) -> ServiceId {
        self.id
    }

    fn version(&self) -> Version {
        self.version
    }

    fn name(&self) -> &str {
        &self.spec.name
    }
}

/// The spec of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSpec {
    /// Its name, unique in the cluster.
    pub name: String,
    /// Labels on the service itself.
    pub labels: Labels,
    /// How many tasks, and where.
    pub mode: ServiceMode,
    /// What each task runs.
    pub task: Arc<TaskSpec>,
    /// The rolling update settings.
    pub update: UpdateConfig,
    /// The rollback settings.
    pub rollback: UpdateConfig,
    /// How the service is reached.
    pub endpoint: EndpointSpec,
    /// The registry credentials; empty for anonymous pulls. They are never displayed and are not
    /// part of the task spec, so changing them restarts nothing.
    pub registry_login: Content,
}

/// How many tasks a service has, and where.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceMode {
    /// A fixed number of tasks on any eligible nodes.
    Replicated {
        /// The number of replicas.
        replicas: u32,
    },
    /// One on every node that its constraints allow.
    Global,
    /// A job that runs a fixed number of tasks to completion.
    ReplicatedJob {
        /// The total number of completions.
        completions: u32,
        /// The maximum number of concurrent tasks.
        concurrent: u32,
    },
    /// A job that runs one task to completion on every eligible node.
    GlobalJob,
}

impl ServiceMode {
    /// Whether its tasks run to completion.
    pub const fn is_job(self) -> bool {
        matches!(self, Self::ReplicatedJob { .. } | Self::GlobalJob)
    }

    /// Whether it has a slot on every node.
    pub const fn is_global(self) -> bool {
        matches!(self, Self::Global | Self::GlobalJob)
    }

    /// Docker's word for it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Replicated { .. } => "replicated",
            Self::Global => "global",
            Self::ReplicatedJob { .. } => "replicated-job",
            Self::GlobalJob => "global-job",
        }
    }
}

/// The rolling update settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateConfig {
    /// How many slots are changed at a time; 0 means all at once.
    pub parallelism: u32,
    /// How long to wait between one batch and the next.
    pub delay: Duration,
    /// What to do when too many new tasks fail.
    pub failure_action: FailureAction,
    /// For how long after it started a new task's failure counts against the change.
    pub monitor: Duration,
    /// How many of the changed slots may fail, in millionths.
    pub max_failure_millionths: u32,
    /// Whether the new task starts before the old one stops.
    pub order: UpdateOrder,
}

impl Default for UpdateConfig {
    /// Swarm's defaults (swarmkit `api/defaults`), monitor 5 s among them.
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay: Duration::ZERO,
            failure_action: FailureAction::Pause,
            monitor: Duration::from_secs(5),
            max_failure_millionths: 0,
            order: UpdateOrder::StopFirst,
        }
    }
}

/// What a rollout does when too many new tasks fail.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureAction {
    /// Stops and waits for a person.
    #[default]
    Pause,
    /// Continues the rollout.
    Continue,
    /// Goes back to the previous specification.
    Rollback,
}

/// Which of a slot's two tasks moves first in a rollout.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateOrder {
    /// The old task stops, then the new one starts.
    #[default]
    StopFirst,
    /// The new task runs before the old one stops.
    StartFirst,
}

/// The status of a rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateStatus {
    /// The state.
    pub state: UpdateState,
    /// When it began.
    pub started_at: Timestamp,
    /// When it ended.
    pub completed_at: Option<Timestamp>,
    /// A human-readable reason, or empty.
    pub message: String,
    /// The stored reason. Read it with [`Self::reason()`].
    pub reason: Option<StatusReason>,
}

/// How far a rollout is (the Docker API's `UpdateStatus.State`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateState {
    /// The update is in progress.
    Updating,
    /// Stopped by failures; waits for a person.
    Paused,
    /// Every slot runs the current spec.
    Completed,
    /// The rollback is in progress.
    RollbackStarted,
    /// The rollback was paused by failures.
    RollbackPaused,
    /// Back at the previous specification.
    RollbackCompleted,
}

/// How a service is reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointSpec {
    /// What its name resolves to.
    pub mode: EndpointMode,
    /// The ports it is reached at from outside.
    pub ports: Vec<PortConfig>,
}

/// What a service's name resolves to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndpointMode {
    /// One virtual IP.
    #[default]
    Vip,
    /// The address of every task.
    Dnsrr,
}

/// A published port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortConfig {
    /// A display name.
    pub name: String,
    /// Transport protocol.
    pub protocol: PortProtocol,
    /// The port in the container.
    pub target: u16,
    /// The port on the nodes; 0 lets the allocator choose.
    pub published: u16,
    /// The publish mode.
    pub mode: PublishMode,
    /// The node addresses on which it is published; empty means all.
    pub host_ips: Vec<IpAddr>,
}

/// The transport protocol of a published port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PortProtocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl fmt::Display for PortProtocol {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        })
    }
}

/// On which nodes a published port answers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PublishMode {
    /// On every node.
    #[default]
    Ingress,
    /// On the nodes that run a task of the service.
    Host,
}
