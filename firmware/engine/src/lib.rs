//! What belongs to one board alone, as Docker's engine has it: its containers.
//!
//! This crate owns the containers that somebody made on this board, apart from the tasks that the
//! cluster gives to it: what was asked for, what became of them, and when they run again. They stay
//! until somebody removes them, over restarts of the daemon and of the board.
//!
//! # Terms
//! - **container** ([`Container`]): what Docker calls so: a name, a root file system, and what runs in
//!   it, maybe many times. Its id has 64 hex digits ([`Id`]).
//! - **run**: one time that it runs. To the keeper, which starts nothing twice, each run is a container
//!   of its own (`bramble_containers`), owned by the board.
//! - **record**: a container's file on the data folder.
//! - **configuration**: the request, merged with the image's defaults (`bramble_workload`). The record
//!   stores it, and `docker inspect` returns it.
//!
//! # On the disk
//! ```text
//! containers/<id>.json          a record
//! images/containers/<id>/       its root file system (`bramble_images`), as long as it is there
//! volumes/<name>/               its volumes
//! ```
//!
//! # Invariants
//! - A run is written down before the keeper is asked to start it: a daemon that dies meanwhile leaves
//!   none that nobody knows.
//! - What one container needs is done in turn; different ones do not wait for each other.
//! - Whether a container runs again is decided by `bramble_planner::restart` alone.

#![forbid(unsafe_code)]

mod attach;
mod connection;
mod container;
mod endpoint;
mod engine;
mod error;
mod event;
mod id;
mod inside;
mod lending;
mod linked;
mod mounts;
mod names;
mod networks;
mod removal;
mod run;
mod store;
mod supervision;
mod volumes;
mod waiting;

pub use attach::Conversation;
pub use container::{Container, MountPoint, MountType, Phase, State};
pub use endpoint::{Endpoint, IpamConfig};
pub use engine::{Asked, Ended, Engine, Options, is_ignored_log_driver};
pub use error::EngineError;
pub use event::Event;
pub use id::Id;
pub use networks::{
    AddressError, BRIDGE, CreateNetworkError, JoinError, LINKS, LookAround, Networks, PortError,
    Propose, Proposed, RemoveNetworkError, SubnetError, Surroundings,
};

pub use run::Change;
pub use waiting::Condition;
