//! Build errors.

use std::io;

use bramble_images::{BuildInputError, CommitError, DocumentError, DownloadError, RootfsError};

use crate::{
    command::RunCommandError, dockerfile::DockerfileError, output::Disconnected,
    run_config::ChangeConfigError, selection::SelectError, substitution::SubstitutionError,
};

/// A build failed.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The context cannot be unpacked.
    #[error("invalid build context")]
    Context(#[source] BuildInputError),
    /// The Dockerfile is missing.
    #[error("Cannot locate specified Dockerfile: {0}")]
    NoDockerfile(String),
    /// The Dockerfile is invalid.
    #[error(transparent)]
    Dockerfile(#[from] DockerfileError),
    /// There is no such stage.
    #[error("failed to reach build target {0} in Dockerfile")]
    NoTarget(String),
    /// Variable expansion failed.
    #[error(transparent)]
    Substitution(#[from] SubstitutionError),
    /// An instruction is invalid.
    #[error(transparent)]
    Instruction(#[from] ChangeConfigError),
    /// A flag has an invalid value after variable expansion.
    #[error("{0}")]
    InvalidFlag(String),
    /// The classic build API cannot supply secrets.
    #[error("a required secret or ssh mount needs BuildKit: use `docker buildx build --load`")]
    RequiredSecret,
    /// A step refers to a stage that was skipped. The builder builds that stage and retries.
    #[error("stage {0} has not been built")]
    SkippedStage(usize),
    /// There is no such image.
    #[error("{0}")]
    NoImage(String),
    /// An image is for another architecture.
    #[error(
        "{subject} is built for {image}, but this node is {host}: Bramble does not support emulation"
    )]
    Platform {
        /// A description of the image.
        subject: String,
        /// The image's platform.
        image: String,
        /// The node's platform.
        host: String,
    },
    /// A command failed.
    #[error("The command '{command}' returned a non-zero code: {code}")]
    Command {
        /// The command line.
        command: String,
        /// Its exit code.
        code: i32,
    },
    /// A command could not be run.
    #[error(transparent)]
    Run(#[from] RunCommandError),
    /// Files cannot be found.
    #[error("{keyword} failed")]
    Select {
        /// The instruction.
        keyword: &'static str,
        /// The cause.
        #[source]
        source: Box<Self>,
    },
    /// Source files could not be selected.
    #[error(transparent)]
    Files(#[from] SelectError),
    /// An archive cannot be unpacked.
    #[error("failed to extract an archive")]
    Archive(#[from] BuildInputError),
    /// A file cannot be fetched.
    #[error(transparent)]
    Download(#[from] DownloadError),
    /// A download has the wrong checksum.
    #[error("checksum mismatch for {address}: got {found}, expected {checksum}")]
    Checksum {
        /// The URL.
        address: String,
        /// The expected checksum.
        checksum: String,
        /// The actual checksum.
        found: String,
    },
    /// The source is a repository that can only be cloned with git.
    #[error(
        "fetching {0} requires git, which nodes do not have: `git clone` it and build from the \
         local directory"
    )]
    Repository(String),
    /// The remote context is not a URL.
    #[error("invalid build context `{0}`: expected an https:// URL")]
    Remote(String),
    /// A `COPY` source is a URL.
    #[error("COPY failed: source can't be a URL for COPY")]
    UrlSource,
    /// The sources match no files.
    #[error("{keyword} failed: no source files were specified")]
    NoFiles {
        /// The instruction.
        keyword: &'static str,
    },
    /// There are several sources, but the destination is not a directory.
    #[error(
        "When using {keyword} with more than one source file, the destination must be a directory \
         and end with a /"
    )]
    MultipleSources {
        /// The instruction.
        keyword: &'static str,
    },
    /// Files could not be copied.
    #[error("failed to copy files")]
    Copy(#[source] io::Error),
    /// A root file system could not be mounted.
    #[error(transparent)]
    Rootfs(#[from] RootfsError),
    /// The image could not be committed.
    #[error(transparent)]
    Image(#[from] CommitError),
    /// The image's metadata could not be processed.
    #[error(transparent)]
    Describe(#[from] DocumentError),
    /// The client disconnected.
    #[error(transparent)]
    Disconnected(#[from] Disconnected),
}

impl BuildError {
    /// The exit code for `docker build`.
    pub const fn exit_code(&self) -> i32 {
        match self {
            Self::Command { code, .. } => *code,
            _ => 1,
        }
    }

    /// Attributes the error to a `COPY` or `ADD` instruction.
    pub(crate) fn in_copy(self, keyword: &'static str) -> Self {
        Self::Select { keyword, source: Box::new(self) }
    }
}
