//! I/O on the data in a node's volumes: backups, restores, migration and replication, and the disks
//! and shares that hold it.
//!
//! `planner` decides what to do and when. This crate does it, and `api` only translates HTTP.
//!
//! The [`Reconciler`] keeps the disk and the cluster's volume catalog in agreement. A volume appears
//! complete or not at all, and a copy is sent or deleted only after its identity is checked under a lock.

#![forbid(unsafe_code)]
// The future that starts a container is nested more deeply than the default allows.
#![recursion_limit = "256"]

pub mod backup;
pub mod disks;
pub mod files;
pub mod initial_data;
pub mod mirror;
pub mod transfer;
pub mod trash;

mod directory_watch;
mod disk;
mod free_space;
mod reconciler;
mod tree;
mod tree_copy;

use bramble_containers::deletion;

pub use self::{disk::Disk, reconciler::Reconciler};
