//! Nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use bramble_cluster::{Node as ClusterNode, NodeId, NodeSpec as ClusterNodeSpec, Role};
use serde::{Deserialize, Serialize};

use crate::{
    enum_names::{NodeState, docker_name, parse_enum},
    json::{InvalidField, Version, integer, is_default, nullable, rfc3339},
    open_enum::open_enum,
    swarm::TlsInfo,
};

/// A node as `docker node inspect` shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Node {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its version.
    pub version: Version,
    /// When it joined.
    pub created_at: String,
    /// When it was last changed.
    pub updated_at: String,
    /// Its specification.
    pub spec: NodeSpec,
    /// The properties that it reports.
    pub description: NodeDescription,
    /// Its status.
    pub status: NodeStatus,
    /// Its Raft status, if it is a manager.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manager_status: Option<ManagerStatus>,
    /// Whether it is a witness. Bramble's addition.
    #[serde(skip_serializing_if = "is_default")]
    pub witness: bool,
}

/// The specification of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeSpec {
    /// An optional name. Nodes are normally identified by hostname.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Labels for placement.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// `worker` or `manager`: the pinned role, or else the current one.
    pub role: String,
    /// `active`, `pause` or `drain`.
    pub availability: String,
}

/// The properties that a node reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeDescription {
    /// Its hostname.
    pub hostname: String,
    /// Its platform.
    pub platform: Platform,
    /// Its CPUs and memory.
    pub resources: NodeResources,
    /// Its engine.
    pub engine: Engine,
    /// The issuer of its certificate.
    #[serde(rename = "TLSInfo", skip_serializing_if = "is_default")]
    pub tls_info: TlsInfo,
}

/// An operating system and an architecture.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Platform {
    /// The kernel's name for a node (`aarch64`, `x86_64`), and Go's for an image (`arm64`,
    /// `amd64`).
    pub architecture: String,
    /// `linux`.
    #[serde(rename = "OS")]
    pub os: String,
}

/// The CPUs and memory of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeResources {
    /// CPU time, in billionths of a core.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    /// Memory.
    pub memory_bytes: i64,
}

/// The container engine of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Engine {
    /// The version of Bramble that it runs.
    pub engine_version: String,
    /// Labels from its configuration file.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Its drivers, each with `Type` and `Name`.
    #[serde(deserialize_with = "nullable")]
    pub plugins: Vec<BTreeMap<String, String>>,
}

/// The supported network drivers.
pub const NETWORK_DRIVERS: [&str; 6] = ["bridge", "host", "ipvlan", "macvlan", "null", "overlay"];

fn plugins() -> Vec<BTreeMap<String, String>> {
    let all = NETWORK_DRIVERS.iter().map(|name| ("Network", *name)).chain([("Volume", "local")]);
    all.map(|(kind, name)| [("Type".into(), kind.into()), ("Name".into(), name.into())].into())
        .collect()
}

/// The status of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeStatus {
    /// Its state.
    pub state: NodeState,
    /// The reason for that state.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Its address.
    pub addr: String,
}

/// The Raft status of a manager.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ManagerStatus {
    /// Whether it is the leader.
    #[serde(skip_serializing_if = "is_default")]
    pub leader: bool,
    /// Whether the leader can reach it.
    pub reachability: Reachability,
    /// Its cluster address.
    pub addr: String,
}

open_enum! {
    /// Whether a manager can be reached.
    pub enum Reachability {
        Reachable = "reachable",
        Unreachable = "unreachable",
    }
}

open_enum! {
    /// A node's role in Bramble's own views.
    pub enum NodeRole {
        Leader = "leader",
        Manager = "manager",
        Worker = "worker",
        Witness = "witness",
    }
}

/// The preview of a node's reset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResetPlan {
    /// The losses that the reset would cause. Unless this is empty, the reset must be forced.
    pub obstacles: Vec<String>,
}

impl Node {
    /// Converts from the cluster's type. The leader and the reachable managers are not part of the
    /// cluster state.
    pub fn from_cluster(
        node: &ClusterNode,
        leader: Option<NodeId>,
        reachable: &BTreeSet<NodeId>,
    ) -> Self {
        let ClusterNode { description, spec, status, .. } = node;
        let is_leader = leader == Some(node.id) && !node.has_left;
        let is_voter = node.role == Role::Manager;
        // A pinned manager is shown as a manager even if it is not a voter.
        let is_reachable = if is_voter {
            reachable.contains(&node.id)
        } else {
            node.status.state == bramble_cluster::NodeState::Ready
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
                role: docker_name(effective_role(node)).to_owned(),
                availability: docker_name(spec.availability).to_owned(),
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
                state: status.state.into(),
                message: status.message.clone(),
                addr: address.map(|address| address.ip().to_string()).unwrap_or_default(),
            },
            witness: description.is_witness,
            manager_status: (is_leader || is_manager(node)).then(|| ManagerStatus {
                leader: is_leader,
                reachability: if is_reachable {
                    Reachability::Reachable
                } else {
                    Reachability::Unreachable
                },
                addr: address.map(SocketAddr::to_string).unwrap_or_default(),
            }),
        }
    }
}

impl NodeRole {
    /// The role of a node. Without a `leader`, the leader counts as a manager.
    pub fn of(node: &ClusterNode, leader: Option<NodeId>) -> Self {
        match node.role {
            _ if leader == Some(node.id) => Self::Leader,
            _ if node.description.is_witness => Self::Witness,
            Role::Manager => Self::Manager,
            Role::Worker => Self::Worker,
        }
    }
}

impl Platform {
    /// Converts from the cluster's type.
    pub fn from_cluster(platform: &bramble_cluster::Platform) -> Self {
        Self { architecture: platform.architecture.clone(), os: platform.os.clone() }
    }

    /// Converts to the cluster's type.
    pub fn into_cluster(self) -> bramble_cluster::Platform {
        bramble_cluster::Platform { os: self.os, architecture: self.architecture }
    }
}

impl NodeSpec {
    /// Converts to the new specification of `node`.
    ///
    /// Docker's clients send a role with every update. Only a role that differs from the shown one
    /// is pinned.
    pub fn into_cluster(self, node: &ClusterNode) -> Result<ClusterNodeSpec, InvalidField> {
        let current = effective_role(node);
        let role = if self.role.is_empty() { current } else { parse_enum("Role", &self.role)? };
        Ok(ClusterNodeSpec {
            labels: self.labels,
            availability: parse_enum("Availability", &self.availability)?,
            role: if role == current { node.spec.role } else { Some(role) },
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

/// Whether clients see a node as a manager.
pub fn is_manager(node: &ClusterNode) -> bool {
    effective_role(node) == Role::Manager && !node.has_left
}

/// The role that clients see: the pinned one, else the one the planner chose.
pub fn effective_role(node: &ClusterNode) -> Role {
    node.spec.role.unwrap_or(node.role)
}
