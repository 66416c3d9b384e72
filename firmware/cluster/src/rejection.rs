//! The results of applying commands.

use std::{fmt, net::IpAddr};

use serde::{Deserialize, Serialize};

use crate::{NodeId, ServiceId, Subnet, TaskId, Version};

/// The result of applying one command.
pub type Outcome = Result<Applied, Rejection>;

/// A command was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Applied {
    /// It changed something.
    Done,
    /// The state already matched the request.
    Unchanged,
    /// It created this service.
    ServiceCreated(ServiceId),
}

/// A kind of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// The cluster itself.
    Cluster,
    /// A node.
    Node,
    /// A service.
    Service,
    /// A task.
    Task,
    /// An image.
    Image,
    /// Client credentials.
    #[serde(rename = "Access")]
    Credential,
    /// A network.
    Network,
    /// A secret or a config.
    #[serde(rename = "Document")]
    SecretOrConfig,
    /// A secret.
    Secret,
    /// A config.
    Config,
    /// A standalone container.
    Container,
    /// A volume.
    Volume,
    /// The OS rollout.
    OsRollout,
    /// A stack.
    Stack,
    /// An operation.
    Operation,
}

impl Kind {
    /// The plural name.
    pub(crate) fn plural(self) -> String {
        format!("{self}s")
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Cluster => "cluster",
            Self::Node => "node",
            Self::Service => "service",
            Self::Task => "task",
            Self::Image => "image",
            Self::Credential => "client credential",
            Self::Network => "network",
            Self::SecretOrConfig => "document",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Container => "container",
            Self::Volume => "volume",
            Self::OsRollout => "OS rollout",
            Self::Stack => "stack",
            Self::Operation => "operation",
        })
    }
}

/// The user-facing reason why a command was not applied. A rejected command changes nothing.
///
/// Variants are only ever appended, because a manager sends them to the proposing node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Rejection {
    /// The cluster is already bootstrapped.
    #[error("the cluster is already initialized")]
    #[serde(rename = "AlreadyFounded")]
    AlreadyBootstrapped,
    /// The object does not exist.
    #[error("{kind} {id} not found")]
    NotFound {
        /// The object kind.
        kind: Kind,
        /// The ID.
        id: String,
    },
    /// The object exists.
    #[error("{kind} {id} already exists")]
    Exists {
        /// The object kind.
        kind: Kind,
        /// The ID.
        id: String,
    },
    /// Another object of the same kind has this name.
    #[error("the name {name} is already in use by {kind} {id}")]
    NameTaken {
        /// The object kind.
        kind: Kind,
        /// The name.
        name: String,
        /// The ID of the object with that name.
        id: String,
    },
    /// Another service publishes the port.
    #[error("port {port} is already in use by service {service}")]
    PortTaken {
        /// The port and its protocol, `8080/tcp`.
        port: String,
        /// The name of the service that uses it.
        service: String,
    },
    /// The command expected an older version of the object.
    #[error("update out of sequence: {kind} {id} is at version {current}, not {planned}")]
    Stale {
        /// The object kind.
        kind: Kind,
        /// The ID.
        id: String,
        /// The expected version.
        planned: Version,
        /// The current version.
        current: Version,
    },
    /// A count or size limit would be exceeded.
    #[error("limit exceeded for {what}: the limit is {limit}")]
    OverLimit {
        /// The limited quantity.
        what: String,
        /// The limit.
        limit: u64,
    },
    /// A field's value is invalid.
    #[error("invalid {field}: {reason}")]
    Invalid {
        /// The field's name in the spec.
        field: String,
        /// The reason.
        reason: String,
    },
    /// Only a node that is down may be removed, unless forced.
    #[error("node {hostname} ({id}) is not down and can't be removed without force")]
    NodeNotDown {
        /// The node's ID.
        id: NodeId,
        /// Its name.
        hostname: String,
    },
    /// The node was removed permanently.
    #[error("node {id} was removed from the cluster")]
    NodeRemoved {
        /// The node's ID.
        id: NodeId,
    },
    /// Too few managers would remain.
    #[error(
        "removing manager {hostname} would lose the quorum: {remaining} of {managers} managers \
         would be left; first bring back a manager that is down, or `docker node promote` another \
         node"
    )]
    WouldLoseQuorum {
        /// The manager's name.
        hostname: String,
        /// The number of live managers that would remain.
        remaining: u32,
        /// The total number of managers.
        managers: u32,
    },
    /// There is nothing to roll back to.
    #[error("service {service} has no previous specification to roll back to")]
    NoPreviousSpec {
        /// The service's name.
        service: String,
    },
    /// The node cannot satisfy the task's reservations.
    #[error("insufficient resources on node {node}: {what}")]
    #[serde(rename = "NoRoom")]
    InsufficientResources {
        /// The node's ID.
        node: NodeId,
        /// The insufficient resource.
        what: String,
    },
    /// A task's desired state only moves forward.
    #[error("task {id} cannot return to an earlier state")]
    #[serde(rename = "Backwards")]
    StateRegression {
        /// The task's ID.
        id: TaskId,
    },
    /// Another node already has this ID.
    #[error("node ID {id} already belongs to {hostname}: two nodes have the same identity")]
    Impostor {
        /// The duplicate ID.
        id: NodeId,
        /// The name of the node that had it first.
        hostname: String,
    },
    /// Only a terminal task can be removed.
    #[error("task {id} has not stopped")]
    NotEnded {
        /// The task's ID.
        id: TaskId,
    },
    /// A live node's firmware does not support the command.
    #[error("update node {board} first: its firmware does not support {unknown}")]
    Outdated {
        /// The node's name.
        board: String,
        /// The unsupported field or variant.
        unknown: String,
    },
    /// The address is already allocated.
    #[error("the address {address} is already in use")]
    AddressTaken {
        /// The address.
        address: IpAddr,
    },
    /// The subnet overlaps another.
    #[error("the subnet {subnet} overlaps {other} of {holder}")]
    SubnetTaken {
        /// The requested subnet.
        subnet: Subnet,
        /// The existing subnet.
        other: Subnet,
        /// The owner of the existing subnet.
        holder: String,
    },
    /// The object is in use.
    #[error("{kind} {name} is in use by {users}")]
    InUse {
        /// The object kind.
        kind: Kind,
        /// Its name.
        name: String,
        /// Its users.
        users: String,
    },
    /// Only services may use the network. The message matches Docker's.
    #[error(
        "Could not attach to network {network}: rpc error: code = PermissionDenied desc = network \
         {network} not manually attachable"
    )]
    NotAttachable {
        /// Its name.
        network: String,
    },
}

impl Rejection {
    pub(crate) fn not_found(kind: Kind, id: impl fmt::Display) -> Self {
        Self::NotFound { kind, id: id.to_string() }
    }

    pub(crate) fn exists(kind: Kind, id: impl fmt::Display) -> Self {
        Self::Exists { kind, id: id.to_string() }
    }

    pub(crate) fn invalid(field: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::Invalid { field: field.into(), reason: reason.into() }
    }

    pub(crate) fn over_limit(what: impl Into<String>, limit: usize) -> Self {
        Self::OverLimit { what: what.into(), limit: u64::try_from(limit).unwrap_or(u64::MAX) }
    }
}

/// Rejects a command that expects a version other than `current`. Version 0 matches any.
pub(crate) fn check_version(
    kind: Kind,
    id: impl fmt::Display,
    planned: Version,
    current: Version,
) -> Result<(), Rejection> {
    if planned == Version(0) || planned == current {
        return Ok(());
    }
    Err(Rejection::Stale { kind, id: id.to_string(), planned, current })
}
