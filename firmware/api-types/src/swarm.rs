//! The swarm object: the cluster in Docker's format.

mod settings;

use std::{collections::BTreeMap, net::IpAddr};

use bramble_cluster::{Cluster, ClusterSpec, limits};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::json::{InvalidField, Version, nullable, rfc3339};

/// The swarm name that Docker's clients expect.
const NAME: &str = "default";

/// The default address pool for new networks.
const DEFAULT_POOL: &str = "10.0.0.0/8";
/// The default prefix length of their subnets.
const DEFAULT_SUBNET_SIZE: u32 = 24;
/// The port for container traffic between nodes.
const DATA_PATH_PORT: u32 = 7420;

/// The cluster as `docker swarm inspect` would show it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Swarm {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its version.
    pub version: Version,
    /// When it was bootstrapped.
    pub created_at: String,
    /// When it was last changed.
    pub updated_at: String,
    /// Its specification.
    pub spec: SwarmSpec,
    /// The issuer of its node certificates.
    #[serde(rename = "TLSInfo")]
    pub tls_info: TlsInfo,
    /// Whether its CA is being rotated.
    pub root_rotation_in_progress: bool,
    /// The address pools for networks without an explicit subnet.
    pub default_addr_pool: Vec<String>,
    /// The prefix length of subnets from those pools.
    pub subnet_size: u32,
    /// The port for overlay traffic.
    pub data_path_port: u32,
    /// The join tokens; absent in `/info`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub join_tokens: Option<JoinTokens>,
}

/// The issuer of a swarm's node certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TlsInfo {
    /// The CA certificate in PEM, which `docker swarm ca` prints.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub trust_root: String,
    /// Its subject, as DER in base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_issuer_subject: String,
    /// Its public key, as DER in base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_issuer_public_key: String,
}

/// The tokens for joining the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JoinTokens {
    /// The token for workers.
    pub worker: String,
    /// The token for managers.
    pub manager: String,
}

/// The specification of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SwarmSpec {
    /// Always `default`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Labels; the cluster has none.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// The task history settings.
    #[serde(deserialize_with = "nullable")]
    pub orchestration: Orchestration,
    /// The address pools for new networks. Docker sets them only at `swarm init`; Bramble accepts
    /// updates. `None` keeps them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_addr_pool: Option<Vec<String>>,
    /// The prefix length of subnets from those pools.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subnet_size: Option<u8>,
    /// The floating IP, an extension of Swarm's API. `None` keeps it, and an empty string removes
    /// it.
    #[serde(skip_serializing_if = "Option::is_none", rename = "SharedAddress")]
    pub floating_ip: Option<String>,
    /// Whether updates are on hold. An extension of Swarm's API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold_updates: Option<bool>,
    /// `Raft`, `Dispatcher`, `CAConfig` and the like.
    #[serde(flatten)]
    pub settings: BTreeMap<String, Value>,
}

/// The task history settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Orchestration {
    /// The number of stopped tasks to keep per replica slot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_history_retention_limit: Option<i64>,
}

/// The body of `POST /bramble/keys`. It has no `Debug`, which keeps the key out of logs.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_debug_implementations, reason = "holds a secret")]
pub struct NewKey {
    /// The next cluster key, as 64 hexadecimal digits.
    pub key: String,
}

impl Swarm {
    /// Converts from the cluster's type, without the join tokens.
    pub fn from_cluster(cluster: &Cluster) -> Self {
        let mut spec = SwarmSpec::from_cluster(&cluster.spec);
        let encryption = json!({"AutoLockManagers": cluster.unlock_key.is_some()});
        spec.settings.insert("EncryptionConfig".to_owned(), encryption);
        Self {
            id: cluster.id.to_string(),
            version: cluster.version.into(),
            created_at: rfc3339(cluster.created_at),
            updated_at: rfc3339(cluster.updated_at),
            spec,
            tls_info: TlsInfo::default(),
            root_rotation_in_progress: cluster.is_authority_changing(),
            default_addr_pool: match cluster.spec.address_pools.as_slice() {
                [] => vec![DEFAULT_POOL.to_owned()],
                pools => pools.iter().map(ToString::to_string).collect(),
            },
            subnet_size: match cluster.spec.subnet_prefix {
                0 => DEFAULT_SUBNET_SIZE,
                prefix => u32::from(prefix),
            },
            data_path_port: DATA_PATH_PORT,
            join_tokens: None,
        }
    }
}

impl SwarmSpec {
    /// Converts from the cluster's type.
    pub fn from_cluster(spec: &ClusterSpec) -> Self {
        let limit = Some(i64::from(spec.task_history_limit));
        Self {
            name: NAME.to_owned(),
            labels: BTreeMap::new(),
            orchestration: Orchestration { task_history_retention_limit: limit },
            default_addr_pool: None,
            subnet_size: None,
            floating_ip: spec.floating_ip.map(|address| address.to_string()),
            hold_updates: spec.holds_updates.then_some(true),
            settings: settings::to_json(spec),
        }
    }

    /// The autolock setting, if the request has one.
    pub fn locks_managers(&self) -> Option<bool> {
        self.settings.get("EncryptionConfig")?.get("AutoLockManagers")?.as_bool()
    }

    /// The counter that `docker swarm ca --rotate` increments, if the request has one.
    pub fn rotation(&self) -> Option<u64> {
        self.settings.get("CAConfig")?.get("ForceRotate")?.as_u64()
    }

    /// Converts to the cluster's type, as an update of `previous`.
    pub fn into_cluster(self, previous: &ClusterSpec) -> Result<ClusterSpec, InvalidField> {
        if !matches!(self.name.as_str(), "" | NAME) {
            return Err(InvalidField::new("Name", "the swarm must be named `default`"));
        }
        let requested = self.orchestration.task_history_retention_limit;
        let requested = requested.unwrap_or_else(|| i64::from(limits::TASK_HISTORY_DEFAULT));
        let limit = u32::try_from(requested).ok().filter(|limit| *limit <= limits::TASK_HISTORY);
        let task_history_limit = limit.ok_or_else(|| {
            let reason = format!("{requested} is not between 0 and {}", limits::TASK_HISTORY);
            InvalidField::new("Orchestration.TaskHistoryRetentionLimit", reason)
        })?;
        let pools = self.default_addr_pool.map(|pools| {
            let pools = pools.iter().map(|pool| pool.parse());
            pools
                .collect::<Result<_, _>>()
                .map_err(|error| InvalidField::new("DefaultAddrPool", error))
        });
        let floating_ip = match self.floating_ip.as_deref() {
            None => previous.floating_ip,
            Some("") => None,
            Some(text) => {
                let address = text.parse::<IpAddr>();
                Some(address.map_err(|error| InvalidField::new("SharedAddress", error))?)
            }
        };
        let mut spec = ClusterSpec {
            task_history_limit,
            address_pools: pools.transpose()?.unwrap_or_else(|| previous.address_pools.clone()),
            subnet_prefix: self.subnet_size.unwrap_or(previous.subnet_prefix),
            floating_ip,
            holds_updates: self.hold_updates.unwrap_or(previous.holds_updates),
            ..previous.clone()
        };
        settings::apply(&self.settings, &mut spec)?;
        Ok(spec)
    }
}
