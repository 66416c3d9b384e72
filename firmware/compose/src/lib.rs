//! Compose files: what they mean, and what a cluster has to create for them.
//!
//! This crate reads the [Compose Specification](https://compose-spec.io) as Docker Compose does.
//! Files and the environment come in as arguments ([`Files`], [`Environment`]). Only [`deploy`] does
//! I/O: it calls a cluster through a trait, and reads the files that it packs.
//!
//! # Terms
//! - **model**: what the files say together, in JSON, with every short form written out and every name
//!   settled: what `docker compose config --format json` prints.
//! - **place**: where a value is in the model, `services.web.ports`.
//! - **stack**: a model as objects of a cluster ([`stack`]): networks, secrets, configs, services.
//!
//! # From text to model
//! `yaml` (values, aliases, merge keys) → `template` (variables) → `include`, `extends` → `merge` (several
//! files) → `canonical` (short forms) → `normalize` (defaults, names) → `references` → `shape` (units, types).
//!
//! # Invariants
//! - What is read is bounded: bytes, values (aliases counted as often as they are used), depth.
//! - Only the model is untyped. A stack and its previews use the types of `bramble_api_types`.
//! - Unknown keys are named in a warning and never fail.

#![forbid(unsafe_code)]

mod canonical;
pub mod deploy;
mod dotenv;
mod error;
mod extends;
mod files;
mod include;
mod indentation;
mod lines;
mod load;
mod loading;
mod merge;
mod normalize;
mod place;
mod port;
mod project;
mod references;
mod scalar;
mod schema;
mod shape;
pub mod stack;
pub mod support;
mod template;
mod unique;
mod volume;
mod yaml;

pub use error::ComposeError;
pub use files::{Environment, Files};
pub use load::{Model, Request, load};
pub use project::{default_files, find_files};
pub use volume::clean as clean_path;
