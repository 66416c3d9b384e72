//! A node's desired kernel state, derived from the network map.

pub(super) mod ingress;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use bramble_cluster::{
    Address, Attachment, MappedEndpoint, MappedIngress, MappedNode, MappedTask, NetworkId,
    NetworkMap, NodeId, PortConfig, PortProtocol, PublishMode, ServiceId, Subnet, TunnelKey,
};

use super::{
    SECURE_PORT,
    balance::{round_robin, share, slot_count},
};
use crate::linked::{LinkMap, LinkedContainer, NodePort, RESOLVER, ipv4};

/// The desired kernel state. The default is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// This node; `None` while it has no number.
    pub(super) own: Option<MeshNode>,
    /// The other nodes, by their number.
    pub(super) nodes: BTreeMap<u16, MeshNode>,
    /// Maps each remote container address to its node's number.
    pub(super) routes: BTreeMap<IpAddr, u16>,
    /// The networks, without the ingress network.
    pub(super) networks: BTreeSet<Subnet>,
    /// The subnets of all networks.
    pub(super) subnets: BTreeSet<Subnet>,
    /// The frontends, with the backend for each slot.
    pub(super) frontends: BTreeMap<Frontend, Slots>,
    /// The addresses of this node's containers.
    pub(super) containers: BTreeSet<IpAddr>,
    /// The addresses of containers without egress.
    pub(super) without_egress: BTreeSet<IpAddr>,
    /// The addresses of containers that are closed to clients.
    pub(super) gated: BTreeSet<IpAddr>,
    /// The primary address of each local Compose task, by its address on the ingress network.
    pub(super) primaries: BTreeMap<IpAddr, IpAddr>,
    /// The other nodes' IPv6 LAN addresses.
    pub(super) lan_addresses: BTreeSet<Ipv6Addr>,
    /// The subnets of encrypted networks.
    pub(super) encrypted: BTreeSet<Subnet>,
    /// The encrypted tunnel, if a container of this node is on a network that needs it.
    pub(super) secure: Option<SecureConfig>,
    /// The subnets of node-local networks.
    pub(super) own_subnets: BTreeSet<Subnet>,
    /// The node's addresses on those networks.
    pub(super) gateways: BTreeSet<IpAddr>,
    /// The published ports of standalone containers.
    pub(super) ports: BTreeSet<NodePort>,
    /// See [`ingress::backends`].
    pub(super) proxy_backends: BTreeSet<IpAddr>,
}

/// The configuration of the encrypted tunnel.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SecureConfig {
    /// This node's public key in the map.
    pub(super) key: Option<TunnelKey>,
    /// The nodes that have tasks on the same networks.
    pub(super) peers: BTreeMap<TunnelKey, Peer>,
    /// The subnets of those networks.
    pub(super) subnets: BTreeSet<Subnet>,
}

/// A WireGuard peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) endpoint: SocketAddr,
    /// The addresses of its tasks.
    pub(super) ips: BTreeSet<IpAddr>,
}

/// A node's mesh addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MeshNode {
    pub(super) number: u16,
    /// The node's address on the ingress network.
    pub(super) ip: Ipv4Addr,
    /// The node's LAN address.
    pub(super) underlay: IpAddr,
}

/// A load balancer frontend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Frontend {
    /// A port at one address. It sorts first, so its rule precedes those for all addresses.
    Bound(PortProtocol, u16, IpAddr),
    /// An ingress or host-mode port on all IPv4 addresses.
    Port(PortProtocol, u16),
    /// An ingress or host-mode port on all IPv6 addresses.
    Port6(PortProtocol, u16),
    /// A service's virtual IP, for clients in the given subnet.
    Virtual(IpAddr, Subnet),
}

/// A frontend's load balancer buckets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Slots {
    /// The number of slots that the rule chooses from.
    pub(super) count: usize,
    /// The backend of each slot.
    pub(super) targets: Vec<Backend>,
    /// Whether to hash the client's address instead of using round-robin.
    pub(super) has_affinity: bool,
}

/// A load balancer backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Backend {
    pub(super) ip: IpAddr,
    /// 0 keeps the original destination port.
    pub(super) port: u16,
}

impl MeshNode {
    /// A node without a mesh number. Its containers still have local and outbound connectivity.
    const STANDALONE: Self =
        Self { number: 0, ip: RESOLVER.0, underlay: IpAddr::V4(Ipv4Addr::UNSPECIFIED) };

    /// The node's end of the tunnel for IPv6.
    pub(super) fn link_local(self) -> Ipv6Addr {
        Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0x62, self.number)
    }

    /// The IPv6 SNAT address for connections whose replies would otherwise not return. No interface
    /// has it, because replies are translated before routing.
    pub(super) fn ip6(self) -> Ipv6Addr {
        Ipv6Addr::new(0xfd62, 0x7261, 0x6d62, 0x6c65, 0, 0, 0, self.number)
    }
}

impl Frontend {
    pub(super) const fn is_ipv4(&self) -> bool {
        match self {
            Self::Port(..) => true,
            Self::Port6(..) => false,
            Self::Bound(_, _, ip) | Self::Virtual(ip, _) => ip.is_ipv4(),
        }
    }
}

impl Plan {
    /// Plans for a node with these containers. Keeps the slot assignments of the previous plan,
    /// `before`, as far as balance allows.
    pub(super) fn new(
        map: &NetworkMap,
        me: NodeId,
        containers: &LinkMap,
        unreachable: &BTreeSet<NodeId>,
        before: &Self,
    ) -> Self {
        let own = map.nodes.get(&me).and_then(mesh_node);
        let own = own.or_else(|| (!containers.is_empty()).then_some(MeshNode::STANDALONE));
        let Some(own) = own else { return Self::default() };
        let numbers: BTreeMap<NodeId, u16> = map
            .nodes
            .iter()
            .filter(|(id, _)| **id != me)
            .filter_map(|(id, it)| Some((*id, mesh_node(it)?.number)))
            .collect();
        let ips = |only_isolated: bool| {
            let is_isolated =
                |it: &&LinkedContainer| it.attachments.iter().all(|it| !it.has_egress);
            let containers = containers.values();
            let containers = containers.filter(|it| !only_isolated || is_isolated(it));
            containers.flat_map(|it| &it.attachments).map(|attachment| attachment.ip).collect()
        };
        let own_subnets = own_subnets(containers);
        let encrypted = map.networks.values().filter(|network| network.is_encrypted);
        let named = map.networks.values().filter(|network| !network.is_ingress);
        Self {
            own: Some(own),
            nodes: map
                .nodes
                .iter()
                .filter(|(id, _)| **id != me)
                .filter_map(|(_, it)| mesh_node(it))
                .map(|node| (node.number, node))
                .collect(),
            routes: map
                .container_addresses()
                .filter(|(_, address)| !is_encrypted(map, address.network))
                .filter_map(|(node, address)| Some((address.ip, *numbers.get(&node)?)))
                .collect(),
            networks: named
                .flat_map(|network| &network.subnets)
                .chain(&own_subnets)
                .copied()
                .collect(),
            subnets: all_subnets(map, me, &own_subnets),
            frontends: frontends(map, me, unreachable, usize::from(own.number), before),
            primaries: primaries(containers),
            gated: gated(containers),
            proxy_backends: ingress::backends(map, me),
            containers: ips(false),
            without_egress: ips(true),
            lan_addresses: lan_addresses(map, me),
            encrypted: encrypted.flat_map(|network| &network.subnets).copied().collect(),
            secure: secure(map, me, containers),
            own_subnets,
            gateways: containers
                .values()
                .flat_map(|it| it.own_networks.values())
                .flat_map(|network| network.gateways.iter().copied())
                .collect(),
            ports: containers.values().flat_map(|it| it.ports.iter().copied()).collect(),
        }
    }

    /// Leaves published TCP ports to the host.
    pub(super) fn without_ports(mut self, ports: &BTreeSet<u16>) -> Self {
        self.frontends.retain(|frontend, _| match frontend {
            Frontend::Port(PortProtocol::Tcp, port)
            | Frontend::Bound(PortProtocol::Tcp, port, _) => !ports.contains(port),
            _ => true,
        });
        self
    }

    /// Sends connections for local Compose tasks to their primary addresses. This follows the
    /// assignment of slots, in which all nodes must agree for session affinity.
    pub(super) fn redirected(&self) -> Self {
        let mut plan = self.clone();
        for target in plan.frontends.values_mut().flat_map(|slots| &mut slots.targets) {
            target.ip = *self.primaries.get(&target.ip).unwrap_or(&target.ip);
        }
        plan
    }

    /// The addresses that new connections may be sent to.
    pub(super) fn targets(&self) -> BTreeSet<IpAddr> {
        let slots = self.frontends.values().flat_map(|slots| &slots.targets);
        let own = self.ports.iter().map(|port| port.target.0);
        slots
            .map(|target| *self.primaries.get(&target.ip).unwrap_or(&target.ip))
            .chain(own)
            .collect()
    }

    /// The published UDP ports that have a backend.
    pub(super) fn udp_ports(&self) -> BTreeSet<u16> {
        let served = self.frontends.iter().filter(|(_, slots)| !slots.targets.is_empty());
        let published = served.filter_map(|(frontend, _)| match *frontend {
            Frontend::Bound(protocol, port, _)
            | Frontend::Port(protocol, port)
            | Frontend::Port6(protocol, port) => Some((protocol, port)),
            Frontend::Virtual(..) => None,
        });
        let all = published.chain(self.ports.iter().map(|port| (port.protocol, port.port)));
        all.filter(|(protocol, _)| *protocol == PortProtocol::Udp).map(|(_, port)| port).collect()
    }

    /// Whether a task has the address, though it may get no new connection.
    pub(super) fn is_known(&self, ip: IpAddr) -> bool {
        let mut peers = self.secure.iter().flat_map(|secure| secure.peers.values());
        self.routes.contains_key(&ip)
            || self.containers.contains(&ip)
            || self.nodes.values().chain(&self.own).any(|it| it.underlay == ip || it.ip == ip)
            || peers.any(|peer| peer.ips.contains(&ip))
    }

    /// Whether any network has IPv6 addresses.
    pub(super) fn has_ipv6(&self) -> bool {
        self.subnets.iter().any(|subnet| !subnet.is_ipv4())
    }

    /// The subnets that need an unreachable route, which their host routes override.
    pub(super) fn unrouted(&self) -> BTreeSet<Subnet> {
        let is_secure = |subnet: &&Subnet| {
            self.secure.as_ref().is_some_and(|secure| secure.subnets.contains(subnet))
        };
        self.subnets.iter().filter(|subnet| !is_secure(subnet)).copied().collect()
    }
}

fn primaries(containers: &LinkMap) -> BTreeMap<IpAddr, IpAddr> {
    let redirections = containers.values().filter_map(LinkedContainer::redirection);
    redirections.map(|(ingress, primary)| (ingress.ip, primary)).collect()
}

fn gated(containers: &LinkMap) -> BTreeSet<IpAddr> {
    let gated = containers.values().filter(|container| container.gate.is_some());
    gated.flat_map(|container| &container.attachments).map(|attachment| attachment.ip).collect()
}

/// The subnets of node-local networks that have a container.
fn own_subnets(containers: &LinkMap) -> BTreeSet<Subnet> {
    let attachments = containers.values().flat_map(|container| {
        let is_local =
            |attachment: &&Attachment| container.own_networks.contains_key(&attachment.network);
        container.attachments.iter().filter(is_local)
    });
    attachments.map(|attachment| attachment.subnet).collect()
}

fn all_subnets(map: &NetworkMap, me: NodeId, own_subnets: &BTreeSet<Subnet>) -> BTreeSet<Subnet> {
    let subnets = map.networks.values().flat_map(|network| &network.subnets);
    let mut subnets: BTreeSet<Subnet> = subnets.chain(own_subnets).copied().collect();
    // Connections to a routed service without tasks must not leave by the default route.
    let upstreams = MappedIngress::upstream_range();
    if ingress::local_proxy(map, me).is_some() && !subnets.iter().any(|it| it.overlaps(upstreams)) {
        subnets.insert(upstreams);
    }
    subnets
}

fn lan_addresses(map: &NetworkMap, me: NodeId) -> BTreeSet<Ipv6Addr> {
    let others = map.nodes.iter().filter(|(id, _)| **id != me);
    let ips = others.flat_map(|(_, node)| &node.addresses).map(std::net::SocketAddr::ip);
    let ipv6 = |ip| match ip {
        IpAddr::V6(ip) => Some(ip),
        IpAddr::V4(_) => None,
    };
    ips.filter_map(ipv6).collect()
}

fn mesh_node(node: &MappedNode) -> Option<MeshNode> {
    let ip = ipv4(node.ip?)?;
    let underlay = node.addresses.first()?.ip();
    Some(MeshNode { number: node.number, ip, underlay })
}

fn is_encrypted(map: &NetworkMap, id: NetworkId) -> bool {
    map.networks.get(&id).is_some_and(|network| network.is_encrypted)
}

/// The WireGuard configuration for the encrypted networks of this node's containers.
fn secure(map: &NetworkMap, me: NodeId, containers: &LinkMap) -> Option<SecureConfig> {
    let attachments = containers.values().flat_map(|container| &container.attachments);
    let ids = attachments.map(|attachment| attachment.network).filter(|id| is_encrypted(map, *id));
    let networks: BTreeSet<NetworkId> = ids.collect();
    if networks.is_empty() {
        return None;
    }
    let mut peers: BTreeMap<TunnelKey, Peer> = BTreeMap::new();
    let others = map.container_addresses().filter(|(node, _)| *node != me);
    for (node, address) in others.filter(|(_, address)| networks.contains(&address.network)) {
        let key_and_endpoint = map.nodes.get(&node).and_then(|node| {
            Some((node.tunnel_key?, SocketAddr::new(node.addresses.first()?.ip(), SECURE_PORT)))
        });
        if let Some((key, endpoint)) = key_and_endpoint {
            let peer = peers.entry(key).or_insert(Peer { endpoint, ips: BTreeSet::new() });
            peer.ips.insert(address.ip);
        }
    }
    let subnets = networks.iter().filter_map(|id| map.networks.get(id));
    Some(SecureConfig {
        key: map.nodes.get(&me)?.tunnel_key,
        peers,
        subnets: subnets.flat_map(|network| network.subnets.iter().copied()).collect(),
    })
}

fn frontends(
    map: &NetworkMap,
    me: NodeId,
    unreachable: &BTreeSet<NodeId>,
    offset: usize,
    before: &Plan,
) -> BTreeMap<Frontend, Slots> {
    let mut tasks: BTreeMap<ServiceId, Vec<&MappedTask>> = BTreeMap::new();
    for task in map.tasks.values().filter(|task| task.is_serving) {
        tasks.entry(task.service).or_default().push(task);
    }
    let mut frontends = BTreeMap::new();
    let (proxy, no_endpoint) = (ingress::local_proxy(map, me), MappedEndpoint::default());
    let routed = map.ingress.iter().flat_map(|it| it.upstreams.keys());
    for service in BTreeSet::from_iter(map.endpoints.keys().chain(routed)) {
        let endpoint = map.endpoints.get(service).unwrap_or(&no_endpoint);
        let tasks = tasks.get(service).map(Vec::as_slice).unwrap_or_default();
        // Local tasks always stay: this node may be healthy even if others cannot reach it.
        let is_reachable =
            |task: &&&MappedTask| task.node == me || !unreachable.contains(&task.node);
        let mut reachable: Vec<&MappedTask> = tasks.iter().filter(is_reachable).copied().collect();
        if reachable.is_empty() {
            // Trying unreachable backends is better than refusing the connection.
            tasks.clone_into(&mut reachable);
        }
        let mut all = service_frontends(map, me, endpoint, &reachable);
        all.extend(proxy.and_then(|proxy| ingress::upstream(map, proxy, *service, &reachable)));
        all.extend(ingress::fallbacks(map, me, *service, &reachable));
        for (frontend, mut targets) in all {
            targets.sort_unstable();
            let old = before.frontends.get(&frontend).map(|slots| slots.targets.as_slice());
            let spread = if endpoint.has_affinity { share } else { round_robin };
            let targets = spread(old.unwrap_or_default(), &targets, offset);
            let (count, has_affinity) = (slot_count(targets.len()), endpoint.has_affinity);
            frontends.insert(frontend, Slots { count, targets, has_affinity });
        }
    }
    frontends
}

/// A service's frontends, each with all its backends.
fn service_frontends(
    map: &NetworkMap,
    me: NodeId,
    endpoint: &MappedEndpoint,
    tasks: &[&MappedTask],
) -> Vec<(Frontend, Vec<Backend>)> {
    let is_ingress = |address: &&Address| {
        map.networks.get(&address.network).is_some_and(|network| network.is_ingress)
    };
    // The ingress network has no IPv6, so IPv6 clients use any unencrypted network that does.
    let is_open = |address: &&Address| address.ip.is_ipv6() && !is_encrypted(map, address.network);
    let published = endpoint.ports.iter().filter(|port| port.published != 0);
    let ports = published.flat_map(|port| {
        let is_local = port.mode == PublishMode::Host;
        let backends = || tasks.iter().filter(|task| !is_local || task.node == me);
        let target = |address: &Address| Backend { ip: address.ip, port: port.target };
        let ipv4 = backends().filter_map(|task| task.addresses.iter().find(is_ingress).map(target));
        let ipv6 = backends().filter_map(|task| task.addresses.iter().find(is_open).map(target));
        let (ipv4, ipv6): (Vec<Backend>, Vec<Backend>) = (ipv4.collect(), ipv6.collect());
        port_frontends(port).into_iter().filter_map(move |frontend| {
            let targets = if frontend.is_ipv4() { &ipv4 } else { &ipv6 };
            // A host-mode port is free on nodes without a task.
            let is_served = !targets.is_empty() || (frontend.is_ipv4() && !is_local);
            is_served.then(|| (frontend, targets.clone()))
        })
    });
    let virtual_ips = endpoint.addresses.iter().filter_map(|address| {
        let network = map.networks.get(&address.network)?;
        let subnet = network.subnets.iter().find(|subnet| subnet.contains(address.ip))?;
        let addresses = tasks.iter().flat_map(|task| &task.addresses);
        let in_subnet =
            addresses.filter(|it| it.network == address.network && subnet.contains(it.ip));
        let targets = in_subnet.map(|it| Backend { ip: it.ip, port: 0 }).collect();
        Some((Frontend::Virtual(address.ip, *subnet), targets))
    });
    ports.chain(virtual_ips).collect()
}

/// The frontends of a published port. An unspecified host address means all of its family.
fn port_frontends(port: &PortConfig) -> Vec<Frontend> {
    let (protocol, number) = (port.protocol, port.published);
    if port.host_ips.is_empty() {
        return vec![Frontend::Port(protocol, number), Frontend::Port6(protocol, number)];
    }
    let frontend = |ip: &IpAddr| match (ip.is_unspecified(), ip.is_ipv4()) {
        (true, true) => Frontend::Port(protocol, number),
        (true, false) => Frontend::Port6(protocol, number),
        (false, _) => Frontend::Bound(protocol, number, *ip),
    };
    port.host_ips.iter().map(frontend).collect()
}

#[cfg(test)]
mod tests;
