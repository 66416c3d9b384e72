//! Drafts: unnamed images under construction, whose layers are in the store.

use bramble_cluster::{Digest, Platform};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{
    DocumentError, ImageConfig, Limits,
    blobs::digest_of,
    manifest::{Descriptor, Manifest, check_count, media},
};

/// An image under construction. Each build step derives a new draft ([`Draft::then`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draft {
    /// The configuration as OCI JSON.
    document: String,
    /// The archives of the draft's layers, lowest first.
    blobs: Vec<Descriptor>,
    /// The layers' diff IDs.
    layers: Vec<Digest>,
    /// The stored image that the draft still equals, if any.
    #[serde(skip)]
    image: Option<Digest>,
}

/// A locally built layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewLayer {
    /// The digest of its archive, which is not compressed.
    pub(super) digest: Digest,
    /// The archive's size in bytes.
    pub(super) size: u64,
}

/// A build step's metadata.
#[derive(Debug, Clone, Default)]
pub struct Change {
    /// The `config` object of the image's configuration, in Docker's format.
    pub run: ConfigJson,
    /// The instruction or command, for the image's history.
    pub created_by: String,
    /// The author. Empty keeps the previous one.
    pub author: String,
    /// A comment for the image's history.
    pub comment: String,
}

/// The serialized `config` object of an image, which the store does not interpret.
#[derive(Debug, Clone, Default)]
pub struct ConfigJson(Value);

impl ConfigJson {
    /// Serializes a configuration.
    pub fn of(config: &impl Serialize) -> Self {
        Self(json!(config))
    }
}

impl std::fmt::Display for ConfigJson {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(formatter)
    }
}

impl Draft {
    /// An empty image.
    pub fn scratch(platform: &Platform) -> Self {
        let document = json!({
            "architecture": platform.architecture,
            "os": platform.os,
            "config": {},
            "history": [],
            "rootfs": {"type": "layers", "diff_ids": []},
        });
        Self { document: document.to_string(), blobs: Vec::new(), layers: Vec::new(), image: None }
    }

    /// A draft of a stored image.
    pub(super) fn of(
        image: Digest,
        config: Vec<u8>,
        manifest: Manifest,
    ) -> Result<Self, DocumentError> {
        let layers = ImageConfig::parse(&config)?.layers;
        let document = String::from_utf8(config);
        let document = document.map_err(|error| serde::de::Error::custom(error.to_string()));
        let document = document.map_err(DocumentError::Json)?;
        Ok(Self { document, blobs: manifest.layers, layers, image: Some(image) })
    }

    /// The Docker image ID: the digest of the configuration.
    pub fn id(&self) -> Digest {
        digest_of(self.document.as_bytes())
    }

    /// The manifest digest, which identifies the image in listings.
    pub fn image(&self) -> Digest {
        let manifest = || self.documents().map_or_else(|_| self.id(), |(_, it)| digest_of(&it));
        self.image.unwrap_or_else(manifest)
    }

    /// The draft's configuration, as JSON.
    pub fn document(&self) -> &str {
        &self.document
    }

    /// The draft's layers, lowest first.
    pub(super) fn layers(&self) -> &[Digest] {
        &self.layers
    }

    /// The digests of the layers and blobs that the draft depends on.
    pub(super) fn dependencies(&self) -> impl Iterator<Item = Digest> + '_ {
        self.layers.iter().copied().chain(self.blobs.iter().map(|blob| blob.digest))
    }

    /// The archives of the draft's layers.
    pub(super) fn blobs(&self) -> &[Descriptor] {
        &self.blobs
    }

    /// Applies a build step. Without a layer, the files are unchanged.
    pub fn then(
        &self,
        change: Change,
        layer: Option<NewLayer>,
        limits: &Limits,
    ) -> Result<Self, DocumentError> {
        let Change { run, created_by, author, comment } = change;
        let mut document: Map<String, Value> = serde_json::from_str(&self.document)?;
        let created = json!(jiff::Timestamp::now().to_string());
        let mut step = json!({"created": created, "created_by": created_by});
        for (name, value) in [("author", author), ("comment", comment)] {
            if !value.is_empty() {
                step[name] = json!(value);
            }
        }
        if let Some(author) = step.get("author") {
            document.insert("author".to_owned(), author.clone());
        }
        let mut next = Self { image: None, ..self.clone() };
        match layer {
            Some(NewLayer { digest, size }) => {
                next.layers.push(digest);
                next.blobs.push(Descriptor::new(media::LAYER, digest, size));
                check_count("number of layers in an image", next.layers.len(), limits.layers)?;
            }
            None => step["empty_layer"] = json!(true),
        }
        // Docker's records of its build containers.
        for name in ["container", "container_config", "docker_version", "id", "parent"] {
            document.remove(name);
        }
        match document.get_mut("history") {
            Some(Value::Array(history)) => history.push(step),
            _ => drop(document.insert("history".to_owned(), json!([step]))),
        }
        let layers: Vec<String> = next.layers.iter().map(Digest::to_string).collect();
        document.insert("created".to_owned(), created);
        document.insert("config".to_owned(), run.0);
        document.insert("rootfs".to_owned(), json!({"type": "layers", "diff_ids": layers}));
        next.document = Value::Object(document).to_string();
        Ok(next)
    }

    /// Records the image that a committed container was created from.
    pub(super) fn with_parent(self, parent: Digest) -> Result<Self, DocumentError> {
        let mut document: Map<String, Value> = serde_json::from_str(&self.document)?;
        document.insert("parent".to_owned(), parent.to_string().into());
        Ok(Self { document: Value::Object(document).to_string(), image: None, ..self })
    }

    /// Uses this image as a build cache. If its history shows the step `created_by` on top of
    /// `before`, returns that step's result with the configuration `run`.
    pub fn step_after(&self, before: &Self, created_by: &str, run: &ConfigJson) -> Option<Self> {
        let mut document: Map<String, Value> = serde_json::from_str(&self.document).ok()?;
        let earlier: Map<String, Value> = serde_json::from_str(&before.document).ok()?;
        let steps = |document: &Map<String, Value>| {
            document.get("history").and_then(Value::as_array).cloned().unwrap_or_default()
        };
        let (mut history, earlier) = (steps(&document), steps(&earlier));
        let step = history.get(earlier.len())?.clone();
        if !history.starts_with(&earlier) || step["created_by"] != created_by {
            return None;
        }
        let has_layer = step["empty_layer"] != json!(true);
        let count = before.layers.len() + usize::from(has_layer);
        let layers = self.layers.get(..count).filter(|all| all.starts_with(&before.layers))?;
        history.truncate(earlier.len() + 1);
        let names: Vec<String> = layers.iter().map(Digest::to_string).collect();
        document.insert("created".to_owned(), step["created"].clone());
        document.insert("config".to_owned(), run.0.clone());
        document.insert("history".to_owned(), Value::Array(history));
        document.insert("rootfs".to_owned(), json!({"type": "layers", "diff_ids": names}));
        Some(Self {
            document: Value::Object(document).to_string(),
            blobs: self.blobs.get(..count)?.to_vec(),
            layers: layers.to_vec(),
            image: None,
        })
    }

    /// Its configuration and its manifest, as blobs.
    pub(super) fn documents(&self) -> Result<(Vec<u8>, Vec<u8>), DocumentError> {
        let config = self.document.clone().into_bytes();
        let of_config = Descriptor::of(media::CONFIG, &config);
        let manifest = serde_json::to_vec(&Manifest::of(of_config, self.blobs.clone()))?;
        Ok((config, manifest))
    }
}
