//! `bramble.toml`: what a person may say about a board before it boots.
//!
//! This crate owns the file's words: what a board understands, and what whoever writes the file for it
//! may write. The template is what a new card says.
//!
//! Read in two ways. `bramble daemon` on a machine that a person administers is strict: a setting
//! it does not know is an error, before anything starts. The appliance is lenient: whatever is
//! wrong in the file, the board boots with what is sound in it and tells the rest as problems.

#![forbid(unsafe_code)]

mod boot;
mod imager;
mod images;
mod lenient;
mod network;
mod owner;
mod soundness;
#[cfg(test)]
mod tests;
mod text;

use std::{
    collections::BTreeMap,
    fmt,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use serde::Deserialize;

pub use images::ImagesConfig;
pub use lenient::heading;
pub use network::{Method, NetworkConfig, ParsePrefixedError, Prefixed, TimeConfig, WifiConfig};
pub use owner::{OwnerConfig, OwnerPassword, with_owner_password};
use soundness::{api_address, hostname, locate, mqtt_url};
use text::Text;
pub use text::{SyntaxError, parse_file};

/// What the file says when nobody has said anything yet.
pub const TEMPLATE: &str = include_str!("bramble.toml");
/// Docker's own port for its API over TLS.
pub const API_PORT: u16 = 2376;
/// What to know of a card that does not say which cluster its board belongs to.
pub const NO_CLUSTER: &str = "[cluster] key: no key or token is set, so the node waits for approval on the dashboard; set \
     a key with `bramble card DEVICE --key`";

/// The settings of one board. Everything has a default; an empty file is a sound one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// The board itself.
    pub board: BoardConfig,
    /// Which cluster it belongs to.
    pub cluster: ClusterConfig,
    /// Its address.
    pub network: NetworkConfig,
    /// The wireless network it uses; absent means none.
    pub wifi: Option<WifiConfig>,
    /// The API, for computers that are no boards.
    pub api: ApiConfig,
    /// How registries are reached.
    pub images: ImagesConfig,
    /// Where it reports to; absent means nowhere.
    pub mqtt: Option<MqttConfig>,
    /// Whom it asks what time it is.
    pub time: TimeConfig,
    /// Who may use the cluster from any computer.
    pub owner: OwnerConfig,
}

/// `[board]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BoardConfig {
    /// Its host name; by default the one the system has.
    #[serde(deserialize_with = "hostname")]
    pub hostname: Option<String>,
    /// Labels for placement (`engine.labels.*` in a constraint).
    pub labels: BTreeMap<String, String>,
    /// The interfaces it looks for other boards on; by default every physical one.
    pub interfaces: Vec<String>,
    /// The address and port it listens at for other boards.
    pub listen: Option<SocketAddr>,
    /// Device tree overlays of an appliance, each `NAME` or `NAME,PARAMETERS`.
    #[serde(deserialize_with = "boot::overlays")]
    pub overlays: Vec<String>,
    /// Additions to the kernel command line of an appliance.
    #[serde(deserialize_with = "boot::kernel_arguments")]
    pub kernel_arguments: Vec<String>,
}

/// `[cluster]`
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterConfig {
    /// 32 random bytes as 64 hexadecimal digits; boards with equal keys are one cluster.
    pub key: Option<ClusterKey>,
    /// A token from `bramble cluster join-token`, to join over a routed network.
    pub token: Option<String>,
    /// Where to present the token: any manager's address.
    pub join: Vec<SocketAddr>,
    /// Whether, with neither key nor token, it asks a cluster's owner to let it in. By default a card does.
    pub ask: Option<bool>,
}

impl ClusterConfig {
    /// Whether it says which cluster the board belongs to.
    pub fn names_one(&self) -> bool {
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
    /// Where computers that are no boards reach the API, if they have an access; `None` is nowhere.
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
    /// Who logs in.
    pub username: Option<String>,
    /// With what password.
    pub password: Option<String>,
    /// The PEM file of the authority that signed the broker's certificate; by default those that
    /// browsers trust.
    pub ca: Option<PathBuf>,
    /// Whether whoever may write to the broker may command the cluster.
    pub commands: bool,
    /// Who runs the broker, if `url` names none.
    pub broker: Option<Broker>,
    /// The address of the newest update of the boards' system.
    pub updates: Option<String>,
}

/// Who runs the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Broker {
    /// The cluster, as a service.
    Builtin,
}

impl MqttConfig {
    /// Leads to the cluster's own broker, if it is to have one; says why it cannot.
    fn settle_broker(&mut self) -> Option<&'static str> {
        self.broker?;
        let is_word = |it: &Option<String>| {
            it.as_ref().is_some_and(|it| !it.is_empty() && !it.contains([':', '\n', '\r']))
        };
        if !self.url.is_empty() {
            self.broker = None;
            Some("[mqtt] broker: conflicts with `url`; remove one of the two")
        } else if is_word(&self.username) && is_word(&self.password) {
            "mqtt://127.0.0.1:1883".clone_into(&mut self.url);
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

/// The text is not a cluster key. The text itself is not in the message: it may be nearly a key.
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
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The file says something that Bramble does not know or cannot take.
    #[error("{path}: {message}")]
    Parse {
        /// Which.
        path: PathBuf,
        /// Where and what, without the line itself: it may hold a secret.
        message: String,
    },
    /// Two settings contradict each other, or one lacks another.
    #[error("{path}: {message}")]
    Invalid {
        /// Which.
        path: PathBuf,
        /// What.
        message: String,
    },
}

impl Config {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// If it cannot be read, has an unknown key, or a value that cannot be; the error names the
    /// key and the line, never the value.
    pub fn read(path: &Path) -> Result<Self, ReadConfigError> {
        let file = std::fs::read(path)
            .map_err(|source| ReadConfigError::Read { path: path.to_owned(), source })?;
        let invalid = |message| ReadConfigError::Parse { path: path.to_owned(), message };
        let (text, _) = parse_file(&file).map_err(|error| invalid(error.to_string()))?;
        let mut config: Self =
            toml::from_str(&text).map_err(|error| invalid(locate(&text, &error)))?;
        match config.settle().into_iter().next() {
            None => Ok(config),
            Some(message) => Err(ReadConfigError::Invalid { path: path.to_owned(), message }),
        }
    }

    /// Reads the valid settings in the contents of a file, and reports the others by line and key,
    /// never with a value that may be a secret.
    pub fn read_lenient(file: &(impl AsRef<[u8]> + ?Sized)) -> (Self, Vec<String>) {
        let (settings, mut problems) = lenient::gather(&Text::decode(file.as_ref()));
        let has_unread_lines = !problems.is_empty();
        let (mut config, unsound) = lenient::sift(settings);
        problems.extend(unsound);
        problems.extend(network::refuse_downgrade(&mut config.wifi, has_unread_lines, &problems));
        problems.extend(config.settle());
        (config, problems)
    }

    /// Drops what cannot be used because of what else is said or left out, and tells what that was.
    /// What is left contradicts nothing.
    fn settle(&mut self) -> Vec<String> {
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
        problems.extend(self.network.settle());
        if let Some(wifi) = self.wifi.take_if(|wifi| wifi.ssid.is_empty())
            && wifi != WifiConfig::default()
        {
            problems
                .push("[wifi] ssid: required when other [wifi] settings are present".to_owned());
        }
        problems.extend(self.mqtt.as_mut().and_then(MqttConfig::settle_broker).map(str::to_owned));
        if let Some(mqtt) = self.mqtt.take_if(|mqtt| mqtt.url.is_empty())
            && mqtt != MqttConfig::default()
        {
            problems.push("[mqtt] url: required when other [mqtt] settings are present".to_owned());
        }
        problems
    }
}
