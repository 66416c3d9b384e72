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
    ports::AllocatedPorts,
    request::{EndpointRequest, NetworkRequest},
    taken_addresses,
};

/// A container's request to join its networks.
#[derive(Debug, Clone)]
pub(crate) struct JoinRequest {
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

impl JoinRequest {
    /// The container's DNS names on one network.
    pub(super) fn names_on(&self, endpoint: &EndpointRequest) -> Vec<String> {
        let aliases = endpoint.aliases.iter().filter(|alias| !self.names.contains(alias));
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
enum ResolvedNetwork<'a> {
    /// A local network.
    Local(&'a Network),
    /// An overlay network.
    Overlay(NetworkId, &'a MappedNetwork),
}

impl ResolvedNetwork<'_> {
    fn id(&self) -> NetworkId {
        match self {
            Self::Local(network) => network.id,
            Self::Overlay(id, _) => *id,
        }
    }

    fn name(&self) -> &str {
        match self {
            Self::Local(network) => &network.spec.name,
            Self::Overlay(_, network) => &network.name,
        }
    }
}

impl NodeNetworks<'_> {
    /// Allocates a container's endpoints, keeping those from `before` that are still requested.
    pub(super) fn allocate(
        &self,
        container: &JoinRequest,
        before: Option<&LinkedContainer>,
    ) -> Result<LinkedContainer, JoinError> {
        let mut found: Vec<(ResolvedNetwork<'_>, &EndpointRequest)> = Vec::new();
        for endpoint in &container.request.endpoints {
            let network = self.network(&endpoint.network)?;
            // The same network may be listed by both name and ID.
            if !found.iter().any(|(known, _)| known.id() == network.id()) {
                found.push((network, endpoint));
            }
        }
        // The last network provides the default route.
        found.sort_by_key(|(network, endpoint)| {
            let name = std::cmp::Reverse(network.name().to_owned());
            (self.has_egress(network), endpoint.gateway_priority, name)
        });
        let mut linked = LinkedContainer {
            resolvers: container.resolvers.clone(),
            requested_mac: container.request.mac_address,
            ..LinkedContainer::default()
        };
        let taken = taken_addresses(self.others);
        for (network, endpoint) in found {
            linked.links.extend(endpoint.links.iter().cloned());
            linked.link_local_ips.extend(&endpoint.link_local_ips);
            let network = match network {
                ResolvedNetwork::Local(network) => network,
                ResolvedNetwork::Overlay(id, _) => {
                    linked.attachments.extend(self.shared.iter().filter(|it| it.network == id));
                    continue;
                }
            };
            for subnet in &network.subnets {
                let mut ips = endpoint.ips.iter().copied();
                let requested = ips.find(|ip| ip.is_ipv4() == subnet.is_ipv4());
                let previous = before.into_iter().flat_map(|before| &before.attachments);
                let mut previous =
                    previous.filter(|it| it.network == network.id && subnet.contains(it.ip));
                let requested = requested.or_else(|| previous.next().map(|endpoint| endpoint.ip));
                let ip = choose_address(network, *subnet, requested, &taken)?;
                let has_egress = !network.spec.is_internal;
                let (network, subnet) = (network.id, *subnet);
                linked.attachments.push(Attachment { network, ip, subnet, has_egress });
            }
            linked.own_networks.insert(network.id, describe_network(network, container, endpoint));
        }
        linked.ports = self.ports(container, &linked, before)?;
        Ok(linked)
    }

    fn has_egress(&self, network: &ResolvedNetwork<'_>) -> bool {
        match network {
            ResolvedNetwork::Local(network) => !network.spec.is_internal,
            ResolvedNetwork::Overlay(id, _) => {
                self.shared.iter().any(|endpoint| endpoint.network == *id && endpoint.has_egress)
            }
        }
    }

    fn network(&self, name: &str) -> Result<ResolvedNetwork<'_>, JoinError> {
        let is_match =
            |network: &&Network| network.spec.name == name || network.id.to_string() == name;
        if let Some(network) = self.networks.values().find(is_match) {
            return Ok(ResolvedNetwork::Local(network));
        }
        let shared = self.map.networks.iter();
        let mut shared = shared.filter(|(id, it)| it.name == name || id.to_string() == name);
        let found = shared.next().map(|(id, network)| ResolvedNetwork::Overlay(*id, network));
        found.ok_or_else(|| JoinError::Unknown { name: name.to_owned() })
    }

    /// Allocates published ports. They forward to the endpoint with the default route, so a
    /// container without one publishes nothing.
    fn ports(
        &self,
        container: &JoinRequest,
        linked: &LinkedContainer,
        before: Option<&LinkedContainer>,
    ) -> Result<Vec<NodePort>, JoinError> {
        let mut ips = Vec::new();
        for is_ipv4 in [true, false] {
            let mut attachments = linked.attachments.iter();
            let egress = attachments.rfind(|it| it.ip.is_ipv4() == is_ipv4 && it.has_egress);
            ips.extend(egress.map(|endpoint| endpoint.ip));
        }
        let previous = before.map(|before| before.ports.as_slice()).unwrap_or_default();
        if !previous.is_empty() {
            let kept = previous.iter().filter_map(|port| {
                let ip = ips.iter().find(|ip| ip.is_ipv4() == port.ip.is_ipv4())?;
                Some(NodePort { target: (*ip, port.target.1), ..*port })
            });
            return Ok(kept.collect());
        }
        let ports = self.others.values().flat_map(|other| other.ports.iter().copied());
        let mut taken = AllocatedPorts::new(ports, self.map, self.node);
        let ports = taken.allocate(&container.request.ports, &ips, listens);
        let name = container.names.first().cloned().unwrap_or_default();
        ports.map_err(|source| JoinError::Port { container: name, source })
    }
}

/// Describes a network as seen by an attached container.
fn describe_network(
    network: &Network,
    container: &JoinRequest,
    endpoint: &EndpointRequest,
) -> NodeNetwork {
    NodeNetwork {
        name: network.spec.name.clone(),
        gateways: network.subnets.iter().filter_map(|subnet| network.gateway(*subnet)).collect(),
        names: container.names_on(endpoint),
        is_nameless: network.spec.name == BRIDGE,
    }
}
