//! The driver's errors.

use std::{
    io,
    path::{Path, PathBuf},
};

pub(crate) type Result<T = ()> = std::result::Result<T, DriverError>;

/// Why this node cannot hold replicated volumes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// DRBD opens its sockets in the initial network namespace.
    #[error("DRBD does not work in a network namespace, such as a lab node or a container")]
    Namespace,
    /// A kernel module is neither built in nor installed.
    #[error("DRBD needs the kernel module {0}, which this kernel lacks")]
    Module(&'static str),
    /// A program is not installed.
    #[error("DRBD needs the program {name}: install the package {package}")]
    Program {
        /// The program.
        name: &'static str,
        /// Its Debian package.
        package: &'static str,
    },
    /// The kernel has another major version.
    #[error("DRBD {0} is not supported: use the kernel's own DRBD 8.4 module")]
    Version(String),
    /// The helper is one setting for the whole kernel.
    #[error("DRBD is in use by other software on this host")]
    InUse,
}

/// An operation on a copy failed.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The node cannot use DRBD.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// A system call failed.
    #[error("failed to {action} {}", path.display())]
    Io {
        /// The attempted action.
        action: &'static str,
        /// The file or device.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A program failed.
    #[error("{name} failed: {message}")]
    Program {
        /// The program. Its arguments may hold a secret.
        name: &'static str,
        /// Its exit code, unless it was killed.
        code: Option<i32>,
        /// Its output.
        message: String,
    },
    /// The size is out of range.
    #[error("invalid volume size of {0} bytes: expected 32 MiB to 1 TiB")]
    Size(u64),
    /// DRBD cannot use the secret.
    #[error("invalid replication secret: expected 1 to 63 printable characters")]
    Secret,
    /// The copy's state does not allow the operation.
    #[error("the copy {0}")]
    State(&'static str),
    /// The copy must be taken down.
    #[error("the copy's disk has failed")]
    DiskFailed,
    /// The copy must be resumed or taken down.
    #[error("the copy is frozen because it lost its peer")]
    Frozen,
}

/// Adds the action and the path to a system error.
pub(crate) trait Context<T> {
    fn context(self, action: &'static str, path: impl AsRef<Path>) -> Result<T>;
}

impl<T, E: Into<io::Error>> Context<T> for std::result::Result<T, E> {
    fn context(self, action: &'static str, path: impl AsRef<Path>) -> Result<T> {
        self.map_err(|error| DriverError::Io {
            action,
            path: path.as_ref().to_owned(),
            source: error.into(),
        })
    }
}
