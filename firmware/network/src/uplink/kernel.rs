//! Reads and changes the uplink's interfaces, addresses and routes through netlink.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use nlink::{
    Ipv4Address, Ipv4Route, Route,
    netlink::{
        Connection,
        link::VlanLink,
        types::{addr::Scope, route::RouteProtocol},
    },
};

use super::plan::{AddressPlan, DesiredConfig, KernelRoute, RoutePlan};
use crate::{
    dhcp::message::HardwareAddress,
    netlink::{KernelError, failed_to},
};

const MAIN_TABLE: u32 = 254;
/// The address label of the floating IP. It matches no interface name, so the address is not
/// mistaken for one of the node's own.
const FLOATING_IP_LABEL: &str = "bramble-shared";

/// One interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    /// `None` unless the interface is Ethernet.
    pub(crate) hardware: Option<HardwareAddress>,
    pub(crate) is_up: bool,
    pub(crate) has_carrier: bool,
    pub(crate) is_loopback: bool,
    /// The virtual interface type, or `None` for hardware.
    pub(crate) kind: Option<String>,
    /// The index of the parent interface.
    pub(crate) parent: Option<u32>,
    /// The bridge or bond that it is a port of.
    pub(crate) master: Option<u32>,
}

/// A netlink connection.
pub(crate) struct Kernel(Connection<Route>);

impl std::fmt::Debug for Kernel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Kernel").finish_non_exhaustive()
    }
}

impl Kernel {
    /// Connects in this thread's network namespace.
    pub(crate) fn open() -> Result<Self, KernelError> {
        Connection::<Route>::new().map(Self).map_err(failed_to("open a netlink socket"))
    }

    /// All interfaces.
    pub(crate) async fn links(&self) -> Result<Vec<Link>, KernelError> {
        let links = self.0.get_links().await.map_err(failed_to("list the network interfaces"))?;
        let link = |link: nlink::netlink::messages::LinkMessage| Link {
            index: link.ifindex(),
            name: link.name_or("?").to_owned(),
            hardware: link
                .address()
                .filter(|_| link.is_broadcast() && !link.is_loopback())
                .and_then(|address| address.try_into().ok()),
            is_up: link.is_up(),
            has_carrier: link.is_up() && link.has_carrier(),
            is_loopback: link.is_loopback(),
            kind: link.kind().map(str::to_owned),
            parent: link.link(),
            master: link.master(),
        };
        Ok(links.into_iter().map(link).collect())
    }

    pub(crate) async fn bring_up(&self, link: &Link) -> Result<(), KernelError> {
        let up = self.0.set_link_up_by_index(link.index).await;
        up.map_err(failed_to(format!("bring up {}", link.name)))
    }

    /// Changes the MAC address of an interface that is down.
    pub(crate) async fn set_hardware(
        &self,
        link: &Link,
        address: HardwareAddress,
    ) -> Result<(), KernelError> {
        let set = self.0.set_link_address_by_index(link.index, address).await;
        set.map_err(failed_to(format!("set the MAC address of {}", link.name)))
    }

    /// Creates a VLAN interface on `parent`.
    pub(crate) async fn add_vlan(
        &self,
        name: &str,
        parent: u32,
        vlan: u16,
    ) -> Result<(), KernelError> {
        let link = VlanLink::with_parent_index(name, parent, vlan);
        self.0.add_link(link).await.map_err(failed_to(format!("create {name} for VLAN {vlan}")))
    }

    /// An interface's usable addresses and prefix lengths, excluding the floating IP.
    pub(crate) async fn addresses(&self, index: u32) -> Result<Vec<(IpAddr, u8)>, KernelError> {
        let addresses = self.0.get_addresses_by_index(index).await;
        let addresses = addresses.map_err(failed_to("list a network interface's addresses"))?;
        let usable = addresses.iter().filter(|address| {
            !is_floating_ip(address)
                && !(address.is_ipv6()
                    && (address.is_tentative()
                        || address.is_dad_failed()
                        || address.is_deprecated()))
        });
        let pair = |address: &nlink::netlink::messages::AddressMessage| {
            address.primary_address().map(|primary| (*primary, address.prefix_len()))
        };
        Ok(usable.filter_map(pair).collect())
    }

    /// Assigns the floating IP. Its link scope keeps it from becoming the source address of
    /// outgoing or masqueraded connections.
    pub(crate) async fn add_floating_ip(
        &self,
        index: u32,
        address: Ipv4Addr,
    ) -> Result<(), KernelError> {
        let config =
            Ipv4Address::with_index(index, address, 32).scope(Scope::Link).label(FLOATING_IP_LABEL);
        let added = self.0.replace_address(config).await;
        added.map_err(failed_to(format!("acquire the floating IP {address}")))
    }

    /// Whether the interface has `address` as its floating IP.
    pub(crate) async fn has_floating_ip(
        &self,
        index: u32,
        address: Ipv4Addr,
    ) -> Result<bool, KernelError> {
        Ok(self.floating_ips().await?.contains(&(index, address)))
    }

    /// Removes all floating IPs except `retained`.
    pub(crate) async fn retain_floating_ip(
        &self,
        retained: Option<(u32, Ipv4Addr)>,
    ) -> Result<(), KernelError> {
        for (index, address) in self.floating_ips().await? {
            if retained != Some((index, address)) {
                let removed = self.0.del_address_by_index(index, address.into(), 32).await;
                let action = format!("release the floating IP {address}");
                ignore_not_found(removed).map_err(failed_to(action))?;
            }
        }
        Ok(())
    }

    async fn floating_ips(&self) -> Result<Vec<(u32, Ipv4Addr)>, KernelError> {
        let addresses = self.0.get_addresses().await.map_err(failed_to("list the addresses"))?;
        let shared = addresses.iter().filter(|address| is_floating_ip(address));
        let pair = |address: &nlink::netlink::messages::AddressMessage| {
            let IpAddr::V4(ip) = address.primary_address()? else { return None };
            Some((address.ifindex(), *ip))
        };
        Ok(shared.filter_map(pair).collect())
    }

    /// Makes an interface's IPv4 addresses and Bramble's routes match `desired`. Idempotent.
    pub(crate) async fn apply(
        &self,
        link: &Link,
        desired: &DesiredConfig,
    ) -> Result<(), KernelError> {
        let name = &link.name;
        let plan = AddressPlan::new(&self.addresses(link.index).await?, desired.address);
        for (address, prefix) in plan.remove {
            let action = format!("remove {address} from {name}");
            let removed = self.0.del_address_by_index(link.index, address.into(), prefix).await;
            ignore_not_found(removed).map_err(failed_to(action))?;
        }
        if let Some((address, prefix)) = desired.address {
            let broadcast = address | Ipv4Addr::from_bits(!crate::dhcp::message::mask(prefix));
            let mut config = Ipv4Address::with_index(link.index, address, prefix);
            if prefix < 31 {
                config = config.broadcast(broadcast);
            }
            if let Some(seconds) = desired.lifetime_s {
                config = config.valid_lifetime(seconds).preferred_lifetime(seconds);
            }
            let replaced = self.0.replace_address(config).await;
            replaced.map_err(failed_to(format!("assign {address} to {name}")))?;
        }
        let plan = RoutePlan::new(&self.routes(link.index).await?, desired);
        for route in plan.remove {
            let config = route_config(link.index, &route, false);
            let removed = self.0.del_route(config).await;
            let action = format!("remove the route to {} on {name}", route.destination);
            ignore_not_found(removed).map_err(failed_to(action))?;
        }
        for (route, is_on_link) in plan.add {
            let added = self.0.replace_route(route_config(link.index, &route, is_on_link)).await;
            let action = format!("route to {} via {} on {name}", route.destination, route.router);
            added.map_err(failed_to(action))?;
        }
        Ok(())
    }

    /// Bramble's routes through an interface.
    async fn routes(&self, index: u32) -> Result<Vec<KernelRoute>, KernelError> {
        let routes = self.0.get_routes_for_table(MAIN_TABLE).await;
        let routes = routes.map_err(failed_to("list the routes"))?;
        let managed_route = |route: &nlink::netlink::messages::RouteMessage| {
            if route.oif() != Some(index) || route.protocol() != RouteProtocol::Dhcp {
                return None;
            }
            let Some(IpAddr::V4(router)) = route.gateway() else { return None };
            let destination = match route.destination() {
                Some(IpAddr::V4(destination)) => *destination,
                Some(IpAddr::V6(_)) => return None,
                None => Ipv4Addr::UNSPECIFIED,
            };
            Some(KernelRoute {
                destination,
                prefix: route.dst_len(),
                router: *router,
                metric: route.priority().unwrap_or(0),
            })
        };
        Ok(routes.iter().filter_map(managed_route).collect())
    }
}

fn is_floating_ip(address: &nlink::netlink::messages::AddressMessage) -> bool {
    address.label() == Some(FLOATING_IP_LABEL)
}

/// Whether an address is valid beyond its own link.
pub(crate) fn is_global(address: &Ipv6Addr) -> bool {
    !address.is_unicast_link_local() && !address.is_loopback()
}

/// Bramble's routes have the protocol `dhcp`, so that it can identify them and leave other routes
/// alone.
fn route_config(index: u32, route: &KernelRoute, is_on_link: bool) -> Ipv4Route {
    let config = Ipv4Route::new(route.destination, route.prefix)
        .gateway(route.router)
        .dev_index(index)
        .metric(route.metric)
        .protocol(RouteProtocol::Dhcp);
    if is_on_link { config.onlink() } else { config }
}

fn ignore_not_found(
    result: Result<(), nlink::netlink::Error>,
) -> Result<(), nlink::netlink::Error> {
    match result {
        Err(error) if error.is_not_found() => Ok(()),
        result => result,
    }
}
