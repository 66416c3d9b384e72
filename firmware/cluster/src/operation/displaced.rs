//! What the cluster remembers of an application whose data an operation puts in the trash.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{Content, Digest};

/// The definition that belongs to displaced data. It holds secrets, so it is not stored beside the
/// files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Displaced {
    /// The stack; `None` if the data belonged to no single stack.
    pub stack: Option<String>,
    /// Its manifest as JSON; empty if that was too large.
    pub manifest: Content,
    /// Its images.
    pub images: BTreeSet<Digest>,
}

impl Displaced {
    /// How long it is kept. The files can outlive their week, because a node counts only the days on
    /// which it runs.
    pub const LIFETIME: Duration = Duration::from_secs(14 * 86_400);
}
