//! The settings for all nodes.

use bramble_cluster::Labels;
use serde::{Deserialize, Serialize};

/// The route of the settings.
pub const SETTINGS_ROUTE: &str = "/bramble/settings";

/// The settings that clients can read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, rename_all = "PascalCase")]
pub struct ListedSettings {
    /// The values that are set, except the password.
    pub values: Labels,
    /// Whether `mqtt.password` is set.
    pub has_mqtt_password: bool,
    /// The nodes that follow `[mqtt]` in their `bramble.toml` instead.
    pub mqtt_overrides: Vec<String>,
}
