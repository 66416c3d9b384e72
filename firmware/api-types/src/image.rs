//! Images.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{Image as ClusterImage, ImageName};
use serde::{Deserialize, Serialize};

use crate::json::{integer, null_if_empty, nullable};

/// An image in the list of `docker images`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageSummary {
    /// Its digest.
    pub id: String,
    /// The parent image; always empty.
    pub parent_id: String,
    /// Its tags, as `name:tag` in familiar form.
    pub repo_tags: Vec<String>,
    /// Its digests, as `name@digest` in familiar form.
    pub repo_digests: Vec<String>,
    /// The build time, in seconds since the Unix epoch.
    pub created: i64,
    /// The size of its blobs in bytes.
    pub size: i64,
    /// The same size, for older clients.
    pub virtual_size: i64,
    /// The bytes that it shares with other images; -1 if unknown.
    pub shared_size: i64,
    /// The number of containers that use it; -1 if unknown.
    pub containers: i64,
    /// Labels from its configuration.
    pub labels: BTreeMap<String, String>,
    /// The nodes that hold it. An extension of Docker's API.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub holders: Vec<String>,
}

/// An image in the response of `GET /bramble/images/usage`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageUsage {
    /// The image.
    #[serde(flatten)]
    pub image: ImageSummary,
    /// Whether a prune of all images would remove it.
    pub is_unused: bool,
    /// Whether no registry is known to have it.
    pub is_local_only: bool,
}

/// The response of `POST /images/prune`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImagesPruned {
    /// The removed tags and images.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub images_deleted: Vec<DeletedImage>,
    /// The freed bytes.
    pub space_reclaimed: u64,
}

/// One effect of removing an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletedImage {
    /// This tag was removed.
    Untagged(String),
    /// The image with this digest was removed.
    Deleted(String),
}

/// A line in the response of `POST /images/create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PullMessage {
    /// The layer or tag that the status is about; empty for the whole image.
    pub id: String,
    /// The current step.
    pub status: String,
    /// The progress of a download.
    pub progress_detail: ProgressDetail,
    /// The reason for a failure.
    pub error: Option<String>,
}

/// The progress of a layer's transfer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ProgressDetail {
    /// The transferred bytes.
    pub current: u64,
    /// The size in bytes; 0 outside a transfer.
    pub total: u64,
}

/// The response of `GET /distribution/{name}/json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Distribution {
    /// The manifest that the name resolves to.
    pub descriptor: Descriptor,
    /// The platforms that the image runs on.
    pub platforms: Vec<ImagePlatform>,
}

/// An OCI descriptor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Descriptor {
    /// The media type of the content.
    pub media_type: String,
    /// Its digest.
    pub digest: String,
    /// Its size in bytes.
    pub size: u64,
}

/// An OCI platform.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImagePlatform {
    /// The architecture, as Go names it.
    pub architecture: String,
    /// The operating system.
    pub os: String,
}

impl ImageSummary {
    /// Converts from the cluster's type, which has the holders but no build time.
    pub fn from_cluster(image: &ClusterImage) -> Self {
        let names: Vec<String> = image.names.iter().cloned().collect();
        let (repo_tags, repo_digests) = references(&image.digest.to_string(), &names);
        Self {
            id: image.digest.to_string(),
            repo_tags,
            repo_digests,
            size: integer(image.size),
            virtual_size: integer(image.size),
            shared_size: -1,
            containers: -1,
            holders: image.holders.iter().map(ToString::to_string).collect(),
            ..Self::default()
        }
    }
}

/// The familiar tags and digest references of an image. `names` are fully qualified; one without a
/// tag names only a repository.
pub fn references(digest: &str, names: &[String]) -> (Vec<String>, Vec<String>) {
    let is_tagged = |name: &&String| name.rsplit('/').next().is_some_and(|it| it.contains(':'));
    let parse = |name: &String| name.parse::<ImageName>().ok();
    let tags = names.iter().filter(is_tagged).filter_map(parse).map(|name| name.familiar());
    let repository = |name: ImageName| format!("{}@{digest}", name.familiar_repository());
    let digests: BTreeSet<String> = names.iter().filter_map(parse).map(repository).collect();
    (tags.collect(), digests.into_iter().collect())
}
