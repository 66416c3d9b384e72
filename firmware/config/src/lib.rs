//! `bramble.toml`: a node's boot-time configuration.
//!
//! This crate owns the file's schema, for nodes and for the tools that write it, and the template
//! that a new SD card contains.
//!
//! There are two readers. On a Linux host, `bramble daemon` is strict: an unknown setting is an
//! error before anything starts. The appliance is lenient: it always boots, using the valid
//! settings and reporting the others as health warnings.

#![forbid(unsafe_code)]

mod admin;
mod boot;
mod imager;
pub mod imager_password;
mod images;
mod lenient;
mod network;
#[cfg(test)]
mod tests;
mod text;
mod validation;

use std::{
    collections::BTreeMap,
    fmt,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use serde::Deserialize;

pub use admin::{AdminConfig, AdminPassword, with_admin_password};
pub use images::ImagesConfig;
pub use lenient::heading;
pub use network::{CidrAddress, Method, NetworkConfig, ParseCidrError, TimeConfig, WifiConfig};
use text::Text;
pub use text::{SyntaxError, parse_file};
use validation::{api_address, hostname, locate, mqtt_url};

/// The initial file, with every setting commented out.
pub const TEMPLATE: &str = include_str!("bramble.toml");
/// Docker's own port for its API over TLS.
pub const API_PORT: u16 = 2376;
/// The built-in broker's URL on every node.
pub const BUILTIN_BROKER_URL: &str = "mqtt://127.0.0.1:1883";
/// The warning for an SD card without a cluster key or join token.
pub const NO_CLUSTER: &str = "[cluster] key: no key or token is set, so the node waits for approval on the dashboard; set \
     a key with `bramble card DEVICE --key`";

/// A node's settings. All have defaults, so an empty file is valid.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Identity and hardware.
    pub board: BoardConfig,
    /// Cluster membership.
    pub cluster: ClusterConfig,
    /// IP configuration.
    pub network: NetworkConfig,
    /// The Wi-Fi network, if any.
    pub wifi: Option<WifiConfig>,
    /// The remote API.
    pub api: ApiConfig,
    /// Registry access.
    pub images: ImagesConfig,
    /// MQTT telemetry; the cluster's settings apply if it is absent.
    pub mqtt: Option<MqttConfig>,
    /// Time servers.
    pub time: TimeConfig,
    /// The admin password.
    pub owner: AdminConfig,
}

/// `[board]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BoardConfig {
    /// The hostname; defaults to the system's.
    #[serde(deserialize_with = "hostname")]
    pub hostname: Option<String>,
    /// Labels for placement (`engine.labels.*` in a constraint).
    pub labels: BTreeMap<String, String>,
    /// The interfaces for node discovery; defaults to all physical ones.
    pub interfaces: Vec<String>,
    /// The listen address for connections from other nodes.
    pub listen: Option<SocketAddr>,
    /// Device tree overlays of an appliance, each `NAME` or `NAME,PARAMETERS`.
    #[serde(deserialize_with = "boot::overlays")]
    pub overlays: Vec<String>,
    /// Additions to the kernel command line of an appliance.
    #[serde(deserialize_with = "boot::kernel_arguments")]
    pub kernel_arguments: Vec<String>,
    /// `KEY=VALUE` options for the boot firmware of an appliance.
    #[serde(deserialize_with = "boot::config_txt")]
    pub config_txt: Vec<String>,
    /// Whether a Raspberry Pi appliance loads its display driver.
    pub graphics: Option<bool>,
}

/// `[cluster]`
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterConfig {
    /// 32 random bytes as 64 hexadecimal digits. Nodes with the same key form a cluster.
    pub key: Option<ClusterKey>,
    /// A token from `bramble cluster join-token`, to join over a routed network.
    pub token: Option<String>,
    /// The addresses of managers to join with the token.
    pub join: Vec<SocketAddr>,
    /// Whether a node without a key or token requests approval to join. An appliance does by
    /// default.
    pub ask: Option<bool>,
}

impl ClusterConfig {
    /// Whether a key or a token is set.
    pub fn has_key_or_token(&self) -> bool {
        self.key.is_some() || self.token.is_some()
    }
}

impl fmt::Debug for ClusterConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ClusterConfig").field("join", &self.join).finish_non_exhaustive()
    }
}

/// `[api]`
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ApiConfig {
    /// The listen address for clients with credentials; `None` disables the remote API.
    #[serde(deserialize_with = "api_address")]
    pub listen: Option<SocketAddr>,
}

impl Default for ApiConfig {
    fn default() -> Self {
        Self { listen: Some(SocketAddr::from((Ipv4Addr::UNSPECIFIED, API_PORT))) }
    }
}

/// `[mqtt]`
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MqttConfig {
    /// `mqtt://host[:port]` or `mqtts://host[:port]`.
    #[serde(deserialize_with = "mqtt_url")]
    pub url: String,
    /// The user name for the broker.
    pub username: Option<String>,
    /// The password for the broker.
    pub password: Option<String>,
    /// The PEM file of the broker's CA; defaults to the public CAs.
    pub ca: Option<PathBuf>,
    /// Whether to accept commands from any client that can publish to the broker.
    pub commands: bool,
    /// A managed broker, as an alternative to `url`.
    pub broker: Option<Broker>,
    /// The URL of the latest OS update.
    pub updates: Option<String>,
}

/// A managed MQTT broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Broker {
    /// Runs as a cluster service.
    Builtin,
}

impl MqttConfig {
    /// Points `url` at the built-in broker if that is enabled. Returns the reason if it is
    /// unusable.
    fn resolve_broker(&mut self) -> Option<&'static str> {
        self.broker?;
        let is_valid = |it: &Option<String>| {
            it.as_ref().is_some_and(|it| !it.is_empty() && !it.contains([':', '\n', '\r']))
        };
        if !self.url.is_empty() {
            self.broker = None;
            Some("[mqtt] broker: conflicts with `url`; remove one of the two")
        } else if is_valid(&self.username) && is_valid(&self.password) {
            BUILTIN_BROKER_URL.clone_into(&mut self.url);
            None
        } else {
            *self = Self::default();
            Some("[mqtt] broker: requires `username` and `password`, neither containing a colon")
        }
    }
}

impl fmt::Debug for MqttConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("MqttConfig").field("url", &self.url).finish_non_exhaustive()
    }
}

/// The key of a cluster. Never printed.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct ClusterKey([u8; 32]);

impl ClusterKey {
    /// The key's 32 bytes.
    pub fn bytes(self) -> [u8; 32] {
        self.0
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ClusterKey(..)")
    }
}

/// An invalid cluster key. The message omits the input, which may be a mistyped key.
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid cluster key: expected 64 hexadecimal digits, got {length} characters; generate one \
     with `bramble cluster key`"
)]
pub struct ParseKeyError {
    length: usize,
}

impl TryFrom<String> for ClusterKey {
    type Error = ParseKeyError;

    fn try_from(text: String) -> Result<Self, ParseKeyError> {
        let mut bytes = [0; 32];
        match hex::decode_to_slice(&text, &mut bytes) {
            Ok(()) => Ok(Self(bytes)),
            Err(_) => Err(ParseKeyError { length: text.chars().count() }),
        }
    }
}

/// The configuration file could not be used.
#[derive(Debug, thiserror::Error)]
pub enum ReadConfigError {
    /// The file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The file has an unknown or invalid setting.
    #[error("{path}: {message}")]
    Parse {
        /// The file's path.
        path: PathBuf,
        /// The location and cause. Omits the line's text, which may contain a secret.
        message: String,
    },
    /// Settings conflict, or a required one is missing.
    #[error("{path}: {message}")]
    Invalid {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        message: String,
    },
}

impl Config {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// If it is unreadable, or has an unknown key or an invalid value. The error names the key and
    /// the line, never the value.
    pub fn read(path: &Path) -> Result<Self, ReadConfigError> {
        let file = std::fs::read(path)
            .map_err(|source| ReadConfigError::Read { path: path.to_owned(), source })?;
        let invalid = |message| ReadConfigError::Parse { path: path.to_owned(), message };
        let (text, _) = parse_file(&file).map_err(|error| invalid(error.to_string()))?;
        let mut config: Self =
            toml::from_str(&text).map_err(|error| invalid(locate(&text, &error)))?;
        match config.resolve_conflicts().into_iter().next() {
            None => Ok(config),
            Some(message) => Err(ReadConfigError::Invalid { path: path.to_owned(), message }),
        }
    }

    /// Reads the valid settings in the contents of a file, and reports the others by line and key,
    /// never with a value that may be a secret.
    pub fn read_lenient(file: &(impl AsRef<[u8]> + ?Sized)) -> (Self, Vec<String>) {
        let (config, problems) = Self::read_with_lines(file);
        let problems = problems.into_iter().map(|(line, text)| match line {
            0 => text,
            line => format!("line {line}: {text}"),
        });
        (config, problems.collect())
    }

    /// [`Self::read_lenient`] with separate line numbers, which are 0 if unknown.
    pub fn read_with_lines(file: &(impl AsRef<[u8]> + ?Sized)) -> (Self, Vec<(usize, String)>) {
        let (settings, mut problems) = lenient::parse_settings(&Text::decode(file.as_ref()));
        let has_unread_lines = !problems.is_empty();
        let lenient::Validated { mut config, problems: invalid, may_affect_wifi } =
            lenient::validate_settings(settings);
        problems.extend(invalid);
        let downgrade =
            network::refuse_downgrade(&mut config.wifi, has_unread_lines || may_affect_wifi);
        problems
            .extend(downgrade.into_iter().chain(config.resolve_conflicts()).map(|text| (0, text)));
        (config, problems)
    }

    /// Drops and reports conflicting or incomplete settings, leaving a consistent configuration.
    fn resolve_conflicts(&mut self) -> Vec<String> {
        let mut problems = Vec::new();
        let cluster = &mut self.cluster;
        if cluster.token.is_some() && cluster.join.is_empty() {
            problems.push("[cluster] token: requires a manager's address in `join`".to_owned());
            cluster.token = None;
        }
        if cluster.token.is_none() && !cluster.join.is_empty() {
            problems.push("[cluster] join: requires `token`".to_owned());
            cluster.join.clear();
        }
        problems.extend(self.network.resolve_conflicts());
        if let Some(wifi) = self.wifi.take_if(|wifi| wifi.ssid.is_empty())
            && wifi != WifiConfig::default()
        {
            problems
                .push("[wifi] ssid: required when other [wifi] settings are present".to_owned());
        }
        problems.extend(self.mqtt.as_mut().and_then(MqttConfig::resolve_broker).map(str::to_owned));
        if let Some(mqtt) = self.mqtt.take_if(|mqtt| mqtt.url.is_empty())
            && mqtt != MqttConfig::default()
        {
            problems.push("[mqtt] url: required when other [mqtt] settings are present".to_owned());
        }
        problems
    }
}
