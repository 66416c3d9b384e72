//! The swarm object: the cluster as Docker sees it.

mod settings;

use std::{collections::BTreeMap, net::IpAddr};

use bramble_cluster::{Cluster, ClusterSpec, limits};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::json::{InvalidField, Version, nullable, rfc3339};

/// The name that Docker's clients expect of the one swarm there is.
const NAME: &str = "default";

/// Where networks get their subnets from if the cluster's owner does not say.
const DEFAULT_POOL: &str = "10.0.0.0/8";
/// How many bits the addresses of such a subnet share.
const DEFAULT_SUBNET_SIZE: u32 = 24;
/// Where boards pass on what containers on different ones say to each other.
const DATA_PATH_PORT: u32 = 7420;

/// The cluster as `docker swarm inspect` would show it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Swarm {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
    /// The change it is at.
    pub version: Version,
    /// When it was founded.
    pub created_at: String,
    /// When it was last changed.
    pub updated_at: String,
    /// What people want of it.
    pub spec: SwarmSpec,
    /// Who signs its nodes' certificates.
    #[serde(rename = "TLSInfo")]
    pub tls_info: TlsInfo,
    /// Whether its certificate authority is being replaced.
    pub root_rotation_in_progress: bool,
    /// Where networks get their subnets from unless somebody names one.
    pub default_addr_pool: Vec<String>,
    /// How large those are.
    pub subnet_size: u32,
    /// Where their packets go.
    pub data_path_port: u32,
    /// What a machine shows to join; absent in `/info`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub join_tokens: Option<JoinTokens>,
}

/// Who signs the certificates of a swarm's nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TlsInfo {
    /// The authority's certificate, PEM; `docker swarm ca` prints it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub trust_root: String,
    /// Its name, DER in base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_issuer_subject: String,
    /// Its public key, in the same way.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_issuer_public_key: String,
}

/// What a machine shows to join.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JoinTokens {
    /// For boards that only run tasks.
    pub worker: String,
    /// For boards that may manage.
    pub manager: String,
}

/// What people want of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SwarmSpec {
    /// Always `default`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Labels; the cluster has none.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// How tasks are kept.
    #[serde(deserialize_with = "nullable")]
    pub orchestration: Orchestration,
    /// Where networks get their subnets from; Docker says it when a swarm is made, and this when it is
    /// changed. Nothing leaves it as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_addr_pool: Option<Vec<String>>,
    /// How many bits the addresses of such a subnet share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subnet_size: Option<u8>,
    /// The address that always one board has. Docker knows none, and leaves it as it is by not saying it;
    /// an empty text removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_address: Option<String>,
    /// Whether updates wait. Docker does not know of it either.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold_updates: Option<bool>,
    /// `Raft`, `Dispatcher`, `CAConfig` and the like.
    #[serde(flatten)]
    pub settings: BTreeMap<String, Value>,
}

/// How tasks are kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Orchestration {
    /// How many ended tasks of a slot.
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
    /// As Docker writes it, without the join tokens.
    pub fn from_cluster(cluster: &Cluster) -> Self {
        let mut spec = SwarmSpec::from_cluster(&cluster.spec);
        let locks = json!({"AutoLockManagers": cluster.unlock_key.is_some()});
        spec.settings.insert("EncryptionConfig".to_owned(), locks);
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
    /// As Docker writes it.
    pub fn from_cluster(spec: &ClusterSpec) -> Self {
        let limit = Some(i64::from(spec.task_history_limit));
        Self {
            name: NAME.to_owned(),
            labels: BTreeMap::new(),
            orchestration: Orchestration { task_history_retention_limit: limit },
            default_addr_pool: None,
            subnet_size: None,
            shared_address: spec.shared_address.map(|address| address.to_string()),
            hold_updates: spec.holds_updates.then_some(true),
            settings: settings::shown(spec),
        }
    }

    /// Whether managers should ask for a key when they start; `None` if that is not said.
    pub fn locks_managers(&self) -> Option<bool> {
        self.settings.get("EncryptionConfig")?.get("AutoLockManagers")?.as_bool()
    }

    /// A number that `docker swarm ca --rotate` raises, if it is said.
    pub fn rotation(&self) -> Option<u64> {
        self.settings.get("CAConfig")?.get("ForceRotate")?.as_u64()
    }

    /// As the cluster knows it; `previous` is what it changes.
    pub fn into_cluster(self, previous: &ClusterSpec) -> Result<ClusterSpec, InvalidField> {
        if !matches!(self.name.as_str(), "" | NAME) {
            return Err(InvalidField::new("Name", "the swarm must be named `default`"));
        }
        let asked = self.orchestration.task_history_retention_limit;
        let asked = asked.unwrap_or_else(|| i64::from(limits::TASK_HISTORY_DEFAULT));
        let limit = u32::try_from(asked).ok().filter(|limit| *limit <= limits::TASK_HISTORY);
        let task_history_limit = limit.ok_or_else(|| {
            let reason = format!("{asked} is not between 0 and {}", limits::TASK_HISTORY);
            InvalidField::new("Orchestration.TaskHistoryRetentionLimit", reason)
        })?;
        let pools = self.default_addr_pool.map(|pools| {
            let pools = pools.iter().map(|pool| pool.parse());
            pools
                .collect::<Result<_, _>>()
                .map_err(|error| InvalidField::new("DefaultAddrPool", error))
        });
        let shared_address = match self.shared_address.as_deref() {
            None => previous.shared_address,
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
            shared_address,
            holds_updates: self.hold_updates.unwrap_or(previous.holds_updates),
            ..previous.clone()
        };
        settings::take_over(&self.settings, &mut spec)?;
        Ok(spec)
    }
}
