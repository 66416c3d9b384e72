//! The application catalogue. These operations run on the leader, which alone contacts the stores.
//!
//! `bramble-catalog` reads and converts the entries. An installed application is an ordinary stored
//! stack, and needs its store only to find a new version.

pub mod browse;
mod facts;
pub mod icon;
pub mod install;
pub mod installed;
mod questions;
pub(crate) mod retained;
pub mod sources;
pub mod uninstall;
