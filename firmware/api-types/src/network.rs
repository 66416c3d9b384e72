//! Networks.
//!
//! Docker's clients parse addresses strictly: subnets and attachment addresses need a prefix
//! length, and a gateway must not have one. One invalid address fails a whole list.

use std::collections::BTreeMap;

use bramble_cluster::Network as ClusterNetwork;
use serde::{Deserialize, Serialize};

use crate::{
    enum_names::docker_name,
    json::{null_if_empty, nullable, rfc3339},
};

/// The driver of cluster-wide networks.
pub const OVERLAY: &str = "overlay";

/// A network as `docker network inspect` shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Network {
    /// Its name.
    pub name: String,
    /// Its ID.
    pub id: String,
    /// When it was created.
    pub created: String,
    /// `swarm`, or `local` for a network on one node.
    pub scope: String,
    /// Its driver.
    pub driver: String,
    /// Whether it has IPv4 addresses.
    #[serde(rename = "EnableIPv4")]
    pub enable_ipv4: bool,
    /// Whether it has IPv6 addresses.
    #[serde(rename = "EnableIPv6")]
    pub enable_ipv6: bool,
    /// Its IPAM configuration.
    #[serde(rename = "IPAM", deserialize_with = "nullable")]
    pub ipam: Ipam,
    /// Whether traffic to destinations outside the cluster is blocked.
    pub internal: bool,
    /// Whether standalone containers may attach.
    pub attachable: bool,
    /// Whether it is the ingress network for published ports.
    pub ingress: bool,
    /// The network that provides its configuration; always empty.
    pub config_from: ConfigFrom,
    /// Whether it only holds configuration; always false.
    pub config_only: bool,
    /// The attached containers. Lists omit them.
    #[serde(deserialize_with = "nullable")]
    pub containers: BTreeMap<String, Container>,
    /// The driver's options.
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// The attached services, in a verbose response.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "nullable")]
    pub services: BTreeMap<String, Service>,
}

/// A network's IP address management.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Ipam {
    /// Always `default`.
    #[serde(deserialize_with = "nullable")]
    pub driver: String,
    /// The driver's options.
    pub options: Option<BTreeMap<String, String>>,
    /// Its subnets.
    #[serde(deserialize_with = "nullable")]
    pub config: Vec<IpamConfig>,
}

/// A subnet of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IpamConfig {
    /// `10.0.1.0/24`
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "nullable")]
    pub subnet: String,
    /// The range from which containers get addresses.
    #[serde(
        rename = "IPRange",
        skip_serializing_if = "String::is_empty",
        deserialize_with = "nullable"
    )]
    pub ip_range: String,
    /// `10.0.1.1`
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "nullable")]
    pub gateway: String,
    /// Reserved addresses, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "nullable")]
    pub auxiliary_addresses: BTreeMap<String, String>,
}

/// The network that provides the configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConfigFrom {
    /// Its name.
    #[serde(deserialize_with = "nullable")]
    pub network: String,
}

/// A container on a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Container {
    /// Its name.
    pub name: String,
    /// The endpoint's ID, which equals its own.
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    /// Always empty: networks are routed at layer 3.
    pub mac_address: String,
    /// `10.0.1.7/24`
    #[serde(rename = "IPv4Address")]
    pub ipv4_address: String,
    /// Its IPv6 address in CIDR notation.
    #[serde(rename = "IPv6Address")]
    pub ipv6_address: String,
}

/// A service on a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Service {
    /// Its virtual IP on the network, such as `10.0.1.5`.
    #[serde(rename = "VIP")]
    pub vip: String,
    /// Its ports, such as `Target: 80, Publish: 8080`.
    pub ports: Vec<String>,
    /// An index of Docker's load balancer, which Bramble does not use.
    #[serde(rename = "LocalLBIndex")]
    pub local_lb_index: u32,
    /// Its tasks on the network.
    pub tasks: Vec<Task>,
}

/// A task on a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Task {
    /// The name of its container.
    pub name: String,
    /// The endpoint's ID, which equals its own.
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    /// `10.0.1.7`
    #[serde(rename = "EndpointIP")]
    pub endpoint_ip: String,
    /// `Host IP`: the address of its node.
    pub info: BTreeMap<String, String>,
}

/// The body of `POST /networks/create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NewNetwork {
    /// Its name.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// Ignored: names are always unique.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_duplicate: Option<bool>,
    /// Its driver.
    #[serde(deserialize_with = "nullable")]
    pub driver: String,
    /// `swarm`, `local`, or empty.
    #[serde(deserialize_with = "nullable")]
    pub scope: String,
    /// Whether it has IPv4 addresses; true by default.
    #[serde(rename = "EnableIPv4", skip_serializing_if = "Option::is_none")]
    pub enable_ipv4: Option<bool>,
    /// Whether it has IPv6 addresses.
    #[serde(rename = "EnableIPv6", skip_serializing_if = "Option::is_none")]
    pub enable_ipv6: Option<bool>,
    /// Its IPAM configuration.
    #[serde(rename = "IPAM", deserialize_with = "nullable")]
    pub ipam: Ipam,
    /// Whether traffic to destinations outside the cluster is blocked.
    #[serde(deserialize_with = "nullable")]
    pub internal: bool,
    /// Whether standalone containers may attach.
    #[serde(deserialize_with = "nullable")]
    pub attachable: bool,
    /// Whether it is the ingress network for published ports.
    #[serde(deserialize_with = "nullable")]
    pub ingress: bool,
    /// Whether it only holds configuration for other networks.
    #[serde(deserialize_with = "nullable")]
    pub config_only: bool,
    /// The network that provides the configuration.
    #[serde(deserialize_with = "nullable")]
    pub config_from: ConfigFrom,
    /// The driver's options.
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
}

/// The response of `POST /networks/create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkCreated {
    /// The new network's ID.
    pub id: String,
    /// A warning for the user.
    pub warning: String,
}

/// The response of `POST /networks/prune`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworksPruned {
    /// The names of the removed networks.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub networks_deleted: Vec<String>,
}

impl Network {
    /// Converts from the cluster's type, without containers and services.
    pub fn from_cluster(network: &ClusterNetwork) -> Self {
        let spec = &network.spec;
        Self {
            name: spec.name.clone(),
            id: network.id.to_string(),
            created: rfc3339(network.created_at),
            scope: "swarm".to_owned(),
            driver: docker_name(spec.driver).to_owned(),
            enable_ipv4: true,
            enable_ipv6: spec.has_ipv6,
            ipam: Ipam {
                driver: "default".to_owned(),
                options: None,
                config: IpamConfig::of(network),
            },
            internal: spec.is_internal,
            attachable: spec.is_attachable,
            ingress: spec.is_ingress,
            options: spec.options.clone(),
            labels: spec.labels.clone(),
            ..Self::default()
        }
    }
}

impl IpamConfig {
    /// The subnets that a network has.
    pub fn of(network: &ClusterNetwork) -> Vec<Self> {
        let subnets = network.subnets.iter().map(|subnet| {
            let range = network.subnet_spec(*subnet).and_then(|requested| requested.range);
            let gateway = network.gateway(*subnet);
            let reserved = network.subnet_spec(*subnet).into_iter().flat_map(|it| &it.reserved);
            Self {
                subnet: subnet.to_string(),
                ip_range: range.map(|range| range.to_string()).unwrap_or_default(),
                gateway: gateway.map(|gateway| gateway.to_string()).unwrap_or_default(),
                auxiliary_addresses: reserved
                    .map(|(name, ip)| (name.clone(), ip.to_string()))
                    .collect(),
            }
        });
        subnets.collect()
    }
}
