//! Types and constants shared by container links and the mesh.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use bramble_cluster::{
    AttachedContainer, Attachment, ContainerId, Gate, LanInterface, NetworkId, PortProtocol,
    ServiceId, Slot,
};
use serde::{Deserialize, Serialize};

/// The name prefix of the node's veth interfaces.
pub const PREFIX: &str = "brv-";
/// The address of the node's DNS server.
pub(crate) const RESOLVER: (Ipv4Addr, u16) = (Ipv4Addr::new(169, 254, 1, 1), 7453);
/// The DNS server address inside containers, as in Docker. Nothing binds it, so a container can run
/// its own server on all addresses. It is routed to the node and translated there.
pub const RESOLVER_INSIDE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// The source addresses of a gated container's connections to itself through its service. No
/// interface has them, which distinguishes these connections from the node's.
pub(crate) const HAIRPIN: (Ipv4Addr, Ipv6Addr) =
    (Ipv4Addr::new(169, 254, 0, 2), Ipv6Addr::new(0xfd62, 0x7261, 0x6d62, 0x6c65, 0, 0, 1, 0));
/// Bytes that the tunnel adds to a packet.
pub(crate) const OVERHEAD: u32 = 50;
/// The MTU of a tunnel over Ethernet and Wi-Fi.
pub(crate) const MTU: u32 = 1500 - OVERHEAD;

/// The containers that have a link.
pub type LinkMap = BTreeMap<ContainerId, LinkedContainer>;
/// A shared snapshot of the linked containers.
pub type LinkedContainers = Arc<LinkMap>;

/// A container that has a link.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedContainer {
    /// The container's network attachments, with the ingress network last.
    #[serde(rename = "places")]
    pub attachments: Vec<Attachment>,
    /// The container's macvlan and ipvlan attachments.
    #[serde(rename = "home_places")]
    pub lan_interfaces: Vec<LanInterface>,
    /// The container's upstream DNS servers. If empty, the node's are used.
    pub resolvers: Vec<IpAddr>,
    /// The container's node-local networks, with its names on each.
    pub own_networks: BTreeMap<NetworkId, NodeNetwork>,
    /// The container's `--link` entries on those networks, as (alias, target name).
    pub links: Vec<(String, String)>,
    /// The container's published ports on this node.
    pub ports: Vec<NodePort>,
    /// The requested MAC address.
    #[serde(default, rename = "asked_hardware")]
    pub requested_mac: Option<[u8; 6]>,
    /// The container's cluster record, if it is a standalone container on overlay networks.
    #[serde(default, rename = "guest")]
    pub attached_container: Option<AttachedContainer>,
    /// Additional link-local addresses, which are not routed.
    #[serde(default)]
    pub link_local_ips: Vec<IpAddr>,
    /// The container's only clients, if it is closed to others.
    #[serde(skip)]
    pub gate: Option<Gate>,
    /// Set for a task that follows Compose.
    #[serde(skip)]
    pub identity: Option<Identity>,
}

/// The address and names by which a Compose task knows itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The IPv4 attachment that stands in for the one on the ingress network: published ports and
    /// routes arrive there, and it is the default source address.
    pub primary: Attachment,
    /// Its service and slot.
    pub replica: (ServiceId, Slot),
    /// The names that it resolves to itself.
    pub names: Vec<String>,
}

impl LinkedContainer {
    /// Its attachment to the ingress network and the address that stands in for it, if one does.
    pub(crate) fn redirection(&self) -> Option<(&Attachment, IpAddr)> {
        Some((self.attachments.last()?, self.identity.as_ref()?.primary.ip))
    }

    /// The requested MAC address, or one derived from the first IPv4 address as in Docker.
    pub fn hardware(&self) -> Option<[u8; 6]> {
        let first = self
            .attachments
            .iter()
            .find_map(|attachment| ipv4(attachment.ip))
            .map(|ip| ip.octets());
        self.requested_mac.or_else(|| first.map(|[a, b, c, d]| [0x02, 0x42, a, b, c, d]))
    }
}

/// A container's view of a node-local network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeNetwork {
    /// The network's name.
    pub name: String,
    /// The node's addresses there.
    pub gateways: Vec<IpAddr>,
    /// The container's DNS names on the network.
    pub names: Vec<String>,
    /// Whether names resolve only through `--link`.
    pub is_nameless: bool,
}

/// A standalone container's published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodePort {
    /// The protocol.
    pub protocol: PortProtocol,
    /// The host address. An unspecified address means all addresses of its family.
    pub ip: IpAddr,
    /// The port.
    pub port: u16,
    /// The container's address and port.
    pub target: (IpAddr, u16),
}

pub(crate) fn ipv4(ip: IpAddr) -> Option<Ipv4Addr> {
    match ip {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    }
}
