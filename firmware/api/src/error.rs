//! What a request is answered with when it cannot be done: Docker's status codes, and words that
//! name the thing and say what to do.

use axum::{
    Json,
    http::{HeaderName, StatusCode},
    response::{IntoResponse, Response},
};
use bramble_api_types::json::InvalidField;
use bramble_cluster::{Kind, Rejection, chain};
use bramble_engine::{CreateNetworkError, EngineError, JoinError, RemoveNetworkError};
use bramble_manager::consensus::ProposeError;
use serde_json::json;

use crate::board::BoardError;

/// Why a request cannot be done.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    /// There is no such thing.
    #[error("{kind} {name} not found")]
    NotFound {
        /// `service`, `node`, …
        kind: &'static str,
        /// As the request names it.
        name: String,
    },
    /// The beginning of an id, or a host name, that several things have.
    #[error("{kind} {name} is ambiguous: {count} matches; use a longer ID")]
    Ambiguous {
        /// `service`, `node`, …
        kind: &'static str,
        /// As the request names it.
        name: String,
        /// How many have it.
        count: usize,
    },
    /// No board of the cluster holds the image.
    #[error("No such image: {name}: pull it, build it, or load it with `docker load`")]
    NoSuchImage {
        /// As the request names it.
        name: String,
    },
    /// This board has no such container.
    #[error("No such container: {name}")]
    NoSuchContainer {
        /// As the request names it.
        name: String,
    },
    /// There is no such thing, in other words.
    #[error("{0}")]
    Missing(String),
    /// A field of the request is wrong.
    #[error(transparent)]
    Field(#[from] InvalidField),
    /// The request is wrong as a whole.
    #[error("{0}")]
    BadRequest(String),
    /// It contradicts what is there.
    #[error("{0}")]
    Conflict(String),
    /// Docker has it and Bramble has not.
    #[error("{0}")]
    Unsupported(String),
    /// The cluster cannot do it now.
    #[error("{0}")]
    Unavailable(String),
    /// A change went to the managers, and nobody knows whether they have made it.
    #[error(
        "{0}; the change may have been applied, or may be applied when the managers recover: \
         check before retrying"
    )]
    Uncertain(String),
    /// The board is in no cluster. Docker's words: clients look for them.
    #[error(
        "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect \
         this node to swarm and try again."
    )]
    Apart,
    /// The board is in no cluster yet, and looks for one.
    #[error(
        "This node is not a swarm manager. It is discovering nodes with the same cluster key in \
         their bramble.toml. Wait, or use \"docker swarm init\" or \"docker swarm join\"."
    )]
    Seeking,
    /// Refused, by this board or by another that was asked.
    #[error("{message}")]
    Refused {
        /// With this status code.
        status: StatusCode,
        /// In these words.
        message: String,
    },
    /// A change, by an access that may only read.
    #[error(
        "permission denied: this client credential is read-only; issue another with `bramble \
         cluster access add` without --read-only"
    )]
    ReadOnly,
    /// A request that reached a board that does not lead (any more). The sender tries again.
    #[error("this node is not the leader")]
    Misdirected,
    /// Something is broken here.
    #[error("{0}")]
    Internal(String),
}

impl ApiError {
    /// The status code that Docker gives it.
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
            Self::Refused { status, .. } => *status,
            Self::Unavailable(_) | Self::Uncertain(_) | Self::Apart | Self::Seeking => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::ReadOnly => StatusCode::FORBIDDEN,
            Self::Misdirected => StatusCode::MISDIRECTED_REQUEST,
            Self::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// An error as one text, its causes behind it.
    pub fn internal(error: &(dyn std::error::Error + 'static)) -> Self {
        Self::Internal(chain(error))
    }
}

/// Says that nobody knows whether a change was made: whoever asked for it can find out.
const UNCERTAIN: HeaderName = HeaderName::from_static("bramble-uncertain");

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = Json(json!({"message": self.to_string()}));
        match self {
            Self::Uncertain(_) => (self.status(), [(UNCERTAIN, "true")], body).into_response(),
            _ => (self.status(), body).into_response(),
        }
    }
}

/// In Docker's words where it has some.
impl From<ProposeError> for ApiError {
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

impl From<BoardError> for ApiError {
    fn from(error: BoardError) -> Self {
        match error {
            BoardError::Invalid(message) => Self::BadRequest(message),
            BoardError::InUse(message) => Self::Conflict(message),
            BoardError::Unsupported(message) => Self::Unsupported(message),
            BoardError::Failed(message) => Self::Internal(message),
        }
    }
}

/// The same words, with Docker's code.
impl From<EngineError> for ApiError {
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
            EngineError::Network(JoinError::Unknown { .. } | JoinError::Home { .. }) => {
                Self::Missing(message)
            }
            EngineError::Network(JoinError::Address(_)) => Self::BadRequest(message),
            error => Self::internal(&error),
        }
    }
}

impl From<CreateNetworkError> for ApiError {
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

impl From<RemoveNetworkError> for ApiError {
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

/// What the cluster answers to a command that it did not apply: the same words, with Docker's code.
impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        let message = rejection.to_string();
        match rejection {
            Rejection::NotFound { .. } => Self::Missing(message),
            // Word for word: clients compare them.
            Rejection::NameTaken { kind: kind @ (Kind::Secret | Kind::Config), name, .. } => {
                let message = format!("code = AlreadyExists desc = {kind} {name} already exists");
                Self::Conflict(format!("rpc error: {message}"))
            }
            Rejection::NameTaken { kind, name, id } => Self::Conflict(format!(
                "name conflicts with an existing object: {kind} {name} already exists ({id})"
            )),
            // Docker's code for these alone.
            Rejection::InUse { kind: Kind::Secret | Kind::Config, .. } => Self::BadRequest(message),
            Rejection::AlreadyFounded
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_that_was_lost_says_that_the_change_may_still_be_made() {
        let lost = |may_apply| ProposeError::NoQuorum { reachable: 1, managers: 3, may_apply };
        let (error, certain) = (ApiError::from(lost(true)), ApiError::from(lost(false)));
        assert!(error.to_string().starts_with("The swarm does not have a leader."), "{error}");
        assert!(error.to_string().contains("may have been applied"), "{error}");
        assert!(!certain.to_string().contains("may have been applied"), "{certain}");
        assert_eq!(error.into_response().headers()["bramble-uncertain"], "true");
        assert!(certain.into_response().headers().get("bramble-uncertain").is_none());
    }
}
