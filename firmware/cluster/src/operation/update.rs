//! An update of a stack that can return to its previous images and data.
//!
//! | Phase | The operation | The application |
//! | --- | --- | --- |
//! | `Staging` | pulls the images, probes the old version and copies its data | runs |
//! | `Stopping` | waits | stops |
//! | `Loading` | completes the copy, which becomes the checkpoint | is held |
//! | `Trying` | probes the new version | runs, closed to clients |
//! | `Undoing` | checks the checkpoint and deploys the previous state | is held |
//! | `Switching` | puts the checkpoint in place | is held |
//!
//! A rollback with data is an update that starts in `Undoing`, with the checkpoint of an earlier one.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{PartAction, RestorePart, RestoreSource, Rollback};
use crate::{Content, Digest, OperationId, Timestamp};

/// How long a checkpoint is kept.
pub const CHECKPOINT_LIFETIME: Duration = Duration::from_secs(7 * 86_400);

/// The label of a volume with the files that a rollback displaced. Its value names their volume.
pub const DISPLACED_LABEL: &str = "bramble.displaced-from";

/// The checks that each service passes, by its name.
pub type Baseline = BTreeMap<String, BTreeSet<Check>>;

/// The work of an update.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// The new and the previous definition. The deployment is applied when the trial begins.
    pub change: Rollback,
    /// The content of the previous revision, which the history may drop before the checkpoint expires.
    pub previous_content: Content,
    /// The images of the previous definition, which are kept with the checkpoint.
    pub previous_images: BTreeSet<Digest>,
    /// The operation that names the checkpoint on the nodes.
    pub checkpoint: OperationId,
    /// The volumes, with directories before the paths inside them.
    pub parts: Vec<RestorePart>,
    /// The checks that the old version passed; `None` until the images are pulled.
    pub baseline: Option<Baseline>,
    /// How long the new version must pass.
    pub monitor: Duration,
    /// How long it may fail while it does no work.
    pub idle_timeout: Duration,
    /// Why a rollback may discard writes, and so needs the administrator's consent.
    pub risk: Option<String>,
    /// Why the administrator is asked to accept the new version or roll it back.
    pub question: Option<String>,
    /// Whether the administrator has requested the rollback.
    pub has_consent: bool,
    /// When the checkpoint was completed.
    pub taken_at: Timestamp,
    /// When the nodes delete the checkpoint, or the files of a failed trial; `None` means
    /// immediately.
    pub kept_until: Option<Timestamp>,
}

/// Evidence that a task works. Variants are only ever appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Check {
    /// Its container keeps running.
    Runs,
    /// It exits with status 0.
    Completes,
    /// Its health check passes, if it has one.
    Healthy,
    /// It listens on some TCP port that others can reach.
    Listens,
    /// This port accepts connections.
    Tcp(u16),
    /// This port answers HTTP with a status below 500.
    Http(u16),
}

impl RestorePart {
    /// Whether a checkpoint holds any of its files.
    pub fn is_copied(&self) -> bool {
        !matches!(&self.source, RestoreSource::Checkpoint(excluded) if excluded.contains(""))
    }
}

impl Update {
    /// A clause that names what a rollback leaves as it is; empty if it restores everything.
    pub fn exceptions(&self) -> String {
        let mut paths = Vec::new();
        for part in &self.parts {
            let RestoreSource::Checkpoint(excluded) = &part.source else { continue };
            paths.extend(
                excluded
                    .iter()
                    .map(|path| format!("{}/{path}", part.name).trim_end_matches('/').to_owned()),
            );
        }
        if paths.is_empty() {
            String::new()
        } else {
            format!(", except for the excluded {}", paths.join(", "))
        }
    }

    /// Whether the checkpoint is complete and unused.
    pub fn is_sealed(&self) -> bool {
        self.parts.iter().all(|part| part.done == Some(PartAction::Load))
    }
}
