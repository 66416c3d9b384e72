//! Cluster-wide container networks.

use std::{cmp::Ordering, collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use crate::{Kind, Labels, Named, NetworkId, Subnet, Timestamp, Version, limits};

/// The name of the network that carries published ports and egress traffic. Every container is on
/// it, except with `host` or `none` networking.
pub const INGRESS: &str = "ingress";
/// The option of a network whose traffic between nodes is encrypted.
pub const ENCRYPTED_OPTION: &str = "encrypted";

/// A container network, isolated from other networks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// The network's ID.
    pub id: NetworkId,
    /// The entry that last changed it.
    pub version: Version,
    /// When it was created.
    pub created_at: Timestamp,
    /// The spec.
    pub spec: NetworkSpec,
    /// Its subnets, at most one per family. Empty until the leader allocates them.
    pub subnets: Vec<Subnet>,
}

/// The spec of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSpec {
    /// Its name, unique in the cluster.
    pub name: String,
    /// Its labels.
    pub labels: Labels,
    /// Whether it has no egress.
    pub is_internal: bool,
    /// Whether standalone containers may attach.
    pub is_attachable: bool,
    /// Whether it is the ingress network, which carries published ports.
    pub is_ingress: bool,
    /// Whether it has IPv6 addresses too.
    pub has_ipv6: bool,
    /// The driver's options.
    pub options: Labels,
    /// The requested subnets; allocated automatically if empty.
    pub subnets: Vec<SubnetSpec>,
    /// The network driver.
    pub driver: NetworkDriver,
}

/// The network driver.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkDriver {
    /// The overlay mesh between nodes.
    #[default]
    Mesh,
    /// Attaches each container to the LAN with its own MAC address.
    Macvlan,
    /// Attaches containers to the LAN with the node's MAC address, as Wi-Fi requires.
    Ipvlan,
}

/// The IPAM configuration of a subnet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubnetSpec {
    /// The subnet.
    pub subnet: Subnet,
    /// The range from which container addresses are allocated; `None` means the whole subnet.
    pub range: Option<Subnet>,
    /// The gateway address, which is never allocated.
    pub gateway: Option<IpAddr>,
    /// Addresses that are never allocated, by name: Docker's auxiliary addresses.
    #[serde(default)]
    pub reserved: BTreeMap<String, IpAddr>,
}

/// An address on a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Address {
    /// The network.
    pub network: NetworkId,
    /// The address.
    pub ip: IpAddr,
}

/// Orders by field. It is not derived because `IpAddr` compares byte by byte, and placing a task
/// takes dozens of comparisons.
impl Ord for Address {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.network.cmp(&other.network).then_with(|| match (self.ip, other.ip) {
            (IpAddr::V4(one), IpAddr::V4(other)) => one.to_bits().cmp(&other.to_bits()),
            (one, other) => one.cmp(&other),
        })
    }
}

impl PartialOrd for Address {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl NetworkDriver {
    /// Whether containers get LAN addresses, which the mesh and published ports do not use.
    pub fn is_lan(self) -> bool {
        self != Self::Mesh
    }
}

impl Network {
    /// The subnet that contains an address.
    pub fn subnet_of(&self, ip: IpAddr) -> Option<Subnet> {
        self.subnets.iter().copied().find(|subnet| subnet.contains(ip))
    }

    /// The requested configuration of a subnet.
    pub fn subnet_spec(&self, subnet: Subnet) -> Option<&SubnetSpec> {
        self.spec.subnets.iter().find(|requested| requested.subnet == subnet)
    }

    /// The gateway address, which is never allocated.
    pub fn gateway(&self, subnet: Subnet) -> Option<IpAddr> {
        self.subnet_spec(subnet)
            .and_then(|requested| requested.gateway)
            .or_else(|| subnet.address(1))
    }
}

impl NetworkSpec {
    /// Whether its traffic between nodes is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.options.contains_key(ENCRYPTED_OPTION)
    }
}

impl Named for Network {
    type Id = NetworkId;

    const KIND: Kind = Kind::Network;
    const LIMIT: usize = limits::NETWORKS;

    fn id(&self) -> NetworkId {
        self.id
    }

    fn version(&self) -> Version {
        self.version
    }

    fn name(&self) -> &str {
        &self.spec.name
    }
}
