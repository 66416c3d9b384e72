//! Nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use bramble_cluster::{Node as ClusterNode, NodeId, NodeSpec as ClusterNodeSpec, NodeState, Role};
use serde::{Deserialize, Serialize};

use crate::{
    json::{InvalidField, Version, integer, is_default, nullable, rfc3339},
    swarm::TlsInfo,
    words::{parse_word, word},
};

/// A node as `docker node inspect` shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Node {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
    /// The change it is at.
    pub version: Version,
    /// When it joined.
    pub created_at: String,
    /// When it was last changed.
    pub updated_at: String,
    /// What people want of it.
    pub spec: NodeSpec,
    /// What it says of itself.
    pub description: NodeDescription,
    /// Whether it is there.
    pub status: NodeStatus,
    /// What it is in the consensus, if it is a manager.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manager_status: Option<ManagerStatus>,
}

/// What people want of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeSpec {
    /// What people call it; nodes go by their host name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Labels for placement.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// `worker` or `manager`: what a person pinned, else what the node is.
    pub role: String,
    /// `active`, `pause` or `drain`.
    pub availability: String,
}

/// What a node says of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeDescription {
    /// Its host name.
    pub hostname: String,
    /// What it runs binaries for.
    pub platform: Platform,
    /// What it has.
    pub resources: NodeResources,
    /// What runs it.
    pub engine: Engine,
    /// Who signed its certificate.
    #[serde(rename = "TLSInfo", skip_serializing_if = "is_default")]
    pub tls_info: TlsInfo,
}

/// An operating system and an architecture.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Platform {
    /// A node's as its kernel names it (`aarch64`, `x86_64`), an image's as Go does (`arm64`, `amd64`).
    pub architecture: String,
    /// `linux`.
    #[serde(rename = "OS")]
    pub os: String,
}

/// What a node has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeResources {
    /// Processor time, in billionths of a core.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    /// Memory.
    pub memory_bytes: i64,
}

/// What runs a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Engine {
    /// The firmware's version.
    pub engine_version: String,
    /// Labels from its configuration file.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Its drivers: `Type` and `Name` of each.
    #[serde(deserialize_with = "nullable")]
    pub plugins: Vec<BTreeMap<String, String>>,
}

/// What networks can be made by.
pub const NETWORK_DRIVERS: [&str; 6] = ["bridge", "host", "ipvlan", "macvlan", "null", "overlay"];

fn plugins() -> Vec<BTreeMap<String, String>> {
    let all = NETWORK_DRIVERS.iter().map(|name| ("Network", *name)).chain([("Volume", "local")]);
    all.map(|(kind, name)| [("Type".into(), kind.into()), ("Name".into(), name.into())].into())
        .collect()
}

/// Whether a node is there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeStatus {
    /// `unknown`, `ready` or `down`.
    pub state: String,
    /// Why.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Its address.
    pub addr: String,
}

/// What a manager is in the consensus.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ManagerStatus {
    /// Whether it leads.
    #[serde(skip_serializing_if = "is_default")]
    pub leader: bool,
    /// `reachable` or `unreachable`.
    pub reachability: String,
    /// Where it listens.
    pub addr: String,
}

impl Node {
    /// As Docker writes it. Who leads and which managers answer is not a part of the state.
    pub fn from_cluster(
        node: &ClusterNode,
        leader: Option<NodeId>,
        reachable: &BTreeSet<NodeId>,
    ) -> Self {
        let ClusterNode { description, spec, status, .. } = node;
        let is_leader = leader == Some(node.id) && !node.has_left;
        let votes = node.role == Role::Manager;
        // One that a person made a manager is one, whether or not it needs to vote.
        let is_reachable = if votes {
            reachable.contains(&node.id)
        } else {
            node.status.state == NodeState::Ready
        };
        let address = description.addresses.first();
        Self {
            id: node.id.to_string(),
            version: node.version.into(),
            created_at: rfc3339(node.created_at),
            updated_at: rfc3339(node.updated_at),
            spec: NodeSpec {
                name: node.spec.name.clone(),
                labels: spec.labels.clone(),
                role: word(shown_role(node)).to_owned(),
                availability: word(spec.availability).to_owned(),
            },
            description: NodeDescription {
                hostname: description.hostname.clone(),
                platform: Platform {
                    architecture: machine(&description.platform.architecture).to_owned(),
                    os: description.platform.os.clone(),
                },
                resources: NodeResources {
                    nano_cpus: integer(description.resources.nano_cpus),
                    memory_bytes: integer(description.resources.memory_bytes),
                },
                engine: Engine {
                    engine_version: description.engine_version.clone(),
                    labels: description.engine_labels.clone(),
                    plugins: plugins(),
                },
                tls_info: TlsInfo::default(),
            },
            status: NodeStatus {
                state: word(status.state).to_owned(),
                message: status.message.clone(),
                addr: address.map(|address| address.ip().to_string()).unwrap_or_default(),
            },
            manager_status: (is_leader || is_manager(node)).then(|| ManagerStatus {
                leader: is_leader,
                reachability: if is_reachable { "reachable" } else { "unreachable" }.to_owned(),
                addr: address.map(SocketAddr::to_string).unwrap_or_default(),
            }),
        }
    }
}

impl Platform {
    /// As Docker writes it.
    pub fn from_cluster(platform: &bramble_cluster::Platform) -> Self {
        Self { architecture: platform.architecture.clone(), os: platform.os.clone() }
    }

    /// As the cluster knows it.
    pub fn into_cluster(self) -> bramble_cluster::Platform {
        bramble_cluster::Platform { os: self.os, architecture: self.architecture }
    }
}

impl NodeSpec {
    /// What is wanted of `node` now.
    ///
    /// Docker's clients send a role with every change. The one they were shown pins nothing; another
    /// one does.
    pub fn into_cluster(self, node: &ClusterNode) -> Result<ClusterNodeSpec, InvalidField> {
        let shown = shown_role(node);
        let role = if self.role.is_empty() { shown } else { parse_word("Role", &self.role)? };
        Ok(ClusterNodeSpec {
            labels: self.labels,
            availability: parse_word("Availability", &self.availability)?,
            role: if role == shown { node.spec.role } else { Some(role) },
            name: self.name,
        })
    }
}

fn machine(architecture: &str) -> &str {
    match architecture {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        "arm" => "armv7l",
        other => other,
    }
}

/// Whether a node manages, as clients see it.
pub fn is_manager(node: &ClusterNode) -> bool {
    shown_role(node) == Role::Manager && !node.has_left
}

/// The role that clients see: the pinned one, else the one the planner chose.
pub fn shown_role(node: &ClusterNode) -> Role {
    node.spec.role.unwrap_or(node.role)
}
