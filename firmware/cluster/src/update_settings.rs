//! The administrator's choices for the updates of one stack.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Digest, Timestamp};

/// A stack's update settings. They are stored apart from its revisions, so they survive edits and
/// rollbacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateSettings {
    /// The mounts, and directories in them, that checkpoints leave out.
    pub excluded: BTreeSet<String>,
    /// The large volumes that the administrator chose to keep in checkpoints.
    pub included: BTreeSet<String>,
    /// When unattended updates may start; `None` disables them.
    pub window: Option<UpdateWindow>,
    /// When each available image was first seen.
    pub seen: BTreeMap<Digest, Timestamp>,
    /// The available images that an unattended update has tried.
    pub tried: BTreeSet<Digest>,
    /// The image names that updates have replaced, by service. Their data has been migrated.
    pub replaced: BTreeMap<String, BTreeSet<String>>,
}

/// A daily period, which may span midnight.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateWindow {
    /// Its start, in minutes after midnight.
    pub start: u16,
    /// Its end, in minutes after midnight.
    pub end: u16,
    /// Its time zone; empty for the cluster's.
    pub time_zone: String,
    /// How long an image must have been available.
    pub delay: std::time::Duration,
}
