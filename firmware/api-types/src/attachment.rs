//! Places of services and tasks on networks, as Docker writes them.

use std::collections::BTreeMap;

use bramble_cluster::{Address, ClusterState, Network, PublishMode, Task};
use serde::{Deserialize, Serialize};

use crate::{
    builtin,
    json::{Driver, Version, is_default, nullable, rfc3339},
    network::IpamConfig,
    words::word,
};

/// A network that a service's tasks are attached to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkAttachment {
    /// The network's name or id.
    pub target: String,
    /// Further names of the task there.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "nullable")]
    pub aliases: Vec<String>,
}

/// A service's address on a network; what it reaches is a running task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VirtualAddress {
    /// The network.
    #[serde(rename = "NetworkID")]
    pub network_id: String,
    /// `10.0.1.5/24`
    pub addr: String,
}

/// A task's place on a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskAttachment {
    /// The network.
    pub network: AttachedNetwork,
    /// `10.0.1.7/24` each.
    pub addresses: Vec<String>,
}

/// A network in the words of Docker's Swarm, which are not those of `/networks`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AttachedNetwork {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
    /// The change it is at.
    pub version: Version,
    /// When it was created.
    pub created_at: String,
    /// When it was last changed: never.
    pub updated_at: String,
    /// What is wanted of it.
    pub spec: AttachedNetworkSpec,
    /// What makes it.
    pub driver_state: Driver,
    /// Its addresses.
    #[serde(rename = "IPAMOptions")]
    pub ipam_options: IpamOptions,
}

/// What is wanted of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AttachedNetworkSpec {
    /// Its name.
    pub name: String,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// What makes it.
    pub driver_configuration: Driver,
    /// Whether it has IPv6 addresses.
    #[serde(rename = "IPv6Enabled", skip_serializing_if = "is_default")]
    pub ipv6_enabled: bool,
    /// Whether there is no way out of the cluster by it.
    #[serde(skip_serializing_if = "is_default")]
    pub internal: bool,
    /// Whether containers of no service may be attached.
    #[serde(skip_serializing_if = "is_default")]
    pub attachable: bool,
    /// Whether published ports lead through it.
    #[serde(skip_serializing_if = "is_default")]
    pub ingress: bool,
    /// Always `swarm`.
    pub scope: String,
}

/// Where a network gets its addresses from.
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
    /// As Docker writes it: with the id.
    pub fn from_cluster(attachment: &bramble_cluster::NetworkAttachment) -> Self {
        let builtin = builtin::find(&attachment.target);
        let target = builtin.map_or(&*attachment.target, |network| network.id);
        Self { target: target.to_owned(), aliases: attachment.aliases.clone() }
    }

    /// As the cluster knows it: what every board has goes by its name.
    pub fn into_cluster(self) -> bramble_cluster::NetworkAttachment {
        let builtin = builtin::find(&self.target).map(|network| network.name.to_owned());
        bramble_cluster::NetworkAttachment {
            target: builtin.unwrap_or(self.target),
            aliases: self.aliases,
        }
    }
}

impl VirtualAddress {
    /// As Docker writes it; `None` if the network is gone.
    pub fn from_cluster(state: &ClusterState, address: &Address) -> Option<Self> {
        let network = state.networks().get(&address.network)?;
        let addr = with_prefix(network, address)?;
        Some(Self { network_id: address.network.to_string(), addr })
    }
}

impl TaskAttachment {
    /// The places of a task. All tasks have one on the network that published ports lead through;
    /// Docker shows it only if the service publishes some.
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
                driver_configuration: driver(word(spec.driver)),
                ipv6_enabled: spec.has_ipv6,
                internal: spec.is_internal,
                attachable: spec.is_attachable,
                ingress: spec.is_ingress,
                scope: "swarm".to_owned(),
            },
            driver_state: Driver { options: spec.options.clone(), ..driver(word(spec.driver)) },
            ipam_options: IpamOptions {
                driver: driver("default"),
                configs: IpamConfig::of(network),
            },
        }
    }
}

/// An address with the length of its network's prefix, `10.0.1.7/24`.
pub fn with_prefix(network: &Network, address: &Address) -> Option<String> {
    let subnet = network.subnet_of(address.ip)?;
    Some(format!("{}/{}", address.ip, subnet.prefix()))
}
