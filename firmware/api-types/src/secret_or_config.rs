//! Secrets and configs.

use std::collections::BTreeMap;

use base64::{DecodeError, Engine, prelude::BASE64_STANDARD};
use bramble_cluster::{
    SecretOrConfig as ClusterSecretOrConfig, SecretOrConfigKind,
    SecretOrConfigSpec as ClusterSecretOrConfigSpec,
};
use serde::{Deserialize, Serialize};

use crate::json::{Driver, InvalidField, Version, nullable, rfc3339};

/// The only template driver. It expands placeholders such as `{{.Node.Hostname}}`.
const TEMPLATE_DRIVER: &str = "golang";

/// A secret or a config as `docker secret inspect` shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct SecretOrConfig {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its version.
    pub version: Version,
    /// When it was created.
    pub created_at: String,
    /// When it was last changed.
    pub updated_at: String,
    /// Its specification.
    pub spec: SecretOrConfigSpec,
}

/// The specification of a secret or config.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct SecretOrConfigSpec {
    /// Its name.
    pub name: String,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// The content in base64. Responses omit it for a secret.
    #[serde(default, skip_serializing_if = "String::is_empty", deserialize_with = "nullable")]
    pub data: String,
    /// An external secret store, which is not supported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver: Option<Driver>,
    /// The template driver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub templating: Option<Driver>,
}

/// The response of `POST /secrets/create` and `POST /configs/create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecretOrConfigCreated {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
}

/// The response of `POST /bramble/secrets/{name}/compare`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Comparison {
    /// Whether the stored content equals that of the request.
    pub is_same: bool,
}

impl SecretOrConfig {
    /// Converts from the cluster's type, without a secret's content.
    pub fn from_cluster(object: &ClusterSecretOrConfig) -> Self {
        let ClusterSecretOrConfigSpec { kind, name, labels, content, has_templates } = &object.spec;
        let data = match kind {
            SecretOrConfigKind::Secret => String::new(),
            SecretOrConfigKind::Config => BASE64_STANDARD.encode(&**content),
        };
        let templating = Driver { name: TEMPLATE_DRIVER.to_owned(), ..Driver::default() };
        Self {
            id: object.id.to_string(),
            version: object.version.into(),
            created_at: rfc3339(object.created_at),
            updated_at: rfc3339(object.updated_at),
            spec: SecretOrConfigSpec {
                name: name.clone(),
                labels: labels.clone(),
                data,
                driver: None,
                templating: has_templates.then_some(templating),
            },
        }
    }
}

impl SecretOrConfigSpec {
    /// Sets the content.
    pub fn with_content(self, content: &[u8]) -> Self {
        Self { data: BASE64_STANDARD.encode(content), ..self }
    }

    /// Sets the template driver.
    pub fn with_templating(self, driver: Option<String>) -> Self {
        let templating = driver.map(|name| Driver { name, ..Driver::default() });
        Self { templating, ..self }
    }

    /// Converts to the cluster's type. An update without content keeps that of `previous`.
    pub fn into_cluster(
        self,
        kind: SecretOrConfigKind,
        previous: Option<&ClusterSecretOrConfigSpec>,
    ) -> Result<ClusterSecretOrConfigSpec, InvalidField> {
        if let Some(driver) = self.driver.filter(|driver| !driver.name.is_empty()) {
            let reason =
                format!("`{}` is not supported: secrets are stored in the cluster", driver.name);
            return Err(InvalidField::new("Driver", reason));
        }
        let templating = self.templating.filter(|driver| !driver.name.is_empty());
        if let Some(driver) = templating.as_ref().filter(|driver| driver.name != TEMPLATE_DRIVER) {
            let reason = format!("`{}` is not supported: use `{TEMPLATE_DRIVER}`", driver.name);
            return Err(InvalidField::new("Templating", reason));
        }
        let content = match previous {
            Some(previous) if self.data.is_empty() => previous.content.clone(),
            _ => {
                let (length, bytes) = (self.data.len(), BASE64_STANDARD.decode(self.data));
                let offset = |error: &DecodeError| match error {
                    DecodeError::InvalidByte(offset, _) => *offset,
                    _ => length,
                };
                let reason =
                    |error| format!("illegal base64 data at input byte {}", offset(&error));
                bytes.map_err(|error| InvalidField::new("Data", reason(error)))?.into()
            }
        };
        Ok(ClusterSecretOrConfigSpec {
            kind,
            name: self.name,
            labels: self.labels,
            content,
            has_templates: templating.is_some(),
        })
    }
}

impl std::fmt::Debug for SecretOrConfigSpec {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("SecretOrConfigSpec")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
