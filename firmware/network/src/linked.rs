//! What a container's link and the mesh must agree on.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use bramble_cluster::{Attachment, ContainerId, Guest, HomePlace, NetworkId, PortProtocol};
use serde::{Deserialize, Serialize};

/// The names of the links' interfaces on the board begin with this.
pub const PREFIX: &str = "brv-";
/// Where the containers of a board find its resolver.
pub(crate) const RESOLVER: (Ipv4Addr, u16) = (Ipv4Addr::new(169, 254, 1, 1), 7453);
/// Where programs in a container look names up, as Docker has it. Nothing is bound there: a container may serve
/// names itself, on all of its addresses. It is routed to the board, whose firewall leads it to the resolver.
pub const RESOLVER_INSIDE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// Bytes that the tunnel adds to a packet.
pub(crate) const OVERHEAD: u32 = 50;
/// The MTU of a tunnel over Ethernet and Wi-Fi.
pub(crate) const MTU: u32 = 1500 - OVERHEAD;

/// The containers that have a link.
pub type LinkMap = BTreeMap<ContainerId, LinkedContainer>;
/// The same, shared.
pub type LinkedContainers = Arc<LinkMap>;

/// A container that has a link.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedContainer {
    /// Its places on its networks, the ingress network's last.
    pub places: Vec<Attachment>,
    /// Its places on networks of the home.
    pub home_places: Vec<HomePlace>,
    /// Who knows names outside of the cluster for it; nobody means the board's resolvers.
    pub resolvers: Vec<IpAddr>,
    /// Of its networks, those that are this board's alone, and what it is there.
    pub own_networks: BTreeMap<NetworkId, BoardNetwork>,
    /// What it calls others on those networks: a name of its own, and theirs.
    pub links: Vec<(String, String)>,
    /// The ports of this board that lead to it.
    pub ports: Vec<BoardPort>,
    /// The hardware address that was asked for.
    #[serde(default)]
    pub asked_hardware: Option<[u8; 6]>,
    /// What the cluster knows of it, if it is a board's own and on networks of the cluster.
    #[serde(default)]
    pub guest: Option<Guest>,
    /// Additional link-local addresses, which are not routed.
    #[serde(default)]
    pub link_local_ips: Vec<IpAddr>,
}

impl LinkedContainer {
    /// Its hardware address: what was asked for, or one that follows from its first address, as Docker
    /// has it.
    pub fn hardware(&self) -> Option<[u8; 6]> {
        let first = self.places.iter().find_map(|place| ipv4(place.ip)).map(|ip| ip.octets());
        self.asked_hardware.or_else(|| first.map(|[a, b, c, d]| [0x02, 0x42, a, b, c, d]))
    }
}

/// A network that is one board's alone, as a container on it sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoardNetwork {
    /// Its name.
    pub name: String,
    /// The board's addresses there.
    pub gateways: Vec<IpAddr>,
    /// What the others there call the container.
    pub names: Vec<String>,
    /// Whether only those know names there that have a link to somebody.
    pub is_nameless: bool,
}

/// A port of this board that leads to a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BoardPort {
    /// The protocol.
    pub protocol: PortProtocol,
    /// At which of the board's addresses; an unspecified one is all of its family.
    pub ip: IpAddr,
    /// The port.
    pub port: u16,
    /// Where it leads: an address of the container, and its port.
    pub target: (IpAddr, u16),
}

pub(crate) fn ipv4(ip: IpAddr) -> Option<Ipv4Addr> {
    match ip {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    }
}
