//! Engine errors. Messages match Docker's where it has an equivalent.

use std::{io, path::PathBuf};

use bramble_containers::{CallError, CreateError, StartFailure};
use bramble_images::{ConfigError, ResolveError, RootfsError};

use bramble_workload::{InvalidConfig, PrepareError};

use crate::{
    id::Id,
    networks::{InvalidNetworkRequest, JoinError},
};

/// A container operation failed.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// No container has this name or ID.
    #[error("No such container: {name}")]
    NotFound {
        /// The requested name or ID.
        name: String,
    },
    /// Another required resource does not exist.
    #[error("{0}")]
    Missing(String),
    /// The prefix matches several IDs.
    #[error("multiple IDs found with provided prefix: {name}")]
    Ambiguous {
        /// The prefix.
        name: String,
    },
    /// The name is in use.
    #[error(
        "Conflict. The container name \"/{name}\" is already in use by container \"{id}\". You have \
         to remove (or rename) that container to be able to reuse that name."
    )]
    NameTaken {
        /// The name.
        name: String,
        /// The container that uses it.
        id: Id,
    },
    /// The image is not on this node.
    #[error("No such image: {name}")]
    NoImage {
        /// The requested image.
        name: String,
        /// The cause.
        #[source]
        source: ResolveError,
    },
    /// The request is invalid or unsupported.
    #[error("{0}")]
    Invalid(String),
    /// The request conflicts with the container's state.
    #[error("{0}")]
    Conflict(String),
    /// Its program could not be started.
    #[error("{reason}")]
    NotStarted {
        /// The cause.
        failure: StartFailure,
        /// A user-facing explanation.
        reason: String,
    },
    /// The image's configuration could not be read.
    #[error("failed to read the image")]
    Image(#[from] ConfigError),
    /// The root file system could not be prepared.
    #[error("failed to prepare the container's root file system")]
    Rootfs(#[from] RootfsError),
    /// The bundle could not be created.
    #[error("failed to create the container")]
    Files(#[source] CreateError),
    /// A request to the supervisor failed.
    #[error("supervisor request failed")]
    Supervisor(#[from] CallError),
    /// A volume could not be removed.
    #[error("failed to remove a volume of the container")]
    Volume(#[from] bramble_containers::VolumeError),
    /// Network setup failed.
    #[error(transparent)]
    Network(#[from] JoinError),
    /// The container's network configuration forbids the operation.
    #[error("{0}")]
    Forbidden(String),
    /// A record could not be read or written.
    #[error("cannot access {}", path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

impl EngineError {
    pub(crate) fn not_found(name: impl ToString) -> Self {
        Self::NotFound { name: name.to_string() }
    }

    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid(reason.into())
    }
}

impl From<InvalidNetworkRequest> for EngineError {
    fn from(request: InvalidNetworkRequest) -> Self {
        Self::Invalid(request.to_string())
    }
}

impl From<InvalidConfig> for EngineError {
    fn from(error: InvalidConfig) -> Self {
        Self::Invalid(error.0)
    }
}

impl From<PrepareError> for EngineError {
    fn from(error: PrepareError) -> Self {
        match error {
            PrepareError::Rootfs(error) => Self::Rootfs(error),
            PrepareError::Invalid(_)
            | PrepareError::Quota(_)
            | PrepareError::Create(CreateError::Invalid(_)) => {
                Self::Invalid(bramble_cluster::chain(&error))
            }
            PrepareError::Create(error) => Self::Files(error),
        }
    }
}
