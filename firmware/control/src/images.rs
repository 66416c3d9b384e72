//! Images across the cluster.
//!
//! Any node can use an image that another node holds, so images are listed, tagged and removed
//! cluster-wide. These operations run on any node and need no leader, except for pruning.

pub mod catalog;
pub mod edit;
pub mod inventory;
pub mod load;
pub mod logins;
pub mod pull;
pub mod push;
pub mod removal;
pub mod replaceable;
pub mod resolve;
pub mod save;
pub mod selection;
pub mod stack_files;
pub mod stored_logins;
pub mod usage;

mod config;
mod fetch;

pub(crate) use self::config::{config_of, declared_volumes, stored_config};
pub use self::fetch::{ensure_local, for_build};

/// The node-to-node route that lists (`GET`) and edits (`POST`) one node's images.
pub const NODE_ROUTE: &str = "/bramble/images";
