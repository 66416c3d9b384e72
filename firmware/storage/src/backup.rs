//! Backups and restores.
//!
//! The node that holds a volume (the *source*) writes its backups to a *repository*: a directory
//! on this node or in a volume of any node. These invariants hold:
//!
//! - A file gets a backup's name only when it is complete, and never replaces another.
//! - A volume's retention deletes only files that carry its id; see [`series_of`].
//! - Retention never deletes a file that the manifest of a stack backup names.
//! - A restore reads all of its input before it changes anything.

mod barrier;
mod capture;
mod context;
mod dump;
mod dump_contents;
mod engines;
mod error;
mod exposure;
mod filling;
mod group;
mod handover;
mod holdings;
mod incremental;
mod keys;
mod moment;
pub mod offsite;
mod open_volume;
mod pending_dump;
mod pending_start;
mod repository;
mod restore;
mod scheduler;
mod shell;
mod shrinkage;
mod source;
mod spool;
mod stack_files;
mod state;
mod status;
mod target;
mod target_identity;
mod temporary;
mod trash;
mod turns;
mod upkeep;

pub use barrier::{Arrival, Barrier, Participant};
pub use bramble_planner::backup::{ServiceRules, Shrinkage, service_rules, targets};
pub use bramble_snapshots::Part;
pub use capture::Capture;
pub use context::{Backups, ClusterAccess, LocalTask};
pub use error::BackupError;
pub use exposure::SourceFacts;
pub use group::StoredVolume;
pub use holdings::Search;
pub use open_volume::OpenVolume;
pub use repository::{
    Contents, Deposit, DescribedBackups, Inventory, MANIFEST_BYTES, StackFile, StoredBackup,
};
pub use restore::{
    Checkpoint, CheckpointSpace, Growth, Loader, RestoreInput, RestoredVolume, StagedVolume,
};
pub use source::series_of;
pub use spool::SpoolReader;
pub(crate) use spool::has_space;
pub use state::BackupState;
pub use trash::NodeTrash;
pub use turns::{Turn, Turns};

#[cfg(test)]
#[cfg(feature = "system-tests")]
mod kills;
