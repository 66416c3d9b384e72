//! A standalone container's settings on one network.

use std::collections::BTreeMap;

use bramble_workload::{Passthrough, json::lenient};
use serde::{Deserialize, Serialize};

/// Docker's `EndpointSettings`, as requested.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Endpoint {
    /// Additional DNS names.
    pub aliases: Vec<String>,
    /// The requested addresses.
    #[serde(rename = "IPAMConfig")]
    pub ipam_config: IpamConfig,
    /// Links, as `container:alias`.
    pub links: Vec<String>,
    /// The requested MAC address.
    pub mac_address: String,
    /// The endpoint with the highest priority provides the default route.
    #[serde(deserialize_with = "lenient")]
    pub gw_priority: i64,
    /// Driver options, which have no effect.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "Option::is_none")]
    pub driver_opts: Option<BTreeMap<String, String>>,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Passthrough,
}

/// The addresses that a container requests on a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IpamConfig {
    /// The IPv4 address; empty selects any.
    #[serde(rename = "IPv4Address", skip_serializing_if = "String::is_empty")]
    pub ipv4_address: String,
    /// The IPv6 address; empty selects any.
    #[serde(rename = "IPv6Address", skip_serializing_if = "String::is_empty")]
    pub ipv6_address: String,
    /// Additional link-local addresses.
    #[serde(rename = "LinkLocalIPs", deserialize_with = "lenient")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub link_local_ips: Vec<String>,
}
