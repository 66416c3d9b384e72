//! The hardware that data is stored on. Nodes exchange it, and it never enters the log.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// What a directory is stored on, as its node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Medium {
    /// The node has not reported it.
    #[default]
    Unknown,
    /// Memory.
    Memory,
    /// Whole disks, by names that are unique only on their node.
    Disks(BTreeSet<String>),
    /// A network share, by its address.
    Share(String),
}
