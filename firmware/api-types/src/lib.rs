//! The wire types of the Docker Engine API and of Bramble's own endpoints, with their conversions
//! to and from cluster objects.
//!
//! The daemon and the CLI share these types, so the crate is portable and does no I/O. Field names
//! are released: a Rust name may change only with a `serde` rename that keeps the JSON key. A state
//! or kind in a response is an `open_enum!`, which also carries the values of later releases.

#![forbid(unsafe_code)]

pub mod acme;
pub mod apps;
pub mod attachment;
pub mod builtin;
pub mod cluster_backup;
pub mod container;
pub mod credential;
pub mod diagnostics;
pub mod disk;
pub mod endpoint;
pub mod enum_names;
mod error_detail;
pub mod exec;
pub mod files;
pub mod frames;
pub mod image;
pub mod ingress;
pub mod initial_data;
pub mod json;
pub mod live;
pub mod mount;
pub mod network;
pub mod network_labels;
pub mod node;
pub mod notifications;
pub mod offsite;
pub mod operation;
pub mod os;
pub mod overview;
pub mod partial;
pub mod privileges;
pub mod problem;
pub mod protection;
pub mod registry;
pub mod rehearsal;
pub mod renumbering;
pub mod replication;
pub mod retirement;
pub mod secret_or_config;
pub mod secret_or_config_reference;
pub mod self_test;
pub mod service;
pub mod settings;
pub mod shared_folders;
pub mod stack;
pub mod stack_backup;
pub mod stack_restore;
pub mod stack_update;
pub mod storage;
pub mod submitted;
pub mod swarm;
pub mod system;
pub mod task;
pub mod task_spec;
pub mod trace;
pub mod trash;
pub mod volume;
pub mod vpn;
pub mod why;

mod escaping;
mod label_warnings;
mod open_enum;
#[cfg(test)]
mod typescript;

pub use error_detail::ErrorDetail;
pub use escaping::{escape, escape_component};
pub use json::{Driver, InvalidField, Version};
pub use label_warnings::{LabelTarget, label_warnings, service_label_warnings};
