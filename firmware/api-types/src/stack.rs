//! Stacks in JSON, and what a deployment would change.

pub mod content;
pub mod deployment;
pub mod preparation;

use std::collections::BTreeMap;

use bramble_compose::stack::{Change, Difference};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::mount::Mount;

/// A stack, as a list shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ListedStack {
    /// Its name.
    pub name: String,
    /// How many services it has.
    pub services: usize,
}

/// What a deployment changes, or would change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackPlan {
    /// The stack.
    pub name: String,
    /// One for each object that is not the same before and after.
    pub changes: Vec<StackChange>,
    /// What a person should know.
    pub warnings: Vec<String>,
}

/// What becomes of one object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackChange {
    /// `create`, `change` or `remove`.
    pub action: String,
    /// `service`, `network`, `secret`, `config` or `volume`.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// What differs, if it was there before.
    pub differences: Vec<FieldChange>,
}

/// One field of a Compose file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FieldChange {
    /// Its name, `deploy.replicas`.
    pub field: String,
    /// What it was; empty is nothing.
    pub old: String,
    /// What it is afterwards.
    pub new: String,
}

impl From<&Change> for StackChange {
    fn from(change: &Change) -> Self {
        let Change { action, kind, name, differences } = change;
        Self {
            action: action.to_string(),
            kind: (*kind).to_owned(),
            name: name.clone(),
            differences: differences.iter().map(FieldChange::from).collect(),
        }
    }
}

impl From<&Difference> for FieldChange {
    fn from(Difference { field, old, new }: &Difference) -> Self {
        Self { field: field.clone(), old: old.clone(), new: new.clone() }
    }
}

/// Asks the leader where the data of a stack belongs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LayoutRequest {
    /// The services, in which relative paths are still bind mounts.
    pub services: Vec<Value>,
    /// The relative paths, by the source of their bind mounts.
    pub paths: BTreeMap<String, LocalPath>,
}

/// A relative path as the client finds it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LocalPath {
    /// The normalized path: `.`, `./data` or `../shared.conf`.
    pub relative: String,
    pub kind: PathKind,
    /// Lets the leader recognize a node that sees the client's own files.
    pub identity: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PathKind {
    #[default]
    Missing,
    Directory,
    File,
    /// A file that fits into a config.
    SmallFile,
}

/// The leader's response to a [`LayoutRequest`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Layout {
    /// The services' names and mounts, in the order in which to deploy them.
    pub services: Vec<(String, Vec<Mount>)>,
    /// For each `bramble.directory`, the local paths to send, by their path in the volume.
    pub contents: BTreeMap<String, BTreeMap<String, String>>,
    /// The volumes to create first, each with the id of its node.
    pub adoptions: Vec<(String, Value)>,
    pub warnings: Vec<String>,
    /// The service that cannot be deployed, and the reason.
    pub refusal: Option<(String, String)>,
}
