//! The life cycle of one node: discovering, joining and leaving a cluster, recovering from corrupt
//! state, and health warnings.
//!
//! The `bramble` crate starts these controllers and connects them to the other components. Each
//! `run`, `follow` or `watch` function is a loop that ends only if a component that it needs stops.

#![forbid(unsafe_code)]

pub mod authority;
pub mod capabilities;
pub mod corruption;
pub mod discovery;
pub mod health;
pub mod hostname;
pub mod leave;
pub mod members;
pub mod overlay_containers;
pub mod registries;

mod current_agent;

pub use current_agent::CurrentAgent;
pub use health::HealthWarnings;

/// A component that a controller depends on has stopped.
#[derive(Debug, thiserror::Error)]
#[error("{0} has stopped")]
pub struct Stopped(&'static str);
