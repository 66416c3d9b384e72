//! `docker build` on a board: the classic builder, with all that Dockerfiles say today.
//!
//! This crate knows what a Dockerfile means and carries it out, one step after the other: each makes a
//! draft of an image of the one before. Files and layers are the image store's, commands run in
//! containers of the keeper's.
//!
//! # Terms
//! - **context**: the files that a client sends with a build.
//! - **stage**: what a `FROM` begins. The last one is the image; stages it does not need are skipped.
//! - **step**: an instruction. What it makes depends on the draft it is given and on its text, and for
//!   copied files on their content: so the next build finds it ([`steps`](bramble_images::Workbench)).
//!
//! # Invariants
//! - What a Dockerfile asks for and this cannot do is refused by its name.
//! - No path leads out of the context or of an image.
//! - What reads text (`dockerfile`, `substitution`, `chmod`, `dependencies`, `arguments`, `run_config`)
//!   touches nothing, and ends soon whatever the text is.
//! - A build that fails or whose client goes leaves no container and no mount; the steps that it has
//!   made are kept.

#![forbid(unsafe_code)]

// What a Dockerfile says.
mod arguments;
mod chmod;
mod dependencies;
mod dockerfile;
mod run_config;
mod substitution;

// What is done.
mod builder;
mod building;
mod command;
mod copying;
mod download;
mod error;
mod mounts;
mod output;
mod repository;
mod request;
mod selection;
mod stage;

pub use builder::{Build, Builder, parse_platform};
pub use building::FindImage;
pub use command::{RunCommandError, Surroundings};
pub use dockerfile::{DockerfileError, RunNetwork};
pub use error::BuildError;
pub use output::{Gone, Output, Told};
pub use request::BuildRequest;
pub use run_config::{ChangeConfigError, RunConfig};
pub use substitution::SubstitutionError;
