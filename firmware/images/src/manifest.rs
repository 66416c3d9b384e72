//! Manifests, indexes and platform selection.

use std::{collections::BTreeMap, fmt};

use bramble_cluster::{Digest, Platform};
use serde::{Deserialize, Serialize};

use super::{Limits, blobs::digest_of, limits::OverLimit};

/// The media types that Bramble writes. Docker's formats are recognized by their structure.
pub(super) mod media {
    pub(crate) const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
    pub(crate) const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
    pub(crate) const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
    pub(crate) const LAYER_GZIP: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
    pub(crate) const LAYER_ZSTD: &str = "application/vnd.oci.image.layer.v1.tar+zstd";

    /// The manifest and index types accepted from a registry, both OCI and Docker.
    pub(crate) const READ: [&str; 4] = [
        MANIFEST,
        "application/vnd.oci.image.index.v1+json",
        "application/vnd.docker.distribution.manifest.v2+json",
        "application/vnd.docker.distribution.manifest.list.v2+json",
    ];
}

/// How deeply indexes may be nested.
pub(super) const INDEX_DEPTH: usize = 3;

/// An OCI content descriptor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Descriptor {
    #[serde(default)]
    pub(super) media_type: String,
    #[serde(with = "digest_text")]
    pub(super) digest: Digest,
    pub(super) size: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) platform: Option<OciPlatform>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) annotations: Option<BTreeMap<String, String>>,
}

impl Descriptor {
    pub(super) fn new(media_type: &str, digest: Digest, size: u64) -> Self {
        Self { media_type: media_type.to_owned(), digest, size, platform: None, annotations: None }
    }

    /// Describes a document that is in memory.
    pub(super) fn of(media_type: &str, bytes: &[u8]) -> Self {
        Self::new(media_type, digest_of(bytes), bytes.len() as u64)
    }
}

/// The platform of a manifest in an index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OciPlatform {
    #[serde(default)]
    pub(super) os: String,
    #[serde(default)]
    pub(super) architecture: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) variant: Option<String>,
}

impl fmt::Display for OciPlatform {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.os, self.architecture)?;
        match &self.variant {
            Some(variant) => write!(formatter, "/{variant}"),
            None => Ok(()),
        }
    }
}

/// One image for one platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Manifest {
    pub(super) schema_version: u32,
    pub(super) media_type: &'static str,
    pub(super) config: Descriptor,
    pub(super) layers: Vec<Descriptor>,
}

impl Manifest {
    /// Generates a manifest deterministically, so that an archive has one digest on all nodes.
    pub(super) fn of(config: Descriptor, layers: Vec<Descriptor>) -> Self {
        Self { schema_version: 2, media_type: media::MANIFEST, config, layers }
    }
}

/// A document that an image's digest may name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Document {
    /// One image for one platform.
    Manifest(Manifest),
    /// One image for several platforms, or several images.
    Index(Vec<Descriptor>),
}

impl Document {
    /// The next document on the way to the configuration for a platform, or else for any.
    pub(super) fn towards_config(&self, platform: &Platform) -> Option<crate::BlobRef> {
        match self {
            Self::Manifest(manifest) => Some(crate::BlobRef::Blob(manifest.config.digest)),
            Self::Index(manifests) => {
                let image = choose(manifests, platform).or_else(|| images(manifests).next())?;
                Some(crate::BlobRef::Manifest(image.digest))
            }
        }
    }
}

/// A manifest, index or configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    /// Invalid JSON or a missing field.
    #[error("invalid JSON for this media type")]
    Json(#[from] serde_json::Error),
    /// The document has neither a configuration nor manifests.
    #[error("expected a manifest or an index")]
    UnknownStructure,
    /// A limit was exceeded.
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    /// A descriptor has an invalid digest.
    #[error("invalid digest `{text}`")]
    BadDigest {
        /// The invalid value.
        text: String,
    },
    /// The configuration and the manifest have different layer counts.
    #[error("the configuration has {in_config} layers, but the manifest has {in_manifest}")]
    Layers {
        /// How many digests the configuration lists.
        in_config: usize,
        /// How many layers the manifest lists.
        in_manifest: usize,
    },
}

#[derive(Deserialize)]
struct RawDocument {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

/// Reads a manifest or an index.
pub(super) fn parse(bytes: &[u8], limits: &Limits) -> Result<Document, DocumentError> {
    let raw: RawDocument = serde_json::from_slice(bytes)?;
    match raw {
        RawDocument { manifests: Some(manifests), .. } => {
            check_count("number of manifests in an index", manifests.len(), limits.manifests)?;
            Ok(Document::Index(manifests))
        }
        RawDocument { config: Some(config), layers, .. } => {
            let layers = layers.unwrap_or_default();
            check_count("number of layers in an image", layers.len(), limits.layers)?;
            Ok(Document::Manifest(Manifest::of(config, layers)))
        }
        _ => Err(DocumentError::UnknownStructure),
    }
}

/// Fails if `count` exceeds `limit`.
pub(super) fn check_count(
    what: &'static str,
    count: usize,
    limit: usize,
) -> Result<(), DocumentError> {
    if count > limit {
        return Err(OverLimit { what, limit: limit as u64 }.into());
    }
    Ok(())
}

/// This binary's platform, in OCI terms.
pub fn native_platform() -> Platform {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    Platform { os: "linux".to_owned(), architecture: architecture.to_owned() }
}

/// Ranks `candidate` for a node of `platform`. Lower is better, and `None` is incompatible.
pub(super) fn platform_rank(candidate: &OciPlatform, platform: &Platform) -> Option<u32> {
    if candidate.os != platform.os {
        return None;
    }
    let arm = |variant: Option<&str>| match variant {
        Some("v8") => 0,
        Some("v7") => 1,
        Some("v6") => 2,
        Some("v5") => 3,
        _ => 4,
    };
    match (platform.architecture.as_str(), candidate.architecture.as_str()) {
        ("arm", "arm") => Some(arm(candidate.variant.as_deref())),
        ("arm64", "arm") => Some(10 + arm(candidate.variant.as_deref())),
        (requested, actual) if requested == actual => Some(0),
        _ => None,
    }
}

/// The image manifests of an index, excluding attestations.
pub(super) fn images(manifests: &[Descriptor]) -> impl Iterator<Item = &Descriptor> {
    manifests.iter().filter(|descriptor| {
        let is_unknown = |platform: &OciPlatform| platform.os == "unknown";
        !descriptor.platform.as_ref().is_some_and(is_unknown)
            && !descriptor
                .annotations
                .as_ref()
                .is_some_and(|annotations| annotations.contains_key("vnd.docker.reference.type"))
    })
}

/// The best manifest for a platform. One without a platform matches any.
pub(super) fn choose<'a>(
    manifests: &'a [Descriptor],
    platform: &Platform,
) -> Option<&'a Descriptor> {
    images(manifests)
        .filter_map(|descriptor| {
            let rank = match &descriptor.platform {
                Some(candidate) => platform_rank(candidate, platform)?,
                None => u32::MAX,
            };
            Some((rank, descriptor))
        })
        .min_by_key(|(rank, _)| *rank)
        .map(|(_, descriptor)| descriptor)
}

/// Digests as text.
mod digest_text {
    use bramble_cluster::Digest;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(
        digest: &Digest,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(digest)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Digest, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}
