//! Commands about networks, and the authoritative check of address allocations.

use std::net::SocketAddr;

use super::Stamp;
use crate::{
    Address, Applied, ClusterState, ContainerNetwork, Endpoint, Kind, Network, NetworkId,
    NetworkSpec, NodeId, Outcome, Rejection, ServiceId, ServiceSpec, Subnet, SubnetSpec, Version,
    limits, validate,
};

/// The maximum number of users that a "network in use" error lists.
const MAX_LISTED_USERS: usize = 5;

impl ClusterState {
    pub(super) fn create_network(
        &mut self,
        id: NetworkId,
        spec: &NetworkSpec,
        stamp: Stamp,
    ) -> Outcome {
        validate::network_spec(spec)?;
        let replaced = self.ingress().filter(|_| spec.is_ingress).map(|ingress| ingress.id);
        if let Some(ingress) = replaced {
            // An ingress network always exists. It can only be replaced, and only while unused.
            self.check_unused(ingress)?;
        }
        for requested in &spec.subnets {
            self.check_subnet(requested.subnet, replaced.unwrap_or(id))?;
            match spec.driver.is_lan() {
                true => self.check_range(requested)?,
                false => self.check_node_subnets(requested.subnet)?,
            }
        }
        let mut networks = self.networks.clone();
        if let Some(ingress) = replaced {
            networks.remove(ingress)?;
        }
        networks.check_new(id, &spec.name)?;
        networks.put(Network {
            id,
            version: stamp.version,
            created_at: stamp.at,
            spec: spec.clone(),
            subnets: Vec::new(),
        });
        self.networks = networks;
        Ok(Applied::Done)
    }

    pub(super) fn remove_network(&mut self, id: NetworkId) -> Outcome {
        self.check_unused(id)?;
        self.networks.remove(id)?;
        self.detach_network(id);
        self.forget_retired_network(id);
        Ok(Applied::Done)
    }

    pub(super) fn renumber_network(
        &mut self,
        id: NetworkId,
        requested: &[SubnetSpec],
        stamp: Stamp,
    ) -> Outcome {
        let mut network = self.networks.clone_for_update(id, Version(0))?;
        if !network.spec.driver.is_lan() {
            return Err(Rejection::invalid("network", "expected a macvlan or ipvlan network"));
        }
        network.spec.subnets = requested.to_vec();
        validate::network_spec(&network.spec)?;
        for spec in requested {
            self.check_subnet(spec.subnet, id)?;
            self.check_range(spec)?;
        }
        network.subnets = requested.iter().map(|spec| spec.subnet).collect();
        self.networks.put(Network { version: stamp.version, ..network });
        Ok(Applied::Done)
    }

    pub(super) fn set_subnets(
        &mut self,
        id: NetworkId,
        version: Version,
        subnets: &[Subnet],
        stamp: Stamp,
    ) -> Outcome {
        let network = self.networks.clone_for_update(id, version)?;
        if !network.subnets.is_empty() {
            return Err(Rejection::invalid("subnets", "the network already has a subnet"));
        }
        for subnet in subnets {
            self.check_subnet(*subnet, id)?;
            if !network.spec.driver.is_lan() {
                self.check_node_subnets(*subnet)?;
            }
        }
        let subnets = subnets.to_vec();
        self.networks.put(Network { version: stamp.version, subnets, ..network });
        Ok(Applied::Done)
    }

    pub(super) fn set_endpoint(&mut self, id: ServiceId, endpoint: &Endpoint) -> Outcome {
        let mut service = self.services.clone_for_update(id, Version(0))?;
        if service.endpoint == *endpoint {
            return Ok(Applied::Unchanged);
        }
        let known = &service.endpoint.addresses;
        let new: Vec<Address> =
            endpoint.addresses.iter().filter(|it| !known.contains(it)).copied().collect();
        self.check_addresses(&new)?;
        self.check_ports(id, &endpoint.ports)?;
        self.index.replace_addresses(known, &endpoint.addresses);
        service.endpoint = endpoint.clone();
        self.services.put(service);
        Ok(Applied::Done)
    }

    pub(super) fn number_node(&mut self, id: NodeId, number: u16, stamp: Stamp) -> Outcome {
        if !(1..=limits::NODE_NUMBER).contains(&number) {
            return Err(Rejection::invalid(
                "number",
                format!("must be between 1 and {}", limits::NODE_NUMBER),
            ));
        }
        if let Some(other) = self.nodes.values().find(|node| node.number == number && node.id != id)
        {
            let (kind, id) = (Kind::Node, other.id.to_string());
            return Err(Rejection::NameTaken { kind, name: number.to_string(), id });
        }
        self.change_node(id, stamp, |node| std::mem::replace(&mut node.number, number) != number)
    }

    /// Rejects duplicate and out-of-subnet addresses, however stale the plan was.
    pub(super) fn check_addresses(&self, addresses: &[Address]) -> Result<(), Rejection> {
        for (index, address) in addresses.iter().enumerate() {
            let network = self.networks.all().get(&address.network);
            let network =
                network.ok_or_else(|| Rejection::not_found(Kind::Network, address.network))?;
            if network.subnet_of(address.ip).is_none() {
                let reason = format!("{} is not in network {}", address.ip, network.spec.name);
                return Err(Rejection::invalid("address", reason));
            }
            if self.is_taken(address) || addresses[..index].contains(address) {
                return Err(Rejection::AddressTaken { address: address.ip });
            }
        }
        Ok(())
    }

    /// Checks that a service's networks exist.
    pub(super) fn check_networks(&self, spec: &ServiceSpec) -> Result<(), Rejection> {
        if spec.task.network() != ContainerNetwork::Own {
            return Ok(());
        }
        for attachment in &spec.task.networks {
            if attachment.target != "bridge" && self.network(&attachment.target).is_none() {
                return Err(Rejection::not_found(Kind::Network, &attachment.target));
            }
        }
        Ok(())
    }

    /// Rejects a subnet that overlaps another network.
    fn check_subnet(&self, subnet: Subnet, except: NetworkId) -> Result<(), Rejection> {
        for network in self.networks.all().values().filter(|network| network.id != except) {
            let requested = network.spec.subnets.iter().map(|spec| spec.subnet);
            let existing = network.subnets.iter().copied().chain(requested);
            if let Some(other) = existing.into_iter().find(|existing| existing.overlaps(subnet)) {
                let holder = format!("network {}", network.spec.name);
                return Err(Rejection::SubnetTaken { subnet, other, holder });
            }
        }
        Ok(())
    }

    /// Rejects a subnet that overlaps a node's host network.
    fn check_node_subnets(&self, subnet: Subnet) -> Result<(), Rejection> {
        for node in self.nodes.values() {
            let existing = node.description.networks.iter();
            if let Some(other) = existing.copied().find(|existing| existing.overlaps(subnet)) {
                let holder = format!("the LAN of node {}", node.description.hostname);
                return Err(Rejection::SubnetTaken { subnet, other, holder });
            }
        }
        Ok(())
    }

    /// Rejects a LAN address range that contains a node's address.
    fn check_range(&self, requested: &SubnetSpec) -> Result<(), Rejection> {
        let range = requested.range.unwrap_or(requested.subnet);
        for node in self.nodes.values() {
            let mut ips = node.description.addresses.iter().map(SocketAddr::ip);
            if let Some(ip) = ips.find(|ip| range.contains(*ip)) {
                let reason = format!(
                    "{range} contains the address {ip} of node {}: choose a range outside your \
                     router's DHCP pool, such as {}",
                    node.description.hostname,
                    example_range(requested.subnet)
                );
                return Err(Rejection::invalid("range", reason));
            }
        }
        Ok(())
    }

    /// Fails if services or containers use the network.
    pub(super) fn check_unused(&self, id: NetworkId) -> Result<(), Rejection> {
        let Some(network) = self.networks.all().get(&id) else { return Ok(()) };
        let names_network = |target: &str| self.network(target).is_some_and(|named| named.id == id);
        let services = self.services.all().values().filter(|service| {
            let mut named = service.spec.task.networks.iter();
            named.any(|attachment| names_network(&attachment.target))
        });
        let mut users: Vec<String> =
            services.map(|service| format!("service {}", service.spec.name)).collect();
        if users.is_empty() {
            let is_on_network = |address: &Address| address.network == id;
            let tasks = self.tasks.values().filter(|task| {
                !task.status.state.is_terminal() && task.addresses.iter().any(is_on_network)
            });
            users.extend(tasks.map(|task| format!("a task of service {}", task.service_name)));
            users.dedup();
        }
        users.extend(self.attached_containers_on(id).map(|attached| {
            let node = self.node(attached.node).map(|node| node.description.hostname.as_str());
            format!("container {} on {}", attached.name(), node.unwrap_or_default())
        }));
        if users.is_empty() {
            return Ok(());
        }
        let omitted = users.len().saturating_sub(MAX_LISTED_USERS);
        users.truncate(MAX_LISTED_USERS);
        let mut users = users.join(", ");
        if omitted > 0 {
            users = format!("{users} and {omitted} more");
        }
        Err(Rejection::InUse { kind: Kind::Network, name: network.spec.name.clone(), users })
    }
}

/// An example range for error messages: an eighth of the subnet, near its end.
fn example_range(subnet: Subnet) -> Subnet {
    let size = subnet.size() / 8;
    let first = subnet.address(size * 6).unwrap_or_else(|| subnet.first());
    Subnet::new(first, subnet.prefix() + 3)
}

#[cfg(test)]
mod tests;
