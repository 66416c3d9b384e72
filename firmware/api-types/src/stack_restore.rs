//! The restore of a stack.

use bramble_cluster::OffsiteRepository;
use serde::{Deserialize, Serialize};

/// The body of `POST /bramble/stacks/{name}/restore`. The response is a stream of
/// [`crate::offsite::OffsiteEvent`], where `Done` means that the operation has started.
///
/// Unknown fields are refused, because ignoring a misspelt `As` would overwrite the original.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct StackRestore {
    /// The name of a stack backup, or the ID of an off-site backup; `None` is the newest.
    pub backup: Option<String>,
    /// The backup target to search; `None` searches all known ones.
    pub location: Option<String>,
    /// Whether to read an off-site backup.
    pub offsite: bool,
    /// Its repository; `None` is the configured one.
    pub repository: Option<OffsiteRepository>,
    /// The name of a copy to create instead.
    #[serde(rename = "As")]
    pub copy: Option<String>,
    /// The node for the volumes that have to be created; `None` chooses one.
    pub node: Option<String>,
    /// Whether an existing stack and available data may be replaced.
    pub overwrite: bool,
    /// The volumes to overwrite even if the stack only reads them or another application writes them.
    /// Earlier releases refuse this field.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replace: Vec<String>,
    /// Whether dumps are loaded into empty volumes, instead of copies of the current ones.
    pub empty: bool,
    /// The ID for the operation, so that the client can follow it if the response is lost.
    pub operation: Option<String>,
}

/// An element of the response of `POST /bramble/stacks/{name}/restore-plan`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct SharedVolume {
    /// Its name in the backup.
    pub name: String,
    /// Why it keeps its data unless `Replace` names it; `None` if it is restored anyway.
    pub reason_to_keep: Option<String>,
    /// The other applications that use it.
    pub applications: Vec<String>,
}
