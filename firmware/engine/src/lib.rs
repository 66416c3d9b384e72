//! Standalone containers, as in Docker Engine.
//!
//! This crate owns the containers that users create on this node, as opposed to the cluster's
//! tasks: their configuration, state and restarts. They survive daemon restarts and reboots until
//! they are removed.
//!
//! # Terms
//! - **container** ([`Container`]): a name, a root file system and a command that can run many
//!   times. Its ID has 64 hex digits ([`Id`]).
//! - **run**: one execution of a container. The supervisor never restarts anything, so it sees each
//!   run as a separate, node-owned container (`bramble_containers`).
//! - **record**: a container's file in the data directory.
//! - **configuration**: the request, merged with the image's defaults (`bramble_workload`). The
//!   record stores it, and `docker inspect` returns it.
//!
//! # Disk layout
//! ```text
//! containers/<id>.json          a record
//! images/containers/<id>/       its root file system (`bramble_images`), until it is removed
//! volumes/<name>/               its volumes
//! ```
//!
//! # Invariants
//! - A run is recorded before the supervisor starts it, so a daemon crash leaves no orphan.
//! - Operations on one container are serialized; those on different containers are concurrent.
//! - Only `bramble_planner::restart` decides whether a container restarts.

#![forbid(unsafe_code)]

mod attach;
mod build_network;
mod connection;
mod container;
mod endpoint;
mod engine;
mod error;
mod event;
mod file_system;
mod id;
mod legacy_links;
mod mounts;
mod names;
mod networks;
mod removal;
mod run;
mod store;
mod supervision;
mod volumes;
mod wait;

pub use attach::AttachStream;
pub use container::{Container, MountPoint, MountType, Phase, State};
pub use endpoint::{Endpoint, IpamConfig};
pub use engine::{CreateOptions, Engine, ExitStatus, Options, is_ignored_log_driver};
pub use error::EngineError;
pub use event::Event;
pub use id::Id;
pub use networks::{
    AddressError, BRIDGE, CreateNetworkError, EnvironmentSource, JoinError, LINKS,
    NetworkEnvironment, Networks, PortError, Propose, Proposed, RemoveNetworkError, SubnetError,
};

pub use run::Change;
pub use wait::Condition;
