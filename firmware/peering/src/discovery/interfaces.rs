//! Selects the interfaces for cluster traffic and maintains this node's description, whose
//! addresses and labels change at run time.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use bramble_cluster::{NodeDescription, Subnet, format::SchemaCapabilities, limits};
use nix::{
    ifaddrs::{InterfaceAddress, getifaddrs},
    net::if_::InterfaceFlags,
};
use tokio::sync::watch;

/// The interfaces for cluster traffic. Bridges, container links and other virtual interfaces are
/// excluded unless named.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Interfaces {
    /// Interfaces backed by a device, such as Ethernet or Wi-Fi. Read from `/sys`, which must
    /// belong to this network namespace.
    #[default]
    Physical,
    /// The named interfaces.
    Named(Vec<String>),
    /// The interfaces of a VLAN: `eth0.10`, or `vlan10` if the parent's name is too long.
    Tagged(u16),
}

impl Interfaces {
    /// Whether the interface is selected. Queries the kernel, because interfaces can change.
    pub fn contains(&self, name: &str) -> bool {
        match self {
            Self::Physical => {
                let is_plain = !name.is_empty() && !name.contains('/') && !name.starts_with('.');
                is_plain && Path::new("/sys/class/net").join(name).join("device").exists()
            }
            Self::Named(names) => names.iter().any(|named| named == name),
            Self::Tagged(vlan) => {
                name == format!("vlan{vlan}") || name.ends_with(&format!(".{vlan}"))
            }
        }
    }

    /// The addresses to advertise, with `port`. Excludes IPv6 link-local addresses, which are
    /// meaningless on other hosts, and the floating IP, whose label matches no interface.
    pub fn addresses(&self, port: u16) -> Vec<SocketAddr> {
        let Ok(interfaces) = getifaddrs() else { return Vec::new() };
        let mut addresses = Vec::new();
        for interface in interfaces {
            let is_up = interface.flags.contains(InterfaceFlags::IFF_UP);
            let Some(storage) = interface.address else { continue };
            if !is_up || !self.contains(&interface.interface_name) {
                continue;
            }
            let v4 = storage.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
            let v6 = storage.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip()));
            let is_useful = |ip: &IpAddr| match ip {
                IpAddr::V4(_) => true,
                IpAddr::V6(ip) => !ip.is_unicast_link_local(),
            };
            if let Some(ip) = v4.or(v6).filter(is_useful) {
                addresses.push(SocketAddr::new(ip, port));
            }
        }
        // IPv4 comes first, because home networks route it.
        addresses.sort_by_key(SocketAddr::is_ipv6);
        addresses.dedup();
        addresses
    }
}

/// The subnets of this node's addresses, followed by routed subnets and resolvers. Excludes the
/// host addresses that Bramble assigns.
fn networks() -> Vec<Subnet> {
    let Ok(interfaces) = getifaddrs() else { return Vec::new() };
    let network = |interface: InterfaceAddress| {
        let (address, mask) = (interface.address?, interface.netmask?);
        if interface.flags.contains(InterfaceFlags::IFF_LOOPBACK) {
            return None;
        }
        let (ip, prefix, max_prefix): (IpAddr, u32, u32) = match address.as_sockaddr_in6() {
            None => (
                address.as_sockaddr_in()?.ip().into(),
                mask.as_sockaddr_in()?.ip().to_bits().count_ones(),
                32,
            ),
            Some(v6) => (v6.ip().into(), mask.as_sockaddr_in6()?.ip().to_bits().count_ones(), 128),
        };
        let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        let prefix = u8::try_from(prefix).ok()?;
        (!is_link_local && u32::from(prefix) < max_prefix).then(|| Subnet::new(ip, prefix))
    };
    let networks: BTreeSet<Subnet> = interfaces.filter_map(network).collect();
    let mut networks = Vec::from_iter(networks.into_iter().take(limits::NODE_ADDRESSES));
    for subnet in super::routed::subnets() {
        if networks.len() < limits::NODE_ADDRESSES
            && !networks.iter().any(|it| it.contains_subnet(subnet))
        {
            networks.push(subnet);
        }
    }
    networks
}

/// This node's description. Clones share state.
#[derive(Debug, Clone)]
pub(crate) struct OwnDescription {
    description: watch::Sender<NodeDescription>,
    capability_changes: watch::Sender<()>,
    interfaces: Interfaces,
    listen: SocketAddr,
}

impl OwnDescription {
    pub(crate) fn new(
        description: NodeDescription,
        interfaces: Interfaces,
        listen: SocketAddr,
    ) -> Self {
        let description = watch::Sender::new(description);
        Self { description, capability_changes: watch::Sender::new(()), interfaces, listen }
    }

    /// Sets a label, or removes it if `value` is `None`.
    pub(crate) fn set_label(&self, name: &str, value: Option<String>) {
        self.set_labels([(name, value)]);
    }

    pub(crate) fn set_labels<const N: usize>(&self, labels: [(&str, Option<String>); N]) {
        self.description.send_modify(|description| {
            for (name, value) in labels {
                description.engine_labels.remove(name);
                description.engine_labels.extend(value.map(|value| (name.to_owned(), value)));
            }
        });
    }

    /// The MAC address of the interface with this node's first address, as a router lists it.
    pub(crate) fn mac_address(&self) -> Option<String> {
        let own = self.current().addresses.first()?.ip();
        let has_address = |it: &InterfaceAddress| {
            it.address.is_some_and(|address| {
                address.as_sockaddr_in().is_some_and(|v4| v4.ip() == own)
                    || address.as_sockaddr_in6().is_some_and(|v6| v6.ip() == own)
            })
        };
        let name = getifaddrs().ok()?.find(has_address)?.interface_name;
        let mut entries = getifaddrs().ok()?.filter(|it| it.interface_name == name);
        let bytes = entries.find_map(|it| it.address?.as_link_addr()?.addr())?;
        Some(bytes.map(|byte| format!("{byte:02x}")).join(":"))
    }

    /// Sets the advertised schema capabilities.
    pub(crate) fn set_capabilities(&self, capabilities: SchemaCapabilities) {
        self.description.send_modify(|description| description.capabilities = capabilities);
        self.capability_changes.send_replace(());
    }

    pub(crate) fn capability_changes(&self) -> watch::Receiver<()> {
        self.capability_changes.subscribe()
    }

    pub(crate) fn set_witness_addresses(&self, addresses: Vec<SocketAddr>) {
        self.description.send_modify(|description| description.addresses = addresses);
    }

    /// Returns the description with the current addresses and subnets.
    pub(crate) fn current(&self) -> NodeDescription {
        // A witness may be behind a port mapping, and its host's subnets do not concern the mesh.
        if self.description.borrow().is_witness {
            return self.description.borrow().clone();
        }
        let addresses = if self.listen.ip().is_unspecified() {
            let mut addresses = self.interfaces.addresses(self.listen.port());
            // [::] also accepts IPv4, but 0.0.0.0 does not accept IPv6.
            addresses.retain(|address| address.is_ipv4() || self.listen.is_ipv6());
            addresses
        } else {
            vec![self.listen]
        };
        NodeDescription {
            addresses,
            networks: networks(),
            gateways: super::routed::gateways(),
            ..self.description.borrow().clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vlan_interfaces_are_matched_by_id() {
        let tagged = Interfaces::Tagged(10);
        assert!(tagged.contains("eth0.10") && tagged.contains("vlan10"));
        assert!(!tagged.contains("eth0") && !tagged.contains("eth0.110") && !tagged.contains("lo"));
    }

    #[test]
    fn the_floating_ip_label_matches_no_interface() {
        // The kernel reports the address label instead of the interface name.
        let label = "bramble-shared";
        assert!(!Interfaces::Physical.contains(label) && !Interfaces::Tagged(10).contains(label));
        assert!(!Interfaces::Named(vec!["eth0".to_owned()]).contains(label));
    }

    #[test]
    fn loopback_is_not_physical_but_may_be_named() {
        assert!(!Interfaces::Physical.contains("lo"));
        assert!(!Interfaces::Physical.contains("../net/lo"));
        let named = Interfaces::Named(vec!["lo".to_owned()]);
        assert!(named.contains("lo"));
        let addresses = named.addresses(7420);
        assert_eq!(addresses.first(), Some(&SocketAddr::from(([127, 0, 0, 1], 7420))));
    }

    #[test]
    fn setting_and_removing_a_label_preserves_other_labels() {
        let labels = [("room".to_owned(), "attic".to_owned())].into();
        let description = NodeDescription { engine_labels: labels, ..NodeDescription::default() };
        let listen = SocketAddr::from(([192, 0, 2, 1], 7420));
        let own = OwnDescription::new(description, Interfaces::Physical, listen);
        let clone = own.clone();
        let before = clone.current();
        own.set_label("problems", Some("no cable".to_owned()));
        own.set_label("problems", Some("no address".to_owned()));
        assert_eq!(clone.current().engine_labels["problems"], "no address");
        assert_eq!(clone.current().engine_labels["room"], "attic");
        own.set_label("problems", None);
        assert_eq!(clone.current(), before);
    }
}
