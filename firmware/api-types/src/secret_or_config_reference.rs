//! The secrets and configs that a container mounts.

use bramble_cluster::{SecretOrConfigFile, SecretOrConfigKind, Version};
use serde::{Deserialize, Serialize};

use crate::json::{InvalidField, nullable};

/// The default mode: readable by the owner only.
const DEFAULT_MODE: u32 = 0o400;

/// A secret that a container mounts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecretReference {
    /// The file in the container.
    #[serde(deserialize_with = "nullable")]
    pub file: FileTarget,
    /// Its ID. If empty, the name is used.
    #[serde(rename = "SecretID")]
    pub secret_id: String,
    /// Its name.
    pub secret_name: String,
}

/// A config that a container mounts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConfigReference {
    /// The file in the container.
    #[serde(deserialize_with = "nullable")]
    pub file: FileTarget,
    /// Its ID. If empty, the name is used.
    #[serde(rename = "ConfigID")]
    pub config_id: String,
    /// Its name.
    pub config_name: String,
}

/// A file in a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FileTarget {
    /// Its path: absolute, or relative to the default directory for its kind.
    pub name: String,
    /// The numeric user ID.
    #[serde(rename = "UID")]
    pub uid: String,
    /// The numeric group ID.
    #[serde(rename = "GID")]
    pub gid: String,
    /// Its permission bits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<u32>,
}

impl SecretReference {
    pub fn from_cluster(file: &SecretOrConfigFile) -> Self {
        Self {
            file: FileTarget::from_cluster(file),
            secret_id: file.id.to_string(),
            secret_name: file.name.clone(),
        }
    }

    pub fn into_cluster(self, field: &str) -> Result<SecretOrConfigFile, InvalidField> {
        let Self { file, secret_id, secret_name } = self;
        file.into_cluster(SecretOrConfigKind::Secret, (&secret_id, secret_name), field)
    }
}

impl ConfigReference {
    pub fn from_cluster(file: &SecretOrConfigFile) -> Self {
        Self {
            file: FileTarget::from_cluster(file),
            config_id: file.id.to_string(),
            config_name: file.name.clone(),
        }
    }

    pub fn into_cluster(self, field: &str) -> Result<SecretOrConfigFile, InvalidField> {
        let Self { file, config_id, config_name } = self;
        file.into_cluster(SecretOrConfigKind::Config, (&config_id, config_name), field)
    }
}

impl FileTarget {
    fn from_cluster(file: &SecretOrConfigFile) -> Self {
        Self {
            name: file.target.clone(),
            uid: file.user.to_string(),
            gid: file.group.to_string(),
            mode: Some(file.mode),
        }
    }

    /// The revision is set later, from the cluster state.
    fn into_cluster(
        self,
        kind: SecretOrConfigKind,
        (id, name): (&str, String),
        field: &str,
    ) -> Result<SecretOrConfigFile, InvalidField> {
        let number = |part: &str, text: &str| match text {
            "" => Ok(0),
            text => text.parse().map_err(|_| {
                let reason = format!("`{text}` is not a number: use a numeric user or group ID");
                InvalidField::new(format!("{field}.File.{part}"), reason)
            }),
        };
        let id = match id {
            "" => Ok(Default::default()),
            id => id.parse().map_err(|error| InvalidField::new(format!("{field}.ID"), error)),
        };
        Ok(SecretOrConfigFile {
            kind,
            id: id?,
            revision: Version::default(),
            user: number("UID", &self.uid)?,
            group: number("GID", &self.gid)?,
            mode: self.mode.unwrap_or(DEFAULT_MODE),
            target: if self.name.is_empty() { name.clone() } else { self.name },
            name,
        })
    }
}
