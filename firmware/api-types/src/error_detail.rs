//! The source locations that an editor can highlight when a deployment is rejected.

use serde::{Deserialize, Serialize};

/// Words in a refusal of a service, and the key that they point to. The first match counts.
const LEGACY_KEYS: [(&str, &str); 14] = [
    ("no such image", "image"),
    ("failed to look up image", "image"),
    ("label", "deploy.labels"),
    ("bramble.", "deploy.labels"),
    ("volume", "volumes"),
    (" was not found", "volumes"),
    (" port ", "ports"),
    ("network", "networks"),
    ("secret", "secrets"),
    ("config ", "configs"),
    ("capabilit", "cap_add"),
    ("sysctl", "sysctls"),
    ("memory", "deploy.resources"),
    ("build", "build"),
];

/// Parts of the names of API and specification fields, and their Compose keys.
const FIELD_KEYS: [(&str, &str); 14] = [
    ("label", "deploy.labels"),
    ("bramble.", "deploy.labels"),
    ("image", "image"),
    ("mount", "volumes"),
    ("volume", "volumes"),
    ("port", "ports"),
    ("network", "networks"),
    ("secret", "secrets"),
    ("configs", "configs"),
    ("capabilit", "cap_add"),
    ("sysctl", "sysctls"),
    ("resources", "deploy.resources"),
    ("memory", "deploy.resources"),
    ("health", "healthcheck"),
];

/// The part of a file or object that an error concerns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "snake_case")]
pub enum ErrorDetail {
    /// The whole file or object.
    #[default]
    Whole,
    /// A line number, starting at 1.
    Line(usize),
    /// A Compose key below the object, such as `ports`.
    Key(String),
    /// The path of a file that does not exist.
    MissingFile(String),
}

impl ErrorDetail {
    /// A Compose key.
    pub fn key(key: &str) -> Self {
        Self::Key(key.to_owned())
    }

    /// The Compose key that sets a field of a service.
    pub fn of_field(field: &str) -> Self {
        Self::find(&FIELD_KEYS, field)
    }

    /// Decodes the refusal of a leader whose release sends only text.
    pub fn decode_legacy(reason: &str) -> Self {
        match reason.split_once(" was not found: provide it") {
            Some((path, _)) => Self::MissingFile(path.to_owned()),
            None => Self::find(&LEGACY_KEYS, &format!(" {reason}")),
        }
    }

    fn find(keys: &[(&str, &str)], text: &str) -> Self {
        let text = text.to_lowercase();
        keys.iter()
            .find(|(pattern, _)| text.contains(pattern))
            .map_or(Self::Whole, |(_, key)| Self::key(key))
    }
}
