//! Allocates addresses, DNS names and ports for a container's request.

use std::{collections::BTreeMap, net::IpAddr};

use bramble_cluster::{
    Attachment, ContainerId, MappedNetwork, Network, NetworkId, NetworkMap, NodeId,
};
use bramble_network::{LinkedContainer, NodeNetwork, NodePort};

use super::{
    BRIDGE, JoinError,
    addresses::choose_address,
    listeners::listens,
    ports::TakenPorts,
    request::{EndpointRequest, NetworkRequest},
    taken_addresses,
};

/// A container's request to join its networks.
#[derive(Debug, Clone)]
pub(crate) struct Joining {
    /// The run's ID.
    pub(crate) run: ContainerId,
    /// The Docker container ID; empty if the run has no container record.
    pub(crate) container: String,
    /// The DNS names, in order: container name, short ID, hostname.
    pub(crate) names: Vec<String>,
    /// The requested endpoints and ports.
    pub(crate) request: NetworkRequest,
    /// The upstream DNS servers; empty selects the host's.
    pub(crate) resolvers: Vec<IpAddr>,
}

impl Joining {
    /// The container's DNS names on one network.
    pub(super) fn names_on(&self, place: &EndpointRequest) -> Vec<String> {
        let aliases = place.aliases.iter().filter(|alias| !self.names.contains(alias));
        self.names.iter().chain(aliases).cloned().collect()
    }
}

/// The node's networks and existing allocations.
pub(super) struct NodeNetworks<'a> {
    pub(super) node: NodeId,
    pub(super) map: &'a NetworkMap,
    pub(super) networks: &'a BTreeMap<NetworkId, Network>,
    pub(super) others: &'a BTreeMap<&'a ContainerId, &'a LinkedContainer>,
    /// The container's attachments to overlay networks.
    pub(super) shared: &'a [Attachment],
}

/// A resolved network.
enum Found<'a> {
    /// A local network.
    Own(&'a Network),
    /// An overlay network.
    Shared(NetworkId, &'a MappedNetwork),
}

impl Found<'_> {
    fn id(&self) -> NetworkId {
        match self {
            Self::Own(network) => network.id,
            Self::Shared(id, _) => *id,
        }
    }

    fn name(&self) -> &str {
        match self {
            Self::Own(network) => &network.spec.name,
            Self::Shared(_, network) => &network.name,
        }
    }
}

impl NodeNetworks<'_> {
    /// Allocates a container's endpoints, keeping those from `before` that are still requested.
    pub(super) fn arrange(
        &self,
        container: &Joining,
        before: Option<&LinkedContainer>,
    ) -> Result<LinkedContainer, JoinError> {
        let mut found: Vec<(Found<'_>, &EndpointRequest)> = Vec::new();
        for place in &container.request.places {
            let network = self.network(&place.network)?;
            // The same network may be listed by both name and ID.
            if !found.iter().any(|(known, _)| known.id() == network.id()) {
                found.push((network, place));
            }
        }
        // The last network provides the default route.
        found.sort_by_key(|(network, place)| {
            let name = std::cmp::Reverse(network.name().to_owned());
            (self.has_way_out(network), place.gateway_priority, name)
        });
        let mut linked = LinkedContainer {
            resolvers: container.resolvers.clone(),
            requested_mac: container.request.hardware,
            ..LinkedContainer::default()
        };
        let taken = taken_addresses(self.others);
        for (network, place) in found {
            linked.links.extend(place.links.iter().cloned());
            linked.link_local_ips.extend(&place.link_local_ips);
            let network = match network {
                Found::Own(network) => network,
                Found::Shared(id, _) => {
                    linked.attachments.extend(self.shared.iter().filter(|it| it.network == id));
                    continue;
                }
            };
            for subnet in &network.subnets {
                let mut ips = place.ips.iter().copied();
                let asked = ips.find(|ip| ip.is_ipv4() == subnet.is_ipv4());
                let had = before.into_iter().flat_map(|before| &before.attachments);
                let mut had = had.filter(|it| it.network == network.id && subnet.contains(it.ip));
                let asked = asked.or_else(|| had.next().map(|place| place.ip));
                let ip = choose_address(network, *subnet, asked, &taken)?;
                let has_egress = !network.spec.is_internal;
                let (network, subnet) = (network.id, *subnet);
                linked.attachments.push(Attachment { network, ip, subnet, has_egress });
            }
            linked.own_networks.insert(network.id, described(network, container, place));
        }
        linked.ports = self.ports(container, &linked, before)?;
        Ok(linked)
    }

    fn has_way_out(&self, network: &Found<'_>) -> bool {
        match network {
            Found::Own(network) => !network.spec.is_internal,
            Found::Shared(id, _) => {
                self.shared.iter().any(|place| place.network == *id && place.has_egress)
            }
        }
    }

    fn network(&self, name: &str) -> Result<Found<'_>, JoinError> {
        let is_it =
            |network: &&Network| network.spec.name == name || network.id.to_string() == name;
        if let Some(network) = self.networks.values().find(is_it) {
            return Ok(Found::Own(network));
        }
        let shared = self.map.networks.iter();
        let mut shared = shared.filter(|(id, it)| it.name == name || id.to_string() == name);
        let found = shared.next().map(|(id, network)| Found::Shared(*id, network));
        found.ok_or_else(|| JoinError::Unknown { name: name.to_owned() })
    }

    /// Allocates published ports. They forward to the endpoint with the default route, so a
    /// container without one publishes nothing.
    fn ports(
        &self,
        container: &Joining,
        linked: &LinkedContainer,
        before: Option<&LinkedContainer>,
    ) -> Result<Vec<NodePort>, JoinError> {
        let mut ips = Vec::new();
        for is_ipv4 in [true, false] {
            let mut places = linked.attachments.iter();
            let way_out = places.rfind(|it| it.ip.is_ipv4() == is_ipv4 && it.has_egress);
            ips.extend(way_out.map(|place| place.ip));
        }
        let had = before.map(|before| before.ports.as_slice()).unwrap_or_default();
        if !had.is_empty() {
            let kept = had.iter().filter_map(|port| {
                let ip = ips.iter().find(|ip| ip.is_ipv4() == port.ip.is_ipv4())?;
                Some(NodePort { target: (*ip, port.target.1), ..*port })
            });
            return Ok(kept.collect());
        }
        let ports = self.others.values().flat_map(|other| other.ports.iter().copied());
        let mut taken = TakenPorts::new(ports, self.map, self.node);
        let ports = taken.take(&container.request.ports, &ips, listens);
        let name = container.names.first().cloned().unwrap_or_default();
        ports.map_err(|source| JoinError::Port { container: name, source })
    }
}

/// Describes a network as seen by an attached container.
fn described(network: &Network, container: &Joining, place: &EndpointRequest) -> NodeNetwork {
    NodeNetwork {
        name: network.spec.name.clone(),
        gateways: network.subnets.iter().filter_map(|subnet| network.gateway(*subnet)).collect(),
        names: container.names_on(place),
        is_nameless: network.spec.name == BRIDGE,
    }
}
