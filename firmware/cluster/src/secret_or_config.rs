//! Secrets and configs, which containers receive as files.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{Kind, Labels, Named, SecretOrConfigId, Timestamp, Version, limits};

/// A secret or config: named content that containers receive as a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Document")]
pub struct SecretOrConfig {
    /// The ID of the secret or config.
    pub id: SecretOrConfigId,
    /// The entry that last changed it.
    pub version: Version,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it was last changed.
    pub updated_at: Timestamp,
    /// The spec.
    pub spec: SecretOrConfigSpec,
    /// The entry that last changed its content.
    pub revision: Version,
    /// The previous content, for service rollbacks.
    pub previous: Option<(Version, Content)>,
}

/// The spec of a secret or config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "DocumentSpec")]
pub struct SecretOrConfigSpec {
    /// Whether it is a secret or a config.
    pub kind: SecretOrConfigKind,
    /// Its name, unique among those of its kind.
    pub name: String,
    /// Its labels.
    pub labels: Labels,
    /// The content.
    pub content: Content,
    /// Whether templates such as `{{.Node.Hostname}}` are expanded in the content.
    pub has_templates: bool,
}

/// Whether it is a secret or a config.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename = "DocumentKind")]
pub enum SecretOrConfigKind {
    /// Readable only by containers.
    #[default]
    Secret,
    /// Also readable through the API.
    Config,
}

/// Sensitive bytes, redacted in debug output.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Content(Arc<[u8]>);

/// A secret or config mounted in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "DocumentFile")]
pub struct SecretOrConfigFile {
    /// Whether it is a secret or a config.
    pub kind: SecretOrConfigKind,
    /// The ID of the secret or config.
    pub id: SecretOrConfigId,
    /// Its name when the service was last changed.
    pub name: String,
    /// The content revision. It is part of the spec, so changing it starts a rollout.
    pub revision: Version,
    /// The container path: absolute, or relative to the kind's default directory.
    pub target: String,
    /// The file's UID.
    pub user: u32,
    /// The file's GID.
    pub group: u32,
    /// Its permission bits.
    pub mode: u32,
}

/// Identifies a revision of a secret or config.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename = "DocumentRevision")]
pub struct SecretOrConfigRevision {
    /// The ID of the secret or config.
    pub id: SecretOrConfigId,
    /// The content revision.
    pub revision: Version,
}

/// A secret or config as sent to the nodes whose tasks need it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "AssignedDocument")]
pub struct AssignedSecretOrConfig {
    /// The content.
    pub content: Content,
    /// Whether templates are expanded in the content.
    pub has_templates: bool,
}

impl SecretOrConfigKind {
    /// The object kind.
    pub const fn kind(self) -> Kind {
        match self {
            Self::Secret => Kind::Secret,
            Self::Config => Kind::Config,
        }
    }

    /// The default directory in a container.
    pub const fn directory(self) -> &'static str {
        match self {
            Self::Secret => "/run/secrets/",
            Self::Config => "/",
        }
    }

    /// The maximum size in bytes.
    pub const fn limit(self) -> usize {
        match self {
            Self::Secret => limits::SECRET_BYTES,
            Self::Config => limits::CONFIG_BYTES,
        }
    }
}

impl SecretOrConfig {
    /// The content at a revision. Falls back to the latest if that is no longer kept.
    pub fn content(&self, revision: Version) -> &Content {
        match &self.previous {
            Some((known, content)) if *known == revision => content,
            _ => &self.spec.content,
        }
    }

    /// The total size of the current and previous content, in bytes.
    pub(crate) fn size(&self) -> usize {
        let previous = self.previous.as_ref().map_or(0, |(_, content)| content.len());
        self.spec.content.len() + previous
    }
}

impl SecretOrConfigFile {
    /// The file's path in the container.
    pub fn path(&self) -> String {
        match self.target.starts_with('/') {
            true => self.target.clone(),
            false => format!("{}{}", self.kind.directory(), self.target),
        }
    }

    /// The content revision.
    pub const fn source(&self) -> SecretOrConfigRevision {
        SecretOrConfigRevision { id: self.id, revision: self.revision }
    }
}

impl std::ops::Deref for Content {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl From<Vec<u8>> for Content {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl fmt::Debug for Content {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Content({} bytes)", self.len())
    }
}

impl Serialize for Content {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;

        impl de::Visitor<'_> for Bytes {
            type Value = Content;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("bytes")
            }

            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Content, E> {
                Ok(Content(bytes.into()))
            }
        }

        deserializer.deserialize_bytes(Bytes)
    }
}

impl Named for SecretOrConfig {
    type Id = SecretOrConfigId;

    const KIND: Kind = Kind::SecretOrConfig;
    const LIMIT: usize = limits::SECRETS_AND_CONFIGS;

    fn id(&self) -> SecretOrConfigId {
        self.id
    }

    fn version(&self) -> Version {
        self.version
    }

    fn name(&self) -> &str {
        &self.spec.name
    }

    fn kind(&self) -> Kind {
        self.spec.kind.kind()
    }
}
