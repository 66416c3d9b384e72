//! Why an image was not built.

use std::io;

use bramble_images::{CommitError, DocumentError, DownloadError, MaterialError, RootfsError};

use crate::{
    command::RunCommandError, dockerfile::DockerfileError, output::Gone,
    run_config::ChangeConfigError, selection::SelectError, substitution::SubstitutionError,
};

/// An image was not built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The context cannot be unpacked.
    #[error("invalid build context")]
    Context(#[source] MaterialError),
    /// There is no Dockerfile where it should be.
    #[error("Cannot locate specified Dockerfile: {0}")]
    NoDockerfile(String),
    /// It makes no sense.
    #[error(transparent)]
    Dockerfile(#[from] DockerfileError),
    /// There is no such stage.
    #[error("failed to reach build target {0} in Dockerfile")]
    NoTarget(String),
    /// Variables cannot be put in place.
    #[error(transparent)]
    Substitution(#[from] SubstitutionError),
    /// An instruction makes no sense there.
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
    /// It is for another processor.
    #[error(
        "{what} is built for {image}, but this node is {board}: Bramble does not support emulation"
    )]
    Platform {
        /// What is.
        what: String,
        /// For which.
        image: String,
        /// What runs here.
        board: String,
    },
    /// A command failed.
    #[error("The command '{command}' returned a non-zero code: {code}")]
    Command {
        /// Which.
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
        /// Why not.
        #[source]
        source: Box<Self>,
    },
    /// The same.
    #[error(transparent)]
    Files(#[from] SelectError),
    /// An archive cannot be unpacked.
    #[error("failed to extract an archive")]
    Archive(#[from] MaterialError),
    /// A file cannot be fetched.
    #[error(transparent)]
    Download(#[from] DownloadError),
    /// It is not what it should be.
    #[error("checksum mismatch for {address}: got {found}, expected {checksum}")]
    Checksum {
        /// What was fetched.
        address: String,
        /// What was expected.
        checksum: String,
        /// What it is.
        found: String,
    },
    /// Only git could fetch it.
    #[error(
        "fetching {0} requires git, which nodes do not have: `git clone` it and build from the \
         local directory"
    )]
    Repository(String),
    /// A context is neither sent nor somewhere.
    #[error("invalid build context `{0}`: expected an https:// URL")]
    Remote(String),
    /// `COPY` copies what is there.
    #[error("COPY failed: source can't be a URL for COPY")]
    Address,
    /// A pattern means nothing.
    #[error("{keyword} failed: no source files were specified")]
    NoFiles {
        /// The instruction.
        keyword: &'static str,
    },
    /// Several files cannot be one.
    #[error(
        "When using {keyword} with more than one source file, the destination must be a directory \
         and end with a /"
    )]
    ManyFiles {
        /// The instruction.
        keyword: &'static str,
    },
    /// Files could not be copied.
    #[error("failed to copy files")]
    Copy(#[source] io::Error),
    /// A root file system could not be mounted.
    #[error(transparent)]
    Rootfs(#[from] RootfsError),
    /// An image could not be made.
    #[error(transparent)]
    Image(#[from] CommitError),
    /// An image could not be described.
    #[error(transparent)]
    Describe(#[from] DocumentError),
    /// The client went away.
    #[error(transparent)]
    Gone(#[from] Gone),
}

impl BuildError {
    /// What `docker build` ends with.
    pub const fn exit_code(&self) -> i32 {
        match self {
            Self::Command { code, .. } => *code,
            _ => 1,
        }
    }

    /// The same, of an instruction that copies files.
    pub(crate) fn in_copy(self, keyword: &'static str) -> Self {
        Self::Select { keyword, source: Box::new(self) }
    }
}
