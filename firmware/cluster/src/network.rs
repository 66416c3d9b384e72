//! Networks: what containers reach each other by, on whichever boards they are.

use std::{cmp::Ordering, collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use crate::{Kind, Labels, Named, NetworkId, Subnet, Timestamp, Version, limits};

/// The name of the network that every container has an address on, unless it asks for its board's
/// network or for none: published ports and the way out of the cluster lead through it.
pub const INGRESS: &str = "ingress";
/// The option of a network whose traffic between boards is encrypted.
pub const ENCRYPTED_OPTION: &str = "encrypted";

/// What containers on it reach each other by. Containers of different networks do not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// Which network this is.
    pub id: NetworkId,
    /// The entry that last changed it.
    pub version: Version,
    /// When it was created.
    pub created_at: Timestamp,
    /// What is wanted.
    pub spec: NetworkSpec,
    /// The addresses that it was given: one subnet, or one of each family. None until the leader has
    /// found some.
    pub subnets: Vec<Subnet>,
}

/// What a person wants of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSpec {
    /// Its name, unique in the cluster.
    pub name: String,
    /// Labels on it.
    pub labels: Labels,
    /// Whether its containers have no way out of the cluster by it.
    pub is_internal: bool,
    /// Whether containers of no service may be attached.
    pub is_attachable: bool,
    /// Whether it is the one that published ports lead through.
    pub is_ingress: bool,
    /// Whether it has IPv6 addresses too.
    pub has_ipv6: bool,
    /// The driver's options.
    pub options: Labels,
    /// The addresses that are asked for; without any, they are found.
    pub subnets: Vec<SubnetSpec>,
    /// What joins its containers.
    pub driver: NetworkDriver,
}

/// What joins the containers of a network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkDriver {
    /// The mesh of the boards.
    #[default]
    Mesh,
    /// The home's own network: each container is a device there, with a hardware address of its own.
    Macvlan,
    /// The same with the board's hardware address, as Wi-Fi wants it.
    Ipvlan,
}

/// Addresses that a person wants for a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubnetSpec {
    /// The subnet.
    pub subnet: Subnet,
    /// The part of it that containers get addresses from; `None` is all of it.
    pub range: Option<Subnet>,
    /// An address that is left free, as people write one down for the gateway.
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

/// The order of its fields. `IpAddr` compares byte by byte, and placing a task compares dozens.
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
    /// Whether containers get addresses of the network that the boards are on. The mesh and published
    /// ports know nothing of these.
    pub fn is_home(self) -> bool {
        self != Self::Mesh
    }
}

impl Network {
    /// The subnet that an address of the network is of.
    pub fn subnet_of(&self, ip: IpAddr) -> Option<Subnet> {
        self.subnets.iter().copied().find(|subnet| subnet.contains(ip))
    }

    /// What a person asked for with one of its subnets.
    pub fn asked(&self, subnet: Subnet) -> Option<&SubnetSpec> {
        self.spec.subnets.iter().find(|asked| asked.subnet == subnet)
    }

    /// The address that containers may take for a gateway: nobody has it.
    pub fn gateway(&self, subnet: Subnet) -> Option<IpAddr> {
        self.asked(subnet).and_then(|asked| asked.gateway).or_else(|| subnet.address(1))
    }
}

impl NetworkSpec {
    /// Whether what passes between boards on it is encrypted.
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
