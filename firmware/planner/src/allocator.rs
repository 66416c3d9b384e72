//! Allocates node numbers, subnets, virtual IPs, published ports, and the addresses of standalone
//! containers and tasks ([`addresses`]).
//!
//! Allocation happens here rather than in `apply`, so that firmware versions with different
//! algorithms still agree. The state machine rejects duplicates.

pub(crate) mod addresses;

use std::{collections::BTreeSet, net::Ipv6Addr, sync::LazyLock};

use bramble_cluster::{
    Address, ClusterId, ClusterState, Command, ContainerNetwork, Endpoint, EndpointMode, INGRESS,
    Network, NetworkId, NetworkSpec, NodeId, PortConfig, PortProtocol, Service, Subnet, format,
    limits,
};

use self::addresses::{Addresses, Seed};
use crate::{draft::Draft, plan::Subject, view::View};

/// The default pools, in order. Routers and VPNs favour the start of 10.0.0.0/8, so that comes late.
/// The last pool is for a LAN that occupies all of it.
const POOLS: [([u8; 4], u8); 4] =
    [([10, 228, 0, 0], 14), ([10, 128, 0, 0], 9), ([10, 0, 0, 0], 8), ([172, 26, 0, 0], 15)];
/// The default subnet prefix length.
const DEFAULT_PREFIX: u8 = 24;
/// The prefix length of the ingress network, on which every task has an address.
const INGRESS_PREFIX: u8 = 16;
/// The prefix length of IPv6 subnets.
const IPV6_PREFIX: u8 = 64;
/// The first dynamically allocated published port.
const FIRST_PORT: u16 = 30_000;

/// Makes the missing allocations for nodes, networks and services.
pub(crate) fn allocate(view: &mut View<'_>, draft: &mut Draft<'_>) {
    let state = view.state;
    if !supports_networks(state) {
        draft.unconverged.extend(view.groups.iter().map(|group| group.id));
        return;
    }
    number_nodes(state, draft);
    allocate_subnets(state, draft);
    state.removable_networks().for_each(|id| draft.command(Command::RemoveNetwork { id }));
    allocate_endpoints(view, draft);
    allocate_container_addresses(state, &mut view.addresses, draft);
}

/// Whether all live nodes support networks. None are created until then.
fn supports_networks(state: &ClusterState) -> bool {
    static USED: LazyLock<format::SchemaUsage> =
        LazyLock::new(|| format::used(&Command::NumberNode { id: NodeId::default(), number: 1 }));
    state.nodes().values().all(|node| node.lacks(&USED).is_none())
}

fn number_nodes(state: &ClusterState, draft: &mut Draft<'_>) {
    if state.nodes().values().all(|node| node.number != 0) {
        return;
    }
    let taken: BTreeSet<u16> = state.nodes().values().map(|node| node.number).collect();
    let mut free = (1..=limits::NODE_NUMBER).filter(|number| !taken.contains(number));
    for node in state.nodes().values().filter(|node| node.number == 0) {
        let Some(number) = free.next() else { return };
        draft.last_command(Command::NumberNode { id: node.id, number });
    }
}

fn allocate_subnets(state: &ClusterState, draft: &mut Draft<'_>) {
    let Some(cluster) = state.cluster() else { return };
    if state.ingress().is_none() {
        let spec =
            NetworkSpec { name: INGRESS.to_owned(), is_ingress: true, ..NetworkSpec::default() };
        // Every leader derives the same ID.
        let id = NetworkId::from_random(cluster.id.bits());
        draft.command(Command::CreateNetwork { id, spec: Box::new(spec) });
    }
    if state.networks().values().all(|network| !network.subnets.is_empty()) {
        return;
    }
    let mut taken = taken_subnets(state);
    for network in state.networks().values().filter(|network| network.subnets.is_empty()) {
        let ipv4 = choose_subnet(state, network, &taken);
        let ipv6 = choose_ipv6(cluster.id, network, &taken);
        let (Some(subnet), true) = (ipv4, ipv6.is_some() || !network.spec.has_ipv6) else {
            let text =
                format!("network {}: the cluster's address pool is exhausted", network.spec.name);
            draft.reason(Subject::Cluster, text);
            continue;
        };
        let subnets: Vec<Subnet> = [subnet].into_iter().chain(ipv6).collect();
        taken.extend(&subnets);
        let (id, version) = (network.id, network.version);
        draft.command(Command::SetSubnets { id, version, subnets });
    }
}

/// The allocated and requested subnets of networks, and the nodes' host subnets.
fn taken_subnets(state: &ClusterState) -> Vec<Subnet> {
    let networks = state.networks().values().flat_map(|network| {
        network.subnets.iter().copied().chain(network.spec.subnets.iter().map(|spec| spec.subnet))
    });
    let nodes = state.nodes().values().flat_map(|node| node.description.networks.iter().copied());
    networks.chain(nodes).collect()
}

/// The requested subnet of an address family.
fn requested_subnet(network: &Network, is_ipv4: bool) -> Option<Subnet> {
    network.spec.subnets.iter().map(|spec| spec.subnet).find(|it| it.is_ipv4() == is_ipv4)
}

/// The subnet of an IPv6-enabled network: the requested one, or a free one in the cluster's unique
/// local range (RFC 4193).
fn choose_ipv6(cluster: ClusterId, network: &Network, taken: &[Subnet]) -> Option<Subnet> {
    if !network.spec.has_ipv6 {
        return None;
    }
    let prefix = (0xfd << 120) | ((cluster.bits() >> 88) << 80);
    let subnets = (0..=u128::from(u16::MAX))
        .map(|part| Subnet::new(Ipv6Addr::from_bits(prefix | (part << 64)).into(), IPV6_PREFIX));
    let is_free = |part: &Subnet| !taken.iter().any(|other| other.overlaps(*part));
    requested_subnet(network, false).or_else(|| subnets.into_iter().find(is_free))
}

/// The requested subnet, or the first free one in the pools.
fn choose_subnet(state: &ClusterState, network: &Network, taken: &[Subnet]) -> Option<Subnet> {
    if let Some(requested) = requested_subnet(network, true) {
        return Some(requested);
    }
    let spec = state.cluster().map(|cluster| &cluster.spec)?;
    let defaults = default_pools(state);
    let configured = (!spec.address_pools.is_empty()).then_some(spec.address_pools.as_slice());
    configured.unwrap_or(&defaults).iter().find_map(|pool| {
        let prefix = match (network.spec.is_ingress, spec.subnet_prefix) {
            (true, _) => (pool.prefix() + 1).clamp(INGRESS_PREFIX, limits::INGRESS_PREFIX),
            (false, 0) => DEFAULT_PREFIX,
            (false, prefix) => prefix,
        };
        pool.free_subnet(prefix, taken)
    })
}

/// Starts with the pool that holds the ingress network, so an existing cluster stays in its range.
fn default_pools(state: &ClusterState) -> [Subnet; POOLS.len()] {
    let mut pools = POOLS.map(|(first, prefix)| Subnet::new(first.into(), prefix));
    let ingress = state.ingress().and_then(|network| network.subnets.first());
    let current =
        ingress.and_then(|subnet| pools.iter().position(|pool| pool.contains_subnet(*subnet)));
    pools.rotate_left(current.unwrap_or(0));
    pools
}

fn allocate_endpoints(view: &mut View<'_>, draft: &mut Draft<'_>) {
    let mut ports = None;
    let mut services: Vec<_> = view.groups.iter().filter_map(|group| group.service).collect();
    // Names that hash to the same address get their addresses in the same order each time.
    services.sort_unstable_by_key(|service| &service.spec.name);
    for service in services {
        draft.plan_service(service.id, |draft| {
            let endpoint = Endpoint {
                addresses: virtual_addresses(view.state, service, &mut view.addresses, draft),
                ports: published_ports(view.state, service, &mut ports),
            };
            if endpoint != service.endpoint {
                draft.command(Command::SetEndpoint { id: service.id, endpoint });
            }
        });
    }
}

/// Allocates missing addresses to standalone containers, or records the error.
fn allocate_container_addresses(
    state: &ClusterState,
    addresses: &mut Addresses<'_>,
    draft: &mut Draft<'_>,
) {
    for attached in
        state.attached_containers().values().filter(|attached| attached.error.is_empty())
    {
        let (mut chosen, mut error) = (attached.addresses.clone(), String::new());
        let networks = attached
            .attachments
            .iter()
            .filter_map(|attachment| state.networks().get(&attachment.network));
        for network in networks {
            for subnet in &network.subnets {
                let is_in_subnet =
                    |it: &Address| it.network == network.id && subnet.contains(it.ip);
                if chosen.iter().any(is_in_subnet) {
                    continue;
                }
                match addresses.choose(network, *subnet, Seed::Container(attached.id.bits())) {
                    Some(address) => chosen.push(address),
                    None => error = addresses::exhausted_message(network),
                }
            }
        }
        if !error.is_empty() {
            draft.reason(Subject::Cluster, format!("container {}: {error}", attached.name()));
            chosen.clone_from(&attached.addresses);
        }
        if chosen != attached.addresses || !error.is_empty() {
            let (id, version, addresses) = (attached.id, attached.version, chosen);
            draft.command(Command::SettleAttachedContainer { id, version, addresses, error });
        }
    }
}

/// A service's virtual IPs, one per network and address family. Existing ones are kept.
fn virtual_addresses(
    state: &ClusterState,
    service: &Service,
    addresses: &mut Addresses<'_>,
    draft: &mut Draft<'_>,
) -> Vec<Address> {
    let spec = &service.spec;
    if spec.endpoint.mode != EndpointMode::Vip || spec.task.network() != ContainerNetwork::Own {
        return Vec::new();
    }
    let named = spec.task.networks.iter().filter_map(|network| state.network(&network.target));
    let mut chosen: Vec<Address> = Vec::new();
    for network in named.filter(|it| !it.spec.is_ingress && !it.spec.driver.is_lan()) {
        if chosen.iter().any(|address| address.network == network.id) {
            continue;
        }
        for subnet in &network.subnets {
            let is_in_subnet = |it: &&Address| it.network == network.id && subnet.contains(it.ip);
            let known = service.endpoint.addresses.iter().find(is_in_subnet).copied();
            match known.or_else(|| addresses.choose(network, *subnet, Seed::Service(&spec.name))) {
                Some(address) => chosen.push(address),
                None => {
                    let text = format!("{}: {}", spec.name, addresses::exhausted_message(network));
                    draft.reason(Subject::Service(service.id), text);
                }
            }
        }
    }
    chosen
}

/// A service's ports, with missing port numbers allocated. `used` caches the ports of all services.
fn published_ports(
    state: &ClusterState,
    service: &Service,
    used: &mut Option<BTreeSet<(u16, PortProtocol)>>,
) -> Vec<PortConfig> {
    let mut known = service.endpoint.ports.clone();
    let mut ports = service.spec.endpoint.ports.clone();
    for port in ports.iter_mut().filter(|port| port.published == 0) {
        let is_same = |other: &PortConfig| PortConfig { published: 0, ..other.clone() } == *port;
        if let Some(index) = known.iter().position(is_same) {
            port.published = known.remove(index).published;
            continue;
        }
        let used = used.get_or_insert_with(|| {
            let services = state.services().values();
            let ports =
                services.flat_map(|it| it.spec.endpoint.ports.iter().chain(&it.endpoint.ports));
            ports.map(|port| (port.published, port.protocol)).collect()
        });
        let free = (FIRST_PORT..).find(|number| !used.contains(&(*number, port.protocol)));
        port.published = free.unwrap_or_default();
        used.insert((port.published, port.protocol));
    }
    ports
}

#[cfg(test)]
mod tests;
