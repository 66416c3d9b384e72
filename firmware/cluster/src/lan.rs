//! The client addresses that may use private routes, and the dashboard on ports 80 and 443.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use crate::{ClusterState, NodeDescription, NodeState, Subnet};

/// Private, loopback and link-local ranges. 100.64.0.0/10 is absent: an ISP's customers share it.
const PRIVATE: [(IpAddr, u8); 8] = [
    (IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), 8),
    (IpAddr::V4(Ipv4Addr::new(127, 0, 0, 0)), 8),
    (IpAddr::V4(Ipv4Addr::new(169, 254, 0, 0)), 16),
    (IpAddr::V4(Ipv4Addr::new(172, 16, 0, 0)), 12),
    (IpAddr::V4(Ipv4Addr::new(192, 168, 0, 0)), 16),
    (IpAddr::V6(Ipv6Addr::LOCALHOST), 128),
    (IpAddr::V6(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0)), 7),
    (IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0)), 10),
];
/// A shorter IPv6 prefix covers more than one site.
const SITE_PREFIX: u8 = 48;

/// The addresses in `subnets`, except `routers`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lan {
    /// The private ranges, the nodes' on-link IPv6 prefixes and the trusted subnets. A node's public
    /// IPv4 subnet is not among them, because it usually belongs to a provider.
    pub subnets: BTreeSet<Subnet>,
    /// The default gateways. Some routers give forwarded connections their own source address.
    pub routers: BTreeSet<IpAddr>,
}

impl Lan {
    /// The LAN of `nodes`. A router is part of it only if `trusted` names its single address.
    pub fn new<'a>(
        nodes: impl IntoIterator<Item = &'a NodeDescription>,
        trusted: &[Subnet],
    ) -> Self {
        let private = PRIVATE.map(|(first, prefix)| Subnet::new(first, prefix));
        let mut subnets: BTreeSet<Subnet> = private.iter().chain(trusted).copied().collect();
        let mut routers = BTreeSet::<IpAddr>::new();
        for node in nodes.into_iter().filter(|node| !node.is_witness) {
            subnets.extend(node.networks.iter().copied().filter(|subnet| {
                let is_site = !subnet.is_ipv4() && subnet.prefix() >= SITE_PREFIX;
                is_site && !private.iter().any(|range| range.contains_subnet(*subnet))
            }));
            routers.extend(node.gateways.iter().copied());
        }
        routers.retain(|router| !trusted.iter().any(|it| it.size() == 1 && it.contains(*router)));
        Self { subnets, routers }
    }

    /// Whether a connection from `address` comes from the LAN.
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        !self.routers.contains(&address) && self.subnets.iter().any(|it| it.contains(address))
    }
}

impl NodeDescription {
    /// The first IPv4 address at which other nodes reach it, and the subnet of that address.
    pub fn uplink(&self) -> Option<(IpAddr, Subnet)> {
        let mut addresses = self.addresses.iter().map(|address| address.ip());
        addresses.find_map(|ip| Some((ip, self.subnet_of(ip).filter(|_| ip.is_ipv4())?)))
    }

    /// Its subnet that contains an address. The single address of a resolver is not a subnet.
    pub fn subnet_of(&self, address: IpAddr) -> Option<Subnet> {
        self.networks.iter().copied().find(|subnet| subnet.size() > 1 && subnet.contains(address))
    }
}

impl ClusterState {
    /// The floating IP, unless the ready nodes are all on other subnets and so cannot hold it.
    pub fn usable_floating_ip(&self) -> Option<IpAddr> {
        let address = self.cluster()?.spec.floating_ip?;
        let ready = self.task_nodes().filter(|node| node.status.state == NodeState::Ready);
        let attached = Vec::from_iter(ready.filter(|node| node.description.uplink().is_some()));
        let is_usable = attached.is_empty()
            || attached.iter().any(|node| node.description.subnet_of(address).is_some());
        is_usable.then_some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnets(texts: &[&str]) -> Vec<Subnet> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    fn is_local(address: &str, trusted: &[&str]) -> bool {
        let node = NodeDescription {
            networks: subnets(&["192.168.1.0/24", "203.0.113.0/24", "2001:db8:1::/64", "2000::/3"]),
            gateways: vec![[192, 168, 1, 1].into()],
            ..NodeDescription::default()
        };
        Lan::new([&node], &subnets(trusted)).contains(address.parse().unwrap())
    }

    #[test]
    fn private_and_on_link_ipv6_addresses_are_local() {
        for address in ["192.168.1.7", "10.8.0.2", "::ffff:10.8.0.2", "fd00::1", "2001:db8:1::9"] {
            assert!(is_local(address, &[]), "{address}");
        }
        for address in ["203.0.113.9", "::ffff:203.0.113.9", "100.64.0.1", "2001:db8:2::9"] {
            assert!(!is_local(address, &[]), "{address}");
        }
        assert!(is_local("100.64.0.1", &["100.64.0.0/10"]));
    }

    #[test]
    fn a_router_is_local_only_if_trusted_by_its_own_address() {
        for router in ["192.168.1.1", "::ffff:192.168.1.1"] {
            assert!(!is_local(router, &[]));
            assert!(!is_local(router, &["192.168.1.0/24"]));
            assert!(is_local(router, &["192.168.1.1/32"]));
        }
    }
}
