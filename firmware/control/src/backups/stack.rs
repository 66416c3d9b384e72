//! Stack backups. The leader coordinates, and each node stores its volumes as ordinary backups.
//!
//! - The manifest is written last, to every directory that has one of the files.
//! - A backup is listed only while all of its files are available.

pub(crate) mod definition;
mod encryption;
pub mod jobs;
mod save;
mod stored;

pub use self::{
    save::start,
    stored::{Inventories, list, list_local, open_image, read_manifest},
};

/// The prefix of the routes.
const ROUTE: &str = "/bramble/stack-backups";
