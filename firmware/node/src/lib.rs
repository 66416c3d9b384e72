//! The life cycle of one node: discovering, joining and leaving a cluster, recovering from corrupt
//! state, OS trial boots, health warnings and diagnostics. On an appliance it also runs the uplink,
//! the clock and the status LED. It implements the interfaces that `bramble_control` has to a node.
//!
//! The `bramble` crate starts these controllers and connects them to the other components. Each
//! `run`, `follow` or `watch` function is a loop that ends only if a component that it needs stops.

#![forbid(unsafe_code)]

pub mod admin_password;
pub mod authority;
pub mod capabilities;
pub mod corruption;
pub mod credentials;
pub mod discovery;
pub mod floating_ip;
pub mod health;
pub mod hostname;
pub mod leave;
pub mod led;
pub mod members;
pub mod os;
pub mod overlay_containers;
pub mod registries;
pub mod reset_file;
pub mod status_file;
pub mod time_zone;
pub mod uplink;
pub mod usage;
pub mod web_ports;
pub mod witness;

mod current_agent;
mod diagnostics;
mod local;
mod membership;

use bramble_control::NodeError;

pub use current_agent::CurrentAgent;
pub use health::HealthWarnings;
pub use local::ThisNode;
pub use membership::NodeMembership;

/// A component that a controller depends on has stopped.
#[derive(Debug, thiserror::Error)]
#[error("{0} has stopped")]
pub struct Stopped(pub &'static str);

fn failed(error: impl std::error::Error) -> NodeError {
    NodeError::Failed(bramble_cluster::chain(&error))
}
