//! Inputs: the sources of read-only bind mounts that no service writes to, such as a media library.
//!
//! An input decides where a task can run. It is not a volume, so nothing backs it up or moves it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// What each node has at the path of an input. A node without an entry has not reported yet.
pub type InputReports = BTreeMap<NodeId, InputState>;

/// What one node has at the path of an input. Variants are only ever appended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum InputState {
    /// The path is missing or an empty directory.
    #[default]
    Empty,
    /// The path has content. The value is the directory's fingerprint, or 0 for anything else.
    Present(u64),
    /// The content with this fingerprint has disappeared, as it does when a disk is not mounted.
    Lost(u64),
}

impl InputState {
    /// Whether the node has content at the path.
    pub const fn is_present(self) -> bool {
        matches!(self, Self::Present(_))
    }
}
