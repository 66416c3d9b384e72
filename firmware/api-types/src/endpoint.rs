//! Service endpoints and published ports.

use bramble_cluster::{ClusterState, EndpointSpec as ClusterEndpointSpec, PortConfig, Service};
use serde::{Deserialize, Serialize};

use crate::{
    attachment::VirtualAddress,
    enum_names::{docker_name, parse_enum},
    json::{InvalidField, is_default, nullable},
};

/// The specification of a service's endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EndpointSpec {
    /// `vip` or `dnsrr`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mode: String,
    /// The published ports.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "nullable")]
    pub ports: Vec<Port>,
}

/// The current endpoint of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Endpoint {
    /// Its specification.
    pub spec: EndpointSpec,
    /// The ports, with the numbers that the cluster allocated.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "nullable")]
    pub ports: Vec<Port>,
    /// Its virtual IPs, one on each of its networks.
    #[serde(
        rename = "VirtualIPs",
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "nullable"
    )]
    pub virtual_ips: Vec<VirtualAddress>,
}

/// A published port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Port {
    /// An optional name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// `tcp`, `udp` or `sctp`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub protocol: String,
    /// The port in the container.
    #[serde(skip_serializing_if = "is_default")]
    pub target_port: u64,
    /// The port on the nodes.
    #[serde(skip_serializing_if = "is_default")]
    pub published_port: u64,
    /// `ingress` or `host`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub publish_mode: String,
}

impl Endpoint {
    /// Converts from the cluster's type.
    pub fn from_cluster(state: &ClusterState, service: &Service) -> Self {
        let spec = &service.spec.endpoint;
        // Until the leader has allocated the ports, show the requested ones.
        let allocated = &service.endpoint.ports;
        let ports = if allocated.is_empty() { &spec.ports } else { allocated };
        let addresses = service.endpoint.addresses.iter();
        Self {
            spec: EndpointSpec::from_cluster(spec),
            ports: ports.iter().map(Port::from_cluster).collect(),
            virtual_ips: addresses
                .filter_map(|address| VirtualAddress::from_cluster(state, address))
                .collect(),
        }
    }
}

impl EndpointSpec {
    pub fn from_cluster(endpoint: &ClusterEndpointSpec) -> Self {
        Self {
            mode: docker_name(endpoint.mode).to_owned(),
            ports: endpoint.ports.iter().map(Port::from_cluster).collect(),
        }
    }

    pub fn into_cluster(self) -> Result<ClusterEndpointSpec, InvalidField> {
        let ports = self.ports.into_iter().enumerate();
        Ok(ClusterEndpointSpec {
            mode: parse_enum("EndpointSpec.Mode", &self.mode)?,
            ports: ports
                .map(|(index, port)| port.into_cluster(&format!("EndpointSpec.Ports[{index}]")))
                .collect::<Result<_, _>>()?,
        })
    }
}

impl Port {
    /// Converts from the cluster's type.
    pub fn from_cluster(port: &PortConfig) -> Self {
        Self {
            name: port.name.clone(),
            protocol: docker_name(port.protocol).to_owned(),
            target_port: u64::from(port.target),
            published_port: u64::from(port.published),
            publish_mode: docker_name(port.mode).to_owned(),
        }
    }

    fn into_cluster(self, field: &str) -> Result<PortConfig, InvalidField> {
        let number = |name: &str, value: u64, is_required: bool| {
            let port = u16::try_from(value).ok().filter(|port| !is_required || *port != 0);
            port.ok_or_else(|| {
                let reason = format!("{value} is out of range: expected a port from 1 to 65535");
                InvalidField::new(format!("{field}.{name}"), reason)
            })
        };
        Ok(PortConfig {
            target: number("TargetPort", self.target_port, true)?,
            published: number("PublishedPort", self.published_port, false)?,
            protocol: parse_enum(&format!("{field}.Protocol"), &self.protocol)?,
            mode: parse_enum(&format!("{field}.PublishMode"), &self.publish_mode)?,
            name: self.name,
            host_ips: Vec::new(),
        })
    }
}
