//! The cluster's registry logins.

use serde::{Deserialize, Serialize};

/// The route of the logins.
pub const LOGINS_ROUTE: &str = "/bramble/registries";

/// A stored login, without its password.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct ListedLogin {
    /// The registry, as in image names.
    pub registry: String,
    /// The account; may be empty for an identity token.
    pub username: String,
    /// When it was stored, in RFC 3339.
    pub updated_at: String,
    /// The services that use it.
    pub services: Vec<String>,
}
