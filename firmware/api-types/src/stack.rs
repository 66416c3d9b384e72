//! Stacks, the changes of a deployment, and the layout of their volumes.

use std::{collections::BTreeMap, fmt};

use bramble_cluster::DocumentKind;
use serde::{Deserialize, Serialize};

use crate::{mount::Mount, service::ServiceSpec, volume::NewVolume};

/// The body of `POST /bramble/stacks/{name}`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "files and variables may hold secrets")]
pub struct StackSources {
    /// The text of the Compose file.
    pub compose: String,
    /// The variables that it uses.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// The enabled profiles.
    #[serde(default)]
    pub profiles: Vec<String>,
    /// The files that it names, in base64, by relative path.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    /// The metadata of those files, by the same paths.
    #[serde(default)]
    pub attributes: BTreeMap<String, FileAttributes>,
}

/// The metadata of a file in [`StackSources`].
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct FileAttributes {
    /// The permission bits in octal. The default is 644, or 755 for a script.
    pub mode: String,
    /// The modification time, in seconds since the Unix epoch.
    pub modified: u64,
}

/// An entry of `GET /bramble/stacks`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ListedStack {
    /// Its name.
    pub name: String,
    /// The number of its services.
    pub services: usize,
}

/// The changes that a deployment made or would make.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackPlan {
    /// The stack's name.
    pub name: String,
    /// One entry for each object that changes.
    pub changes: Vec<Change>,
    /// Warnings for the user.
    pub warnings: Vec<String>,
}

/// The change of one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Change {
    /// What happens to the object.
    pub action: Action,
    /// Its kind.
    pub kind: ObjectKind,
    /// Its name in the cluster.
    pub name: String,
    /// The fields that differ, for [`Action::Change`].
    pub differences: Vec<Difference>,
}

/// What a deployment does to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "the names suffice")]
pub enum Action {
    Create,
    Change,
    Remove,
}

/// The kinds of objects in a stack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "the names suffice")]
pub enum ObjectKind {
    Config,
    Network,
    Secret,
    Service,
    Volume,
}

/// The change of one field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Difference {
    /// Its name in a Compose file, such as `deploy.replicas`.
    pub field: String,
    /// The old value; empty if it was not set.
    pub old: String,
    /// The new value; empty if it is not set.
    pub new: String,
}

impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

impl From<DocumentKind> for ObjectKind {
    fn from(kind: DocumentKind) -> Self {
        match kind {
            DocumentKind::Secret => Self::Secret,
            DocumentKind::Config => Self::Config,
        }
    }
}

/// The body of `POST /bramble/stacks/{name}/layout`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LayoutRequest {
    /// The services, in which relative paths are still bind mounts.
    pub services: Vec<ServiceSpec>,
    /// The relative paths, by the source of their bind mounts.
    pub paths: BTreeMap<String, LocalPath>,
}

/// A relative path as the client finds it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LocalPath {
    /// The normalized path: `.`, `./data` or `../shared.conf`.
    pub relative: String,
    /// What is at the path.
    pub kind: PathKind,
    /// Lets the leader recognize a node that sees the client's own files.
    pub identity: String,
}

/// The type of a [`LocalPath`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PathKind {
    /// The path does not exist.
    #[default]
    Missing,
    /// A directory.
    Directory,
    /// An empty or large file.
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
    /// The volumes to create first, each with the ID of its node.
    pub adoptions: Vec<(String, NewVolume)>,
    /// Warnings for the user.
    pub warnings: Vec<String>,
    /// The service that cannot be deployed, and the reason.
    pub refusal: Option<(String, String)>,
}
