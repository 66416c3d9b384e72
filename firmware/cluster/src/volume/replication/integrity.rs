//! Whether the two copies of a volume hold the same bytes.
//!
//! A worn SD card can return wrong data without an error. Two copies cannot vote, so after a
//! mismatch neither overwrites the other until a user chooses one.

use serde::{Deserialize, Serialize};

use crate::{NodeId, Timestamp};

/// The verifications of a volume, and their outcome.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Integrity {
    /// The epoch in which the pending verification was requested.
    pub requested: Option<u64>,
    /// Whether its comparison has ended, with no resync since.
    pub is_compared: bool,
    /// When the last one finished.
    pub verified_at: Option<Timestamp>,
    /// The unresolved difference.
    pub mismatch: Option<Mismatch>,
    /// The node whose copy is kept. The other is rebuilt once this one serves the volume.
    pub keep: Option<NodeId>,
}

/// A difference between copies that received the same writes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mismatch {
    /// The total size of the blocks that differ.
    pub bytes: u64,
    /// Up to [`Self::FILES`] affected paths in the volume.
    pub files: Vec<String>,
}

impl Mismatch {
    /// How many paths are recorded.
    pub const FILES: usize = 5;

    /// Describes it, with the remedy.
    pub fn describe(&self, volume: &str) -> String {
        let files = match self.files.len() {
            0 => String::new(),
            Self::FILES.. => format!(" of {} and possibly other files", self.files.join(", ")),
            _ => format!(" of {}", self.files.join(", ")),
        };
        format!(
            "its copies differ in {} KiB{files}, so one disk is damaged: check the data, then \
             choose the good copy with `bramble volume repair {volume} --keep NODE`, which \
             discards the other copy permanently",
            self.bytes >> 10
        )
    }
}
