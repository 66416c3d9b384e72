//! Stacks, the changes of a deployment, and the layout of their volumes.

use std::{collections::BTreeMap, fmt, str::FromStr};

use bramble_cluster::{SecretOrConfigKind, StackOwner};
use serde::{Deserialize, Serialize};

use crate::{
    ErrorDetail, initial_data::DataVolume, mount::Mount, network::NewNetwork,
    secret_or_config::SecretOrConfigSpec, service::ServiceSpec, volume::NewVolume,
};

/// The body of `POST /bramble/stacks/{name}`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct StackSources {
    /// The text of the Compose file. If it is empty, `files` may have the file instead.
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
    /// The Compose files to merge, in order. The first has the text of `compose`. The default is
    /// `compose.yaml` and an override file in `files`.
    #[serde(default)]
    pub compose_files: Vec<String>,
    /// The files of variables to read instead of `.env`.
    #[serde(default)]
    pub env_files: Vec<String>,
    /// In an export: the mounted paths and build contexts that were too large to store.
    #[serde(default)]
    pub omitted: Vec<String>,
}

/// Files and variables may hold secrets.
impl fmt::Debug for StackSources {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("StackSources").finish_non_exhaustive()
    }
}

/// The objects of a stack and their sources. A stored revision is this type in JSON.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackSpec {
    /// The networks, without external ones.
    pub networks: Vec<NewNetwork>,
    /// The secrets, with their data.
    pub secrets: Vec<SecretOrConfigSpec>,
    /// The configs, with their data.
    pub configs: Vec<SecretOrConfigSpec>,
    /// The services.
    pub services: Vec<ServiceSpec>,
    /// The files and variables that they came from.
    pub sources: StackSources,
    /// The metadata of those files.
    pub tree: SourceTree,
}

/// The metadata needed in addition to [`StackSources`] to deploy the same objects again without the
/// client's disk. It is separate because earlier releases reject unknown fields there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SourceTree {
    /// The project's directory on the client, which absolute paths and `${PWD}` refer to.
    pub directory: String,
    /// The mounted files and directories, by relative path.
    pub entries: BTreeMap<String, SourceEntry>,
}

/// A file or directory in a [`SourceTree`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SourceEntry {
    /// The permission bits.
    pub mode: u32,
    /// The user ID.
    pub user: u32,
    /// The group ID.
    pub group: u32,
    /// The modification time of a file, in seconds since the Unix epoch.
    pub modified: u64,
    /// Whether it is a directory.
    pub is_directory: bool,
    /// The config that holds the file's content.
    pub config: Option<String>,
}

/// The state of a stack that a change was prepared for. The change is refused in any other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Base {
    /// The stack does not exist.
    New,
    /// It has this revision; 0 if it has no stored files.
    Revision(u64),
}

/// The `location` in the error response of a deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct ErrorLocation {
    /// The relative path of the file; empty if unknown.
    pub file: String,
    /// The line, from 1; 0 if unknown.
    pub line: usize,
    /// The Compose key, such as `services.web.ports`; may be empty.
    pub key: String,
    /// The message without the location.
    pub reason: String,
    /// A file that is referenced there and was not sent.
    pub missing: Option<String>,
    /// A hint with which the node that has the files refines the location.
    pub detail: ErrorDetail,
}

/// An entry of `GET /bramble/stacks/{name}/updates`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase")]
pub struct ImageUpdate {
    /// The service's name.
    pub service: String,
    /// Its image, without a digest.
    pub image: String,
    /// The digest that it runs.
    pub running: Option<String>,
    /// The digest that the tag has now.
    pub latest: Option<String>,
    /// The result of the comparison.
    pub state: ImageState,
}

/// Whether a service runs the current image of its tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "lowercase")]
pub enum ImageState {
    /// The service runs the tag's current digest.
    Current,
    /// The tag has another digest.
    Outdated,
    /// The Compose file specifies a digest.
    Pinned,
    /// The registry is unreachable, denies access or lacks the tag.
    Unknown,
}

/// The body of `POST /bramble/stacks/{name}/check` and `/apply`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DeployRequest {
    /// The stack.
    pub spec: StackSpec,
    /// Whether to remove the objects that it no longer has.
    pub prune: bool,
    /// For a check: the images that will be built, and need not exist yet.
    pub unbuilt: Vec<String>,
    /// The state that the stack must be in.
    pub base: Option<Base>,
    /// Whether the leader rolls the deployment back if it fails to converge.
    pub rollback: bool,
}

/// The response to a [`DeployRequest`] or a rollback.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Accepted {
    /// The number of the resulting revision.
    pub revision: u64,
    /// A node that must be updated before the cluster can store stacks.
    pub outdated_node: Option<String>,
    /// The ID of the operation that watches a rollback; `None` while a node runs an earlier release.
    pub operation: Option<String>,
    /// Warnings for the user.
    pub warnings: Vec<String>,
}

/// An entry of `GET /bramble/stacks/{name}/history`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Revision {
    /// Its number, from 1.
    pub revision: u64,
    /// When it was deployed.
    pub created_at: String,
    /// The revision that it restored, if it was a rollback.
    pub restores: Option<u64>,
    /// The stored size in bytes; 0 if it exceeded the limit.
    pub size: usize,
    /// The image of each service.
    pub images: BTreeMap<String, String>,
    /// Whether its services converged.
    pub outcome: Outcome,
    /// The reason, if they failed to converge.
    pub error: Option<String>,
}

/// Whether the services of a [`Revision`] converged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It was replaced or edited first, or an earlier release deployed it.
    #[default]
    Unknown,
    /// They are starting.
    Pending,
    /// All of them converged.
    Succeeded,
    /// One failed to converge.
    Failed,
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

/// The metadata of a file in [`StackSources`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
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
    /// Its current revision; `None` if its files are not stored.
    pub revision: Option<u64>,
    /// Whether it is stopped.
    pub stopped: bool,
    /// The component that installed it.
    pub owner: StackOwner,
}

/// The changes that a deployment made or would make.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct StackPlan {
    /// The stack's name.
    pub name: String,
    /// One entry for each object that changes.
    pub changes: Vec<Change>,
    /// In the dry run of a new stack: its volumes, to which data can be supplied first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub data: Vec<DataVolume>,
    /// Warnings for the user.
    pub warnings: Vec<String>,
}

/// The change of one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase")]
pub struct Change {
    /// The action on the object.
    pub action: Action,
    /// Its kind.
    pub kind: ObjectKind,
    /// Its name in the cluster.
    pub name: String,
    /// The fields that differ, for [`Action::Change`].
    pub differences: Vec<Difference>,
}

/// A deployment's action on an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum Action {
    Create,
    Change,
    Remove,
}

/// The kinds of objects in a stack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum ObjectKind {
    Config,
    Network,
    Secret,
    Service,
    Volume,
}

/// The change of one field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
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

impl From<SecretOrConfigKind> for ObjectKind {
    fn from(kind: SecretOrConfigKind) -> Self {
        match kind {
            SecretOrConfigKind::Secret => Self::Secret,
            SecretOrConfigKind::Config => Self::Config,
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
    /// For each service with `volumes_from`: the service or container names, and whether each is read-only.
    pub volumes_from: BTreeMap<String, Vec<(String, bool)>>,
    /// When to look up tags, if the user has chosen.
    pub resolve_image: Option<ResolveImage>,
    /// The pull policy of each service.
    pub pull_policies: BTreeMap<String, PullPolicy>,
}

/// Docker's `--resolve-image`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ResolveImage {
    /// Look up every tag.
    Always,
    /// Keep the digest of a service whose image name is unchanged.
    Changed,
    /// As `Changed`, and prefer the cluster's copy of a new image.
    Never,
}

impl FromStr for ResolveImage {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "always" => Ok(Self::Always),
            "changed" => Ok(Self::Changed),
            "never" => Ok(Self::Never),
            _ => Err("expected always, changed or never"),
        }
    }
}

/// Where a service's image comes from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PullPolicy {
    /// Its registry.
    #[default]
    Always,
    /// The cluster, or else its registry.
    Missing,
    /// The cluster.
    Never,
    /// A build of this deployment.
    Build,
}

/// A relative path as the client finds it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LocalPath {
    /// The normalized path: `.`, `./data` or `../shared.conf`.
    pub relative: String,
    /// The file type at the path.
    pub kind: PathKind,
    /// Lets the leader recognize a node that sees the client's own files.
    pub identity: String,
    /// Its regular files, by their path below it, so that a plan can name those that will be skipped.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub files: SentFiles,
}

/// For each path: its SHA-256 in hexadecimal, its size, and whether it contains a NUL byte.
pub type SentFiles = BTreeMap<String, (String, u64, bool)>;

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
    /// The image and digest of each service whose tag is not to be looked up.
    pub images: BTreeMap<String, String>,
    /// The volumes to create first, each with the ID of its node.
    pub adoptions: Vec<(String, NewVolume)>,
    /// Warnings for the user.
    pub warnings: Vec<String>,
    /// The service that cannot be deployed, and the reason.
    pub refusal: Option<(String, String)>,
    /// The setting that caused the refusal. Earlier releases omit it.
    pub refusal_detail: Option<ErrorDetail>,
}
