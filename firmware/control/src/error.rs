//! The errors of operations. Docker clients match on some of the messages and on the status codes.

use bramble_api_types::{InvalidField, stack::ErrorLocation};
use bramble_cluster::{Kind, Rejection, Unsupported, chain};
use bramble_compose::ComposeError;
use bramble_engine::{CreateNetworkError, EngineError, JoinError, RemoveNetworkError};
use bramble_manager::consensus::ProposeError;
use bramble_storage::{backup::BackupError, disks::DiskError};
use hyper::StatusCode;
use tokio::sync::watch::error::RecvError;

/// Why an operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// The object does not exist.
    #[error("{kind} {name} not found")]
    NotFound {
        /// `service`, `node`, …
        kind: &'static str,
        /// The name in the request.
        name: String,
    },
    /// An ID prefix or a hostname matches several objects.
    #[error("{kind} {name} is ambiguous: {count} matches; use a longer ID")]
    Ambiguous {
        /// `service`, `node`, …
        kind: &'static str,
        /// The name in the request.
        name: String,
        /// The number of matches.
        count: usize,
    },
    /// No node has the image.
    #[error("No such image: {name}: pull it, build it, or load it with `docker load`")]
    NoSuchImage {
        /// The name in the request.
        name: String,
    },
    /// This node has no such container.
    #[error("No such container: {name}")]
    NoSuchContainer {
        /// The name in the request.
        name: String,
    },
    /// Something does not exist; the message names it.
    #[error("{0}")]
    Missing(String),
    /// A field of the request is invalid.
    #[error(transparent)]
    Field(#[from] InvalidField),
    /// The request is invalid.
    #[error("{0}")]
    BadRequest(String),
    /// The request conflicts with the current state.
    #[error("{0}")]
    Conflict(String),
    /// The request would hide or replace something, and must be forced.
    #[error("{message}")]
    NeedsForce {
        /// The HTTP status.
        status: StatusCode,
        /// The reason.
        message: String,
    },
    /// A Docker feature that Bramble does not support.
    #[error("{0}")]
    Unsupported(String),
    /// The cluster is temporarily unable to serve the request.
    #[error("{0}")]
    Unavailable(String),
    /// A change was sent to the managers, and its outcome is unknown.
    #[error(
        "{0}; the change may have been applied, or may be applied when the managers recover: \
         check before retrying"
    )]
    Uncertain(String),
    /// The node is not in a cluster. Clients match on Docker's message.
    #[error(
        "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect \
         this node to swarm and try again."
    )]
    Standalone,
    /// The node is still discovering its cluster.
    #[error(
        "This node is not a swarm manager. It is discovering nodes, or waiting for approval on \
         the cluster's dashboard. Wait, or use \"docker swarm init\" or \"docker swarm join\"."
    )]
    Discovering,
    /// Refused by this node, or by the node that the request was forwarded to.
    #[error("{message}")]
    Refused {
        /// The HTTP status.
        status: StatusCode,
        /// The reason.
        message: String,
    },
    /// A deployment is refused because of something in its files.
    #[error("{message}")]
    Located {
        /// The HTTP status.
        status: StatusCode,
        /// The complete message.
        message: String,
        /// The location of the cause.
        location: Box<ErrorLocation>,
    },
    /// Read-only credentials attempted a change.
    #[error(
        "permission denied: this client credential is read-only; issue another with `bramble \
         cluster credential add` without --read-only"
    )]
    ReadOnly,
    /// A forwarded request reached a node that is not the leader. The sender retries.
    #[error("this node is not the leader")]
    Misdirected,
    /// An internal error.
    #[error("{0}")]
    Internal(String),
}

impl ControlError {
    /// Docker's HTTP status code for this error.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::NotFound { .. }
            | Self::NoSuchImage { .. }
            | Self::NoSuchContainer { .. }
            | Self::Missing(_) => StatusCode::NOT_FOUND,
            Self::Ambiguous { .. } | Self::Field(_) | Self::BadRequest(_) => {
                StatusCode::BAD_REQUEST
            }
            Self::Conflict(_) => StatusCode::CONFLICT,
            Self::Unsupported(_) => StatusCode::NOT_IMPLEMENTED,
            Self::Refused { status, .. }
            | Self::Located { status, .. }
            | Self::NeedsForce { status, .. } => *status,
            Self::Unavailable(_) | Self::Uncertain(_) | Self::Standalone | Self::Discovering => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::ReadOnly => StatusCode::FORBIDDEN,
            Self::Misdirected => StatusCode::MISDIRECTED_REQUEST,
            Self::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// An invalid request, with the chain of causes.
    pub fn invalid(error: &(dyn std::error::Error + 'static)) -> Self {
        Self::BadRequest(chain(error))
    }

    /// An internal error with its chain of causes.
    pub fn internal(error: &(dyn std::error::Error + 'static)) -> Self {
        Self::Internal(chain(error))
    }
}

impl From<ProposeError> for ControlError {
    fn from(error: ProposeError) -> Self {
        let message = chain(&error);
        match error {
            ProposeError::NoQuorum { may_apply, .. } => {
                let message = format!(
                    "The swarm does not have a leader. It's possible that too few managers are \
                     online. Make sure more than half of the managers are online. ({message})"
                );
                if may_apply { Self::Uncertain(message) } else { Self::Unavailable(message) }
            }
            ProposeError::Uncertain => Self::Uncertain(message),
            _ => Self::Unavailable(message),
        }
    }
}

impl From<Unsupported> for ControlError {
    fn from(error: Unsupported) -> Self {
        Self::Conflict(error.to_string())
    }
}

/// The manager holds the senders of the state and the leadership.
impl From<RecvError> for ControlError {
    fn from(_: RecvError) -> Self {
        Self::Unavailable("the manager has stopped".to_owned())
    }
}

impl From<NodeError> for ControlError {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Invalid(message) => Self::BadRequest(message),
            NodeError::InUse(message) => Self::Conflict(message),
            NodeError::Unsupported(message) => Self::Unsupported(message),
            NodeError::Failed(message) => Self::Internal(message),
        }
    }
}

impl From<EngineError> for ControlError {
    fn from(error: EngineError) -> Self {
        let message = error.to_string();
        match error {
            EngineError::NotFound { name } => Self::NoSuchContainer { name },
            EngineError::NoImage { .. } | EngineError::Missing(_) => Self::Missing(message),
            EngineError::Ambiguous { .. }
            | EngineError::Invalid(_)
            | EngineError::NotStarted { .. } => Self::BadRequest(message),
            EngineError::NameTaken { .. } | EngineError::Conflict(_) => Self::Conflict(message),
            EngineError::Forbidden(_) => Self::Refused { status: StatusCode::FORBIDDEN, message },
            EngineError::Network(JoinError::Refused(rejection)) => rejection.into(),
            EngineError::Network(JoinError::NoAddress { .. }) => Self::Unavailable(message),
            EngineError::Network(JoinError::Unknown { .. } | JoinError::Lan { .. }) => {
                Self::Missing(message)
            }
            EngineError::Network(JoinError::Address(_)) => Self::BadRequest(message),
            error => Self::internal(&error),
        }
    }
}

impl From<CreateNetworkError> for ControlError {
    fn from(error: CreateNetworkError) -> Self {
        let message = error.to_string();
        match error {
            CreateNetworkError::NameTaken { .. } => Self::Conflict(message),
            CreateNetworkError::Subnet(_) => {
                Self::Refused { status: StatusCode::FORBIDDEN, message }
            }
            error => Self::internal(&error),
        }
    }
}

impl From<RemoveNetworkError> for ControlError {
    fn from(error: RemoveNetworkError) -> Self {
        let message = error.to_string();
        match error {
            RemoveNetworkError::InUse { .. } => {
                Self::Refused { status: StatusCode::FORBIDDEN, message }
            }
            error => Self::internal(&error),
        }
    }
}

impl From<Rejection> for ControlError {
    fn from(rejection: Rejection) -> Self {
        let message = rejection.to_string();
        match rejection {
            Rejection::NotFound { .. } => Self::Missing(message),
            // Clients match on Docker's exact message.
            Rejection::NameTaken { kind: kind @ (Kind::Secret | Kind::Config), name, .. } => {
                let message = format!("code = AlreadyExists desc = {kind} {name} already exists");
                Self::Conflict(format!("rpc error: {message}"))
            }
            Rejection::NameTaken { kind, name, id } => Self::Conflict(format!(
                "name conflicts with an existing object: {kind} {name} already exists ({id})"
            )),
            // Docker returns 400 only for these kinds.
            Rejection::InUse { kind: Kind::Secret | Kind::Config, .. } => Self::BadRequest(message),
            Rejection::AlreadyBootstrapped
            | Rejection::Exists { .. }
            | Rejection::PortTaken { .. }
            | Rejection::AddressTaken { .. }
            | Rejection::SubnetTaken { .. }
            | Rejection::InUse { .. }
            | Rejection::Stale { .. }
            | Rejection::Outdated { .. }
            | Rejection::WouldLoseQuorum { .. } => Self::Conflict(message),
            Rejection::NotAttachable { .. } => {
                Self::Refused { status: StatusCode::FORBIDDEN, message }
            }
            Rejection::Invalid { .. }
            | Rejection::OverLimit { .. }
            | Rejection::NodeNotDown { .. }
            | Rejection::NodeRemoved { .. }
            | Rejection::NoPreviousSpec { .. } => Self::BadRequest(message),
            _ => Self::Internal(message),
        }
    }
}

impl From<BackupError> for ControlError {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Invalid(message) => Self::BadRequest(message),
            BackupError::NotFound(message) => Self::Missing(message),
            BackupError::Conflict(message) => Self::Conflict(message),
            BackupError::Unavailable(message) => Self::Unavailable(message),
            BackupError::Failed(message) => Self::Internal(message),
        }
    }
}

impl From<DiskError> for ControlError {
    fn from(error: DiskError) -> Self {
        match error {
            DiskError::Missing(message) | DiskError::Refused(message) => Self::Conflict(message),
            DiskError::Failed(message) => Self::Internal(message),
        }
    }
}

impl From<ComposeError> for ControlError {
    fn from(error: ComposeError) -> Self {
        let message = error.to_string();
        let ComposeError { file, line, key_path: key, reason, detail } = error;
        let location = Box::new(ErrorLocation { file, line, key, reason, missing: None, detail });
        Self::Located { status: StatusCode::BAD_REQUEST, message, location }
    }
}

/// The local node cannot perform an operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    /// The input is invalid.
    #[error("{0}")]
    Invalid(String),
    /// It is in use.
    #[error("{0}")]
    InUse(String),
    /// This kind of node does not support it.
    #[error("{0}")]
    Unsupported(String),
    /// The operation failed.
    #[error("{0}")]
    Failed(String),
}
