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
const TEMPORARY_NAME: &str = "bramble-new";
/// How long a booting node may take to get an address, even a link-local one.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(15);
const ADDRESS_POLL: Duration = Duration::from_millis(200);

/// A container's veth link.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VethEndpoints<'a> {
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
    NoSubnetAddress {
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
    veth: VethEndpoints<'_>,
    interfaces: &[LanInterface],
) -> Result<(), LanLinkError> {
    if interfaces.is_empty() {
        return Ok(());
    }
    let host = Connection::<Route>::new().map_err(failed_to("open a netlink socket"))?;
    let inside = Connection::<Route>::new_in(namespace).map_err(failed_to("open the namespace"))?;
    route_replies_via_veth(&inside, veth).await?;
    for (index, interface) in interfaces.iter().enumerate() {
        let IpAddr::V4(ip) = interface.ip else { continue };
        let name = format!("eth{}", index + 1);
        let parent = parent(&host, interface).await?;
        create_interface(&host, namespace, interface, ip, parent).await?;
        let renamed = inside.set_link_name(TEMPORARY_NAME, &name).await;
        renamed.map_err(failed_to("rename a LAN interface"))?;
        // Neighbours may have a stale ARP entry for the address.
        let settings = [(format!("net.ipv4.conf.{name}.arp_notify"), "1")];
        let settings = settings.each_ref().map(|(name, value)| (name.as_str(), *value));
        let set = namespace::set_sysctls_path(namespace, &settings);
        set.map_err(failed_to("configure a LAN interface"))?;
        let address = Ipv4Address::new(name.as_str(), ip, interface.subnet.prefix());
        inside.add_address(address).await.map_err(failed_to("assign a LAN address"))?;
        let up = inside.set_link_up(name.as_str()).await;
        up.map_err(failed_to("bring up a LAN interface"))?;
        if let Some(IpAddr::V4(gateway)) = interface.gateway {
            let route = Ipv4Route::default_route().gateway(gateway).dev(name.as_str()).prefsrc(ip);
            let replaced = inside.replace_route(route).await;
            replaced.map_err(failed_to("add a route via the LAN gateway"))?;
        }
        add_node_routes(&host, &inside, veth, ip, parent).await?;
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
async fn create_interface(
    host: &Connection<Route>,
    namespace: &Path,
    interface: &LanInterface,
    ip: Ipv4Addr,
    parent: u32,
) -> Result<(), LanLinkError> {
    let namespace = namespace::open_path(namespace).map_err(failed_to("open the namespace"))?;
    let created = match interface.driver {
        NetworkDriver::Ipvlan => {
            let link = IpvlanLink::with_parent_index(TEMPORARY_NAME, parent).mode(IpvlanMode::L2);
            host.add_link(link.netns(&namespace)).await
        }
        NetworkDriver::Macvlan | NetworkDriver::Mesh => {
            // Derive the MAC from the IP address, as Docker does, so the router sees one device.
            let [a, b, c, d] = ip.octets();
            let link = MacvlanLink::with_parent_index(TEMPORARY_NAME, parent)
                .address([2, 0x42, a, b, c, d]);
            host.add_link(link.netns(&namespace)).await
        }
    };
    created.map_err(failed_to("create a LAN interface"))
}

/// The index of a network's parent interface.
async fn parent(host: &Connection<Route>, interface: &LanInterface) -> Result<u32, LanLinkError> {
    let addresses = node_addresses(host).await?;
    if !interface.parent.is_empty() {
        let link = host.get_link_by_name(interface.parent.as_str()).await;
        let link = link.map_err(failed_to("find the parent LAN interface"))?;
        let missing = || LanLinkError::NoParent { name: interface.parent.clone() };
        return link.map(|link| link.ifindex()).ok_or_else(missing);
    }
    let found = addresses.iter().find(|(_, ip)| interface.subnet.contains((*ip).into()));
    // Without any lease the subnet is unknown, and this container may be the DHCP server.
    let found = found.or_else(|| {
        addresses.first().filter(|_| addresses.iter().all(|(_, ip)| ip.is_link_local()))
    });
    found.map(|(index, _)| *index).ok_or(LanLinkError::NoSubnetAddress { subnet: interface.subnet })
}

/// The node's own IPv4 addresses, each with its interface. Waits for the first one, because tasks
/// can start before it is assigned.
async fn node_addresses(node: &Connection<Route>) -> Result<Vec<(u32, Ipv4Addr)>, LanLinkError> {
    let deadline = Instant::now() + ADDRESS_TIMEOUT;
    loop {
        let all = node.get_addresses().await.map_err(failed_to("find the parent LAN interface"))?;
        let is_mesh =
            |label: &str| label.starts_with("bramble") || label.starts_with(crate::linked::PREFIX);
        let local = all.iter().filter(|it| !it.label().is_some_and(is_mesh));
        let local = Vec::from_iter(local.filter_map(|it| match it.address()? {
            IpAddr::V4(ip) if !ip.is_loopback() => Some((it.ifindex(), *ip)),
            _ => None,
        }));
        if !local.is_empty() || Instant::now() >= deadline {
            return Ok(local);
        }
        tokio::time::sleep(ADDRESS_POLL).await;
    }
}

/// Routes replies from mesh addresses through the node, even if the client is on the LAN.
async fn route_replies_via_veth(
    inside: &Connection<Route>,
    veth: VethEndpoints<'_>,
) -> Result<(), LanLinkError> {
    let route = Ipv4Route::default_route().gateway(veth.gateway).dev(veth.inside).onlink();
    let added = inside.add_route(route.table(TABLE)).await;
    added.map_err(failed_to("add a return route via the node"))?;
    for ip in veth.ips {
        let rule = RuleBuilder::v4().priority(PRIORITY).from_v4(*ip, 32).table(TABLE);
        inside.add_rule(rule).await.map_err(failed_to("add a return route via the node"))?;
    }
    Ok(())
}

/// Lets the node and the container reach each other at their LAN addresses.
async fn add_node_routes(
    host: &Connection<Route>,
    inside: &Connection<Route>,
    veth: VethEndpoints<'_>,
    ip: Ipv4Addr,
    parent: u32,
) -> Result<(), LanLinkError> {
    let failed_to = || failed_to("add a route between the node and a LAN address");
    let to_container = Ipv4Route::new(ip, 32).dev(veth.outside).scope(RouteScope::Link);
    host.replace_route(to_container).await.map_err(failed_to())?;
    let local = host.get_addresses_by_index(parent).await.map_err(failed_to())?;
    for address in local {
        let Some(IpAddr::V4(local)) = address.address() else { continue };
        let route = Ipv4Route::new(*local, 32).gateway(veth.gateway).dev(veth.inside).onlink();
        inside.replace_route(route.prefsrc(ip)).await.map_err(failed_to())?;
    }
    Ok(())
}

fn failed_to(action: &'static str) -> impl Fn(nlink::netlink::Error) -> LanLinkError {
    move |source| LanLinkError::Kernel { action, source }
}
