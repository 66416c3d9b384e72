//! `docker build` on a node: the classic builder, with current Dockerfile syntax.
//!
//! This crate parses a Dockerfile and executes its steps in order. Each step derives a draft image
//! from the previous one. The image store holds the files and layers, and the supervisor runs the
//! commands.
//!
//! # Terms
//! - **context**: the files that a client sends with a build.
//! - **stage**: a `FROM` and its steps. The last is the image; stages it does not need are skipped.
//! - **step**: an instruction. Its result is cached by parent draft, instruction text and the
//!   content of copied files ([`steps`](bramble_images::BuildWorkspace)).
//!
//! # Invariants
//! - An unsupported Dockerfile feature fails with an error that names it.
//! - No path escapes the context or an image.
//! - The parsing modules (`dockerfile`, `substitution`, `chmod`, `dependencies`, `arguments`,
//!   `run_config`) do no I/O, and finish quickly on any input.
//! - A failed or cancelled build leaves no container or mount. Its finished steps stay cached.

#![forbid(unsafe_code)]

// Parsing.
mod arguments;
mod chmod;
mod dependencies;
mod dockerfile;
mod run_config;
mod substitution;

// Execution.
mod builder;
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
mod state;

pub use builder::{Build, Builder, parse_platform};
pub use command::{RunCommandError, RunOptions};
pub use dockerfile::{DockerfileError, RunNetwork};
pub use error::BuildError;
pub use output::{BuildMessage, Disconnected, Output};
pub use request::BuildRequest;
pub use run_config::{ChangeConfigError, RunConfig};
pub use state::FindImage;
pub use substitution::SubstitutionError;
