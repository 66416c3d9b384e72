//! Network attachments of services and tasks.

use std::collections::BTreeMap;

use bramble_cluster::{Address, ClusterState, Network, PublishMode, Task};
use serde::{Deserialize, Serialize};

use crate::{
    builtin,
    enum_names::docker_name,
    json::{Driver, Version, is_default, nullable, rfc3339},
    network::IpamConfig,
};

/// A network that a service's tasks are attached to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkAttachment {
    /// The network's name or ID.
    pub target: String,
    /// Additional DNS names of the tasks on that network.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "nullable")]
    pub aliases: Vec<String>,
    /// Options for the network's driver, which have no effect.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "nullable")]
    pub driver_opts: BTreeMap<String, String>,
}

/// A service's virtual IP, which routes to its running tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VirtualAddress {
    /// The network.
    #[serde(rename = "NetworkID")]
    pub network_id: String,
    /// `10.0.1.5/24`
    pub addr: String,
}

/// A task's attachment to a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskAttachment {
    /// The network.
    pub network: AttachedNetwork,
    /// Its addresses, such as `10.0.1.7/24`.
    pub addresses: Vec<String>,
}

/// A network in Swarm's format, which differs from that of `/networks`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AttachedNetwork {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its version.
    pub version: Version,
    /// When it was created.
    pub created_at: String,
    /// Equal to `created_at`: networks are immutable.
    pub updated_at: String,
    /// Its specification.
    pub spec: AttachedNetworkSpec,
    /// Its driver.
    pub driver_state: Driver,
    /// Its IPAM configuration.
    #[serde(rename = "IPAMOptions")]
    pub ipam_options: IpamOptions,
}

/// The specification of an [`AttachedNetwork`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AttachedNetworkSpec {
    /// Its name.
    pub name: String,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Its driver.
    pub driver_configuration: Driver,
    /// Whether it has IPv6 addresses.
    #[serde(rename = "IPv6Enabled", skip_serializing_if = "is_default")]
    pub ipv6_enabled: bool,
    /// Whether traffic to destinations outside the cluster is blocked.
    #[serde(skip_serializing_if = "is_default")]
    pub internal: bool,
    /// Whether standalone containers may attach.
    #[serde(skip_serializing_if = "is_default")]
    pub attachable: bool,
    /// Whether it is the ingress network for published ports.
    #[serde(skip_serializing_if = "is_default")]
    pub ingress: bool,
    /// Always `swarm`.
    pub scope: String,
}

/// A network's IP address management.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IpamOptions {
    /// Always `default`.
    pub driver: Driver,
    /// Its subnets.
    #[serde(deserialize_with = "nullable")]
    pub configs: Vec<IpamConfig>,
}

impl NetworkAttachment {
    /// Converts from the cluster's type. A built-in network is named by ID.
    pub fn from_cluster(attachment: &bramble_cluster::NetworkAttachment) -> Self {
        let builtin = builtin::find(&attachment.target);
        let target = builtin.map_or(&*attachment.target, |network| network.id);
        Self { target: target.to_owned(), aliases: attachment.aliases.clone(), ..Self::default() }
    }

    /// Converts to the cluster's type, in which a built-in network is referenced by name.
    pub fn into_cluster(self) -> bramble_cluster::NetworkAttachment {
        let builtin = builtin::find(&self.target).map(|network| network.name.to_owned());
        bramble_cluster::NetworkAttachment {
            target: builtin.unwrap_or(self.target),
            aliases: self.aliases,
        }
    }
}

impl VirtualAddress {
    /// Converts from the cluster's type; `None` if the network was removed.
    pub fn from_cluster(state: &ClusterState, address: &Address) -> Option<Self> {
        let network = state.networks().get(&address.network)?;
        let addr = with_prefix(network, address)?;
        Some(Self { network_id: address.network.to_string(), addr })
    }
}

impl TaskAttachment {
    /// The attachments of a task. Every task is on the ingress network, but Docker shows that only
    /// if the service publishes ports.
    pub fn of(state: &ClusterState, task: &Task) -> Vec<Self> {
        let is_published = state.service(task.service).is_some_and(|service| {
            service.spec.endpoint.ports.iter().any(|port| port.mode == PublishMode::Ingress)
        });
        let mut attachments: Vec<Self> = Vec::new();
        for address in &task.addresses {
            let Some(network) = state.networks().get(&address.network) else { continue };
            let Some(text) = with_prefix(network, address) else { continue };
            let network = AttachedNetwork::from_cluster(network);
            match attachments.iter_mut().find(|known| known.network.id == network.id) {
                Some(known) => known.addresses.push(text),
                None if !is_published && network.spec.ingress => {}
                None => attachments.push(Self { network, addresses: vec![text] }),
            }
        }
        attachments
    }
}

impl AttachedNetwork {
    fn from_cluster(network: &Network) -> Self {
        let driver = |name: &str| Driver { name: name.to_owned(), options: BTreeMap::new() };
        let spec = &network.spec;
        Self {
            id: network.id.to_string(),
            version: network.version.into(),
            created_at: rfc3339(network.created_at),
            updated_at: rfc3339(network.created_at),
            spec: AttachedNetworkSpec {
                name: spec.name.clone(),
                labels: spec.labels.clone(),
                driver_configuration: driver(docker_name(spec.driver)),
                ipv6_enabled: spec.has_ipv6,
                internal: spec.is_internal,
                attachable: spec.is_attachable,
                ingress: spec.is_ingress,
                scope: "swarm".to_owned(),
            },
            driver_state: Driver {
                options: spec.options.clone(),
                ..driver(docker_name(spec.driver))
            },
            ipam_options: IpamOptions {
                driver: driver("default"),
                configs: IpamConfig::of(network),
            },
        }
    }
}

/// An address in CIDR notation, such as `10.0.1.7/24`.
pub fn with_prefix(network: &Network, address: &Address) -> Option<String> {
    let subnet = network.subnet_of(address.ip)?;
    Some(format!("{}/{}", address.ip, subnet.prefix()))
}
