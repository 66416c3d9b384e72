//! `/bramble/renumbering`: replacing the addresses of a former LAN.

use serde::{Deserialize, Serialize};

/// The body of a request to plan or apply a renumbering.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RenumberingRequest {
    /// Replacements such as `10.0.0.5=192.168.1.9`, which override those that the cluster proposes.
    pub map: Vec<String>,
    /// The changes that the administrator has seen. Any others are refused.
    pub confirmed: Option<Vec<AddressChange>>,
}

/// What a renumbering changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Renumbering {
    /// The stored addresses and their replacements.
    pub changes: Vec<AddressChange>,
    /// What the administrator has to do in addition.
    pub warnings: Vec<String>,
}

/// One stored address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddressChange {
    /// The setting or object that holds it.
    pub holder: String,
    /// The address; empty if it is secret.
    pub old: String,
    /// Its replacement; empty if it is secret.
    pub new: String,
}
