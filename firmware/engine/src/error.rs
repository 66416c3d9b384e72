//! Why something cannot be done with a container, in Docker's words where it has some.

use std::{io, path::PathBuf};

use bramble_containers::{CallError, CreateError};
use bramble_images::{ConfigError, ResolveError, RootfsError};

use bramble_workload::{InvalidConfig, PrepareError};

use crate::{
    id::Id,
    networks::{InvalidWish, JoinError},
};

/// Why something cannot be done.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// There is none by that name or id.
    #[error("No such container: {name}")]
    NotFound {
        /// What was given.
        name: String,
    },
    /// Something else that it needs is not there.
    #[error("{0}")]
    Missing(String),
    /// Several ids begin so.
    #[error("multiple IDs found with provided prefix: {name}")]
    Ambiguous {
        /// What was given.
        name: String,
    },
    /// Another container is called so.
    #[error(
        "Conflict. The container name \"/{name}\" is already in use by container \"{id}\". You have \
         to remove (or rename) that container to be able to reuse that name."
    )]
    NameTaken {
        /// The name.
        name: String,
        /// Who has it.
        id: Id,
    },
    /// The image is not here.
    #[error("No such image: {name}")]
    NoImage {
        /// As it was asked for.
        name: String,
        /// Why.
        #[source]
        source: ResolveError,
    },
    /// What was asked for makes no sense, or is not to be had here.
    #[error("{0}")]
    Invalid(String),
    /// It does not go together with where the container is.
    #[error("{0}")]
    Conflict(String),
    /// Its program could not be started.
    #[error("{reason}")]
    NotStarted {
        /// Why, in a person's words.
        reason: String,
    },
    /// What the image says of itself cannot be read.
    #[error("failed to read the image")]
    Image(#[from] ConfigError),
    /// Its root file system cannot be had.
    #[error("failed to prepare the container's root file system")]
    Rootfs(#[from] RootfsError),
    /// Its files cannot be made.
    #[error("failed to create the container")]
    Files(#[source] CreateError),
    /// The keeper did not do it.
    #[error("supervisor request failed")]
    Keeper(#[from] CallError),
    /// A volume of it cannot be removed.
    #[error("failed to remove a volume of the container")]
    Volume(#[from] bramble_containers::VolumeError),
    /// It cannot have the network that it wants.
    #[error(transparent)]
    Network(#[from] JoinError),
    /// Its place on networks does not allow it.
    #[error("{0}")]
    Forbidden(String),
    /// A record could not be read or written.
    #[error("cannot access {}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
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

impl From<InvalidWish> for EngineError {
    fn from(wish: InvalidWish) -> Self {
        Self::Invalid(wish.to_string())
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
