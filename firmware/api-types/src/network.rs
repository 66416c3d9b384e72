//! Networks as Docker writes them.
//!
//! Docker's clients read addresses strictly: `Subnet` and whatever an attachment has must end with the
//! length of their prefix, a gateway must not. One that is written otherwise fails a whole list.

use std::collections::BTreeMap;

use bramble_cluster::Network as ClusterNetwork;
use serde::{Deserialize, Serialize};

use crate::{
    json::{null_if_empty, nullable, rfc3339},
    words::word,
};

/// What Docker calls what makes a network over all boards.
pub const OVERLAY: &str = "overlay";

/// A network as `docker network inspect` shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Network {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: String,
    /// When it was created.
    pub created: String,
    /// `swarm`, or `local` if each board has its own.
    pub scope: String,
    /// What makes it.
    pub driver: String,
    /// Whether it has IPv4 addresses.
    #[serde(rename = "EnableIPv4")]
    pub enable_ipv4: bool,
    /// Whether it has IPv6 addresses.
    #[serde(rename = "EnableIPv6")]
    pub enable_ipv6: bool,
    /// Its addresses.
    #[serde(rename = "IPAM", deserialize_with = "nullable")]
    pub ipam: Ipam,
    /// Whether there is no way out of the cluster by it.
    pub internal: bool,
    /// Whether containers of no service may be attached.
    pub attachable: bool,
    /// Whether published ports lead through it.
    pub ingress: bool,
    /// The network that it takes its settings from; there is never one.
    pub config_from: ConfigFrom,
    /// Whether it is nothing but settings; it never is.
    pub config_only: bool,
    /// The containers on it, if it was asked for alone.
    #[serde(deserialize_with = "nullable")]
    pub containers: BTreeMap<String, Container>,
    /// The driver's options.
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// The services on it, if they were asked for.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "nullable")]
    pub services: BTreeMap<String, Service>,
}

/// Where a network gets its addresses from.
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
    /// The part of it that containers get addresses from.
    #[serde(
        rename = "IPRange",
        skip_serializing_if = "String::is_empty",
        deserialize_with = "nullable"
    )]
    pub ip_range: String,
    /// `10.0.1.1`
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "nullable")]
    pub gateway: String,
    /// Addresses that are left free, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "nullable")]
    pub auxiliary_addresses: BTreeMap<String, String>,
}

/// The network that another takes its settings from.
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
    /// Docker's id of its place there: its own.
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    /// Empty: networks have addresses of the third layer alone.
    pub mac_address: String,
    /// `10.0.1.7/24`
    #[serde(rename = "IPv4Address")]
    pub ipv4_address: String,
    /// The same of the other family.
    #[serde(rename = "IPv6Address")]
    pub ipv6_address: String,
}

/// A service on a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Service {
    /// Its virtual address there, `10.0.1.5`.
    #[serde(rename = "VIP")]
    pub vip: String,
    /// `Target: 80, Publish: 8080` each.
    pub ports: Vec<String>,
    /// A number of Docker's own balancer.
    #[serde(rename = "LocalLBIndex")]
    pub local_lb_index: u32,
    /// Its tasks there.
    pub tasks: Vec<Task>,
}

/// A task on a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Task {
    /// The name of its container.
    pub name: String,
    /// Docker's id of its place there: its own.
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    /// `10.0.1.7`
    #[serde(rename = "EndpointIP")]
    pub endpoint_ip: String,
    /// `Host IP`: where its board is.
    pub info: BTreeMap<String, String>,
}

/// What a network is created from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NewNetwork {
    /// Its name.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// Names are unique whether this asks for it or not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_duplicate: Option<bool>,
    /// What makes it.
    #[serde(deserialize_with = "nullable")]
    pub driver: String,
    /// `swarm`, `local`, or nothing.
    #[serde(deserialize_with = "nullable")]
    pub scope: String,
    /// Whether it has IPv4 addresses; it has unless this says no.
    #[serde(rename = "EnableIPv4", skip_serializing_if = "Option::is_none")]
    pub enable_ipv4: Option<bool>,
    /// Whether it has IPv6 addresses.
    #[serde(rename = "EnableIPv6", skip_serializing_if = "Option::is_none")]
    pub enable_ipv6: Option<bool>,
    /// Its addresses.
    #[serde(rename = "IPAM", deserialize_with = "nullable")]
    pub ipam: Ipam,
    /// Whether there is no way out of the cluster by it.
    #[serde(deserialize_with = "nullable")]
    pub internal: bool,
    /// Whether containers of no service may be attached.
    #[serde(deserialize_with = "nullable")]
    pub attachable: bool,
    /// Whether published ports lead through it.
    #[serde(deserialize_with = "nullable")]
    pub ingress: bool,
    /// Whether it is nothing but settings for others.
    #[serde(deserialize_with = "nullable")]
    pub config_only: bool,
    /// The network that it takes its settings from.
    #[serde(deserialize_with = "nullable")]
    pub config_from: ConfigFrom,
    /// The driver's options.
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
}

/// What creating a network answers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkCreated {
    /// The new network's id.
    pub id: String,
    /// What the person should know.
    pub warning: String,
}

/// What removing all unused networks answers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworksPruned {
    /// The names of those that are gone.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub networks_deleted: Vec<String>,
}

impl Network {
    /// As Docker writes it in a list: without who is on it.
    pub fn from_cluster(network: &ClusterNetwork) -> Self {
        let spec = &network.spec;
        Self {
            name: spec.name.clone(),
            id: network.id.to_string(),
            created: rfc3339(network.created_at),
            scope: "swarm".to_owned(),
            driver: word(spec.driver).to_owned(),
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
            let range = network.asked(*subnet).and_then(|asked| asked.range);
            let gateway = network.gateway(*subnet);
            Self {
                subnet: subnet.to_string(),
                ip_range: range.map(|range| range.to_string()).unwrap_or_default(),
                gateway: gateway.map(|gateway| gateway.to_string()).unwrap_or_default(),
                auxiliary_addresses: BTreeMap::new(),
            }
        });
        subnets.collect()
    }
}
