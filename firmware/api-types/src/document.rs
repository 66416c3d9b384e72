//! Secrets and configs as Docker writes them.

use std::collections::BTreeMap;

use base64::{DecodeError, Engine, prelude::BASE64_STANDARD};
use bramble_cluster::{
    Document as ClusterDocument, DocumentKind, DocumentSpec as ClusterDocumentSpec,
};
use serde::{Deserialize, Serialize};

use crate::json::{Driver, InvalidField, Version, nullable, rfc3339};

/// The template driver that there is: `{{.Node.Hostname}}` and the like.
const TEMPLATES: &str = "golang";

/// A secret or a config as `docker secret inspect` shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Document {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
    /// The change it is at.
    pub version: Version,
    /// When it was created.
    pub created_at: String,
    /// When it was last changed.
    pub updated_at: String,
    /// What is wanted.
    pub spec: DocumentSpec,
}

/// What a person wants of a secret or a config.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DocumentSpec {
    /// Its name.
    pub name: String,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// What is in it, in base64. Of a secret this is never answered.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "nullable")]
    pub data: String,
    /// Who else keeps it: nobody can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub driver: Option<Driver>,
    /// Who fills in templates in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub templating: Option<Driver>,
}

/// What creating one answers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DocumentCreated {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
}

/// Whether a secret has in it what was asked about.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Comparison {
    /// It has.
    pub is_same: bool,
}

impl Document {
    /// As Docker writes it; what is in a secret stays out.
    pub fn from_cluster(document: &ClusterDocument) -> Self {
        let ClusterDocumentSpec { kind, name, labels, content, has_templates } = &document.spec;
        let data = match kind {
            DocumentKind::Secret => String::new(),
            DocumentKind::Config => BASE64_STANDARD.encode(&**content),
        };
        let templating = Driver { name: TEMPLATES.to_owned(), ..Driver::default() };
        Self {
            id: document.id.to_string(),
            version: document.version.into(),
            created_at: rfc3339(document.created_at),
            updated_at: rfc3339(document.updated_at),
            spec: DocumentSpec {
                name: name.clone(),
                labels: labels.clone(),
                data,
                driver: None,
                templating: has_templates.then_some(templating),
            },
        }
    }
}

impl DocumentSpec {
    /// With something in it.
    pub fn with_content(self, content: &[u8]) -> Self {
        Self { data: BASE64_STANDARD.encode(content), ..self }
    }

    /// With templates in it that are filled in by a driver.
    pub fn with_templating(self, driver: Option<String>) -> Self {
        let templating = driver.map(|name| Driver { name, ..Driver::default() });
        Self { templating, ..self }
    }

    /// As the cluster knows it. `previous` is what it changes: what is not said stays.
    pub fn into_cluster(
        self,
        kind: DocumentKind,
        previous: Option<&ClusterDocumentSpec>,
    ) -> Result<ClusterDocumentSpec, InvalidField> {
        if let Some(driver) = self.driver.filter(|driver| !driver.name.is_empty()) {
            let reason =
                format!("`{}` is not supported: secrets are stored in the cluster", driver.name);
            return Err(InvalidField::new("Driver", reason));
        }
        let templating = self.templating.filter(|driver| !driver.name.is_empty());
        if let Some(driver) = templating.as_ref().filter(|driver| driver.name != TEMPLATES) {
            let reason = format!("`{}` is not supported: use `{TEMPLATES}`", driver.name);
            return Err(InvalidField::new("Templating", reason));
        }
        let content = match previous {
            Some(previous) if self.data.is_empty() => previous.content.clone(),
            _ => {
                let (length, bytes) = (self.data.len(), BASE64_STANDARD.decode(self.data));
                let place = |error: &DecodeError| match error {
                    DecodeError::InvalidByte(place, _) => *place,
                    _ => length,
                };
                let reason = |error| format!("illegal base64 data at input byte {}", place(&error));
                bytes.map_err(|error| InvalidField::new("Data", reason(error)))?.into()
            }
        };
        Ok(ClusterDocumentSpec {
            kind,
            name: self.name,
            labels: self.labels,
            content,
            has_templates: templating.is_some(),
        })
    }
}

impl std::fmt::Debug for DocumentSpec {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("DocumentSpec").field("name", &self.name).finish_non_exhaustive()
    }
}
