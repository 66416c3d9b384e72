//! Services and their specs.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    Address, Content, Kind, Labels, Named, NodeId, Prefetch, ServiceId, Slot, StatusReason,
    TaskSpec, Timestamp, Version, VolumeLocation, limits,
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
    /// The entry that last changed its task spec.
    pub spec_version: Version,
    /// The previous spec, for rollbacks.
    pub previous_spec: Option<Box<ServiceSpec>>,
    /// The status of the latest rollout, if any.
    pub update_status: Option<UpdateStatus>,
    /// Where each replica last ran with local volumes; empty once the cluster tracks volumes. It does not
    /// count as a change of the service.
    pub volumes: BTreeMap<Slot, VolumeLocation>,
    /// Its allocated virtual IPs and ports. Changing them does not count as a change of the
    /// service.
    pub endpoint: Endpoint,
    /// Whether it was stopped, alone or with its stack, in which case it runs no tasks.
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
    /// The last time that the leader added the volumes of its image after a pull.
    pub late_mounts: Option<LateMounts>,
    /// The replicas that were stopped one by one. Any change of the spec starts them again.
    pub stopped_slots: BTreeSet<Slot>,
}

/// A change that completes a deployment, and does not count as an edit of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateMounts {
    /// The service's `spec_version` before the change.
    pub deployed: Version,
    /// Its `spec_version` after the change.
    pub added: Version,
}

impl Service {
    /// Whether it must run no tasks, because it is stopped or an operation holds it.
    pub const fn is_suspended(&self) -> bool {
        self.is_stopped || self.is_held
    }

    /// Whether a user has stopped a slot, alone or with its service.
    pub fn is_slot_stopped(&self, slot: Slot) -> bool {
        self.is_stopped || self.stopped_slots.contains(&slot)
    }

    /// Whether a user has stopped it, or one of its replicas.
    pub fn has_stopped_slot(&self) -> bool {
        self.is_stopped || !self.stopped_slots.is_empty()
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
    /// The scheduling mode.
    pub mode: ServiceMode,
    /// The task template.
    pub task: Arc<TaskSpec>,
    /// The rolling update settings.
    pub update: UpdateConfig,
    /// The rollback settings.
    pub rollback: UpdateConfig,
    /// The endpoint mode and published ports.
    pub endpoint: EndpointSpec,
    /// The registry credentials; empty for anonymous pulls. They are never displayed and are not
    /// part of the task spec, so changing them restarts nothing.
    pub registry_login: Content,
}

/// A service's scheduling mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceMode {
    /// A fixed number of tasks on any eligible nodes.
    Replicated {
        /// The number of replicas.
        replicas: u32,
    },
    /// One task on every eligible node.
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

    /// Docker's name for the mode.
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
    /// The number of slots that are updated at a time; 0 means all at once.
    pub parallelism: u32,
    /// The delay between batches.
    pub delay: Duration,
    /// The action to take when too many new tasks fail.
    pub failure_action: FailureAction,
    /// The period after a new task's start in which its failure counts against the rollout.
    pub monitor: Duration,
    /// The tolerated failure ratio of the updated slots, in millionths.
    pub max_failure_millionths: u32,
    /// Whether the new task starts before the old one stops.
    pub order: UpdateOrder,
}

impl Default for UpdateConfig {
    /// Swarm's defaults (swarmkit `api/defaults`), including the 5 s monitor period.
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
    /// Pauses the rollout until a user resumes it.
    #[default]
    Pause,
    /// Continues the rollout.
    Continue,
    /// Rolls back to the previous spec.
    Rollback,
}

/// The order in which a rollout stops the old task and starts the new one.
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

/// The state of a rollout (the Docker API's `UpdateStatus.State`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateState {
    /// The update is in progress.
    Updating,
    /// The update was paused by failures.
    Paused,
    /// Every slot runs the current spec.
    Completed,
    /// The rollback is in progress.
    RollbackStarted,
    /// The rollback was paused by failures.
    RollbackPaused,
    /// Every slot runs the previous spec again.
    RollbackCompleted,
}

/// A service's endpoint mode and published ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointSpec {
    /// The DNS resolution mode.
    pub mode: EndpointMode,
    /// The published ports.
    pub ports: Vec<PortConfig>,
}

/// The DNS resolution mode of a service's name.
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

/// The nodes on which a port is published.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PublishMode {
    /// On every node.
    #[default]
    Ingress,
    /// On the nodes that run a task of the service.
    Host,
}
