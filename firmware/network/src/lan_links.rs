//! Macvlan and ipvlan interfaces, which put containers directly on the LAN.
//!
//! The container keeps its veth link, which carries published ports and all traffic from its mesh
//! addresses. Traffic between node and container uses it too, because the kernel isolates a macvlan
//! or ipvlan interface from its parent.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::Path,
    time::{Duration, Instant},
};

use bramble_cluster::{LanInterface, NetworkDriver, Subnet};
use nlink::{
    Ipv4Address, Ipv4Route, Route, RuleBuilder,
    netlink::{
        Connection,
        link::{IpvlanLink, IpvlanMode, LinkCreateExt, MacvlanLink},
        namespace,
        types::route::RouteScope,
    },
};

/// The container's routing table for mesh source addresses, and the priority of its rules.
const TABLE: u32 = 74;
const PRIORITY: u32 = 7_420;
/// The temporary name of a new interface.
const NEW: &str = "bramble-new";
/// How long a booting node may take to get an address, even a link-local one.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(15);
const ADDRESS_POLL: Duration = Duration::from_millis(200);

/// A container's veth link.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cable<'a> {
    /// The interface on the node.
    pub(crate) outside: &'a str,
    /// The interface in the container.
    pub(crate) inside: &'a str,
    /// The node, as the container's gateway.
    pub(crate) gateway: Ipv4Addr,
    /// The container's addresses on the mesh.
    pub(crate) ips: &'a [Ipv4Addr],
}

/// A container could not be attached to the LAN.
#[derive(Debug, thiserror::Error)]
pub enum LanLinkError {
    /// The node has no interface on the network's subnet.
    #[error(
        "this node has no address on {subnet}: create the network with `-o parent=INTERFACE`, or \
         constrain its tasks to nodes on that subnet"
    )]
    Elsewhere {
        /// The network's subnet.
        subnet: Subnet,
    },
    /// The parent interface does not exist.
    #[error("this node has no interface {name}, specified by the network's `parent` option")]
    NoParent {
        /// The interface name.
        name: String,
    },
    /// A netlink request failed.
    #[error("cannot {action}")]
    Kernel {
        /// The operation that failed.
        action: &'static str,
        /// The cause.
        #[source]
        source: nlink::netlink::Error,
    },
}

/// Adds one interface per network to a container's namespace, starting with `eth1`.
pub(crate) async fn join(
    namespace: &Path,
    cable: Cable<'_>,
    places: &[LanInterface],
) -> Result<(), LanLinkError> {
    if places.is_empty() {
        return Ok(());
    }
    let host = Connection::<Route>::new().map_err(explain("open a netlink socket"))?;
    let inside = Connection::<Route>::new_in(namespace).map_err(explain("open the namespace"))?;
    route_replies_via_veth(&inside, cable).await?;
    for (index, place) in places.iter().enumerate() {
        let IpAddr::V4(ip) = place.ip else { continue };
        let name = format!("eth{}", index + 1);
        let parent = parent(&host, place).await?;
        make(&host, namespace, place, ip, parent).await?;
        let renamed = inside.set_link_name(NEW, &name).await;
        renamed.map_err(explain("rename a LAN interface"))?;
        // Neighbours may have a stale ARP entry for the address.
        let settings = [(format!("net.ipv4.conf.{name}.arp_notify"), "1")];
        let settings = settings.each_ref().map(|(name, value)| (name.as_str(), *value));
        let set = namespace::set_sysctls_path(namespace, &settings);
        set.map_err(explain("configure a LAN interface"))?;
        let address = Ipv4Address::new(name.as_str(), ip, place.subnet.prefix());
        inside.add_address(address).await.map_err(explain("assign a LAN address"))?;
        let up = inside.set_link_up(name.as_str()).await;
        up.map_err(explain("bring up a LAN interface"))?;
        if let Some(IpAddr::V4(gateway)) = place.gateway {
            let route = Ipv4Route::default_route().gateway(gateway).dev(name.as_str()).prefsrc(ip);
            let replaced = inside.replace_route(route).await;
            replaced.map_err(explain("add a route via the LAN gateway"))?;
        }
        meet_node(&host, &inside, cable, ip, parent).await?;
    }
    Ok(())
}

/// Removes a namespace's LAN interfaces, which would otherwise last as long as any process in it.
pub(crate) async fn leave(inside: &Connection<Route>) -> Result<(), nlink::netlink::Error> {
    for link in inside.get_links().await? {
        if matches!(link.kind(), Some("macvlan" | "ipvlan")) {
            inside.del_link_by_index(link.ifindex()).await?;
        }
    }
    Ok(())
}

/// Creates the interface directly in the namespace, so that an interruption leaks nothing.
async fn make(
    host: &Connection<Route>,
    namespace: &Path,
    place: &LanInterface,
    ip: Ipv4Addr,
    parent: u32,
) -> Result<(), LanLinkError> {
    let namespace = namespace::open_path(namespace).map_err(explain("open the namespace"))?;
    let made = match place.driver {
        NetworkDriver::Ipvlan => {
            let link = IpvlanLink::with_parent_index(NEW, parent).mode(IpvlanMode::L2);
            host.add_link(link.netns(&namespace)).await
        }
        NetworkDriver::Macvlan | NetworkDriver::Mesh => {
            // Derive the MAC from the IP address, as Docker does, so the router sees one device.
            let [a, b, c, d] = ip.octets();
            let link = MacvlanLink::with_parent_index(NEW, parent).address([2, 0x42, a, b, c, d]);
            host.add_link(link.netns(&namespace)).await
        }
    };
    made.map_err(explain("create a LAN interface"))
}

/// The index of a network's parent interface.
async fn parent(host: &Connection<Route>, place: &LanInterface) -> Result<u32, LanLinkError> {
    let addresses = node_addresses(host).await?;
    if !place.parent.is_empty() {
        let link = host.get_link_by_name(place.parent.as_str()).await;
        let link = link.map_err(explain("find the parent LAN interface"))?;
        let missing = || LanLinkError::NoParent { name: place.parent.clone() };
        return link.map(|link| link.ifindex()).ok_or_else(missing);
    }
    let found = addresses.iter().find(|(_, ip)| place.subnet.contains((*ip).into()));
    // Without any lease the subnet is unknown, and this container may be the DHCP server.
    let found = found.or_else(|| {
        addresses.first().filter(|_| addresses.iter().all(|(_, ip)| ip.is_link_local()))
    });
    found.map(|(index, _)| *index).ok_or(LanLinkError::Elsewhere { subnet: place.subnet })
}

/// The node's own IPv4 addresses, each with its interface. Waits for the first one, because tasks
/// can start before it is assigned.
async fn node_addresses(node: &Connection<Route>) -> Result<Vec<(u32, Ipv4Addr)>, LanLinkError> {
    let deadline = Instant::now() + ADDRESS_TIMEOUT;
    loop {
        let all = node.get_addresses().await.map_err(explain("find the parent LAN interface"))?;
        let is_mesh =
            |label: &str| label.starts_with("bramble") || label.starts_with(crate::linked::PREFIX);
        let own = all.iter().filter(|it| !it.label().is_some_and(is_mesh));
        let own = Vec::from_iter(own.filter_map(|it| match it.address()? {
            IpAddr::V4(ip) if !ip.is_loopback() => Some((it.ifindex(), *ip)),
            _ => None,
        }));
        if !own.is_empty() || Instant::now() >= deadline {
            return Ok(own);
        }
        tokio::time::sleep(ADDRESS_POLL).await;
    }
}

/// Routes replies from mesh addresses through the node, even if the client is on the LAN.
async fn route_replies_via_veth(
    inside: &Connection<Route>,
    cable: Cable<'_>,
) -> Result<(), LanLinkError> {
    let route = Ipv4Route::default_route().gateway(cable.gateway).dev(cable.inside).onlink();
    let added = inside.add_route(route.table(TABLE)).await;
    added.map_err(explain("add a return route via the node"))?;
    for ip in cable.ips {
        let rule = RuleBuilder::v4().priority(PRIORITY).from_v4(*ip, 32).table(TABLE);
        inside.add_rule(rule).await.map_err(explain("add a return route via the node"))?;
    }
    Ok(())
}

/// Lets the node and the container reach each other at their LAN addresses.
async fn meet_node(
    host: &Connection<Route>,
    inside: &Connection<Route>,
    cable: Cable<'_>,
    ip: Ipv4Addr,
    parent: u32,
) -> Result<(), LanLinkError> {
    let explain = || explain("add a route between the node and a LAN address");
    let to_container = Ipv4Route::new(ip, 32).dev(cable.outside).scope(RouteScope::Link);
    host.replace_route(to_container).await.map_err(explain())?;
    let own = host.get_addresses_by_index(parent).await.map_err(explain())?;
    for address in own {
        let Some(IpAddr::V4(own)) = address.address() else { continue };
        let route = Ipv4Route::new(*own, 32).gateway(cable.gateway).dev(cable.inside).onlink();
        inside.replace_route(route.prefsrc(ip)).await.map_err(explain())?;
    }
    Ok(())
}

fn explain(action: &'static str) -> impl Fn(nlink::netlink::Error) -> LanLinkError {
    move |source| LanLinkError::Kernel { action, source }
}
