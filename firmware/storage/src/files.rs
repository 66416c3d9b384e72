//! The administrator's access to single files in volumes and backups. Everything here blocks.
//!
//! - The kernel resolves each path as if the volume were `/`, and only regular files are read.
//! - New data is staged and flushed without a lock, and then renamed into place under the volume's.
//! - A file that is deleted or overwritten goes to the trash.
//! - No operation reaches Bramble's own directories in a volume.

mod access;
mod database;
mod displaced;
mod error;
mod merge;
mod open_files;
mod page;
mod path;
mod rename;
mod restart;
mod root;
mod saved;
mod staging;
mod volume;

pub use self::{
    access::{Owner, Owners},
    error::FileError,
    path::VolumePath,
    saved::{Download, OffsiteFiles, SavedFiles},
    volume::{Condition, VolumeFiles},
};

#[cfg(test)]
mod tests;
