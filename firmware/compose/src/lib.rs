//! Parses Compose files and translates them to cluster objects.
//!
//! This crate reads the [Compose Specification](https://compose-spec.io) as Docker Compose does.
//! Files and the environment are arguments ([`Files`], [`Environment`]). Only [`deploy`] does I/O:
//! it calls a cluster through a trait, and reads the files that it packs.
//!
//! # Terms
//! - **model**: the merged files as JSON, with short syntax expanded and names resolved, as printed
//!   by `docker compose config --format json`.
//! - **key path**: a value's position in the model, such as `services.web.ports`.
//! - **stack**: a model as cluster objects ([`stack`]): networks, secrets, configs, services.
//!
//! # From text to model
//! `yaml` (values, aliases, merge keys) → `template` (variables) → `include`, `extends` → `merge`
//! (several files) → `canonical` (short forms) → `normalize` (defaults, names) → `references` →
//! `shape` (units, types).
//!
//! # Invariants
//! - Input is bounded in bytes, values (each use of an alias counts) and depth.
//! - Only the model is untyped. A stack and its previews use the types of `bramble_api_types`.
//! - Unknown keys cause a warning, never an error.

#![forbid(unsafe_code)]

mod budget;
mod canonical;
pub mod deploy;
mod dotenv;
mod error;
mod extends;
mod files;
mod include;
mod indentation;
mod key_path;
mod lines;
mod load;
mod loader;
mod merge;
mod normalize;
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
pub use files::{Environment, Files, text as read_text};
pub use load::{Model, Request, load};
pub use project::{default_files, find_files};
pub use volume::{clean as clean_path, looks_like_file};
pub use yaml::read_yaml;
