//! The tunnel to the other nodes, and the routes through it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use bramble_cluster::Subnet;
use nlink::{
    FdbEntryBuilder, Ipv4Address, Ipv4Route, Ipv6Address, Route, RuleBuilder,
    netlink::{
        Connection,
        link::VxlanLink,
        neigh::Neighbor,
        types::route::{RouteProtocol, RouteType},
    },
};

use super::{
    KernelError, PORT, TUNNEL, failed_to,
    plan::{MeshNode, Plan},
    routes::{MAIN, MeshRoute, ROUTE_PROTOCOL},
};
use crate::{
    linked::{MTU, OVERHEAD, RESOLVER},
    sysctl,
};

/// The VXLAN network identifier.
const NETWORK: u32 = 7420;
/// The minimum MTU for IPv6. Tunnel packets that still exceed the uplink's MTU are fragmented.
const IPV6_MTU: u32 = 1_280;
/// Routing rule priorities. Encapsulated packets inherit the inner packet's mark, so their rule
/// must come first.
const RULE_TUNNEL: u32 = 7_419;
const RULE_MARKED: u32 = 7_420;
/// A node's return routing table is this number plus the node's.
const TABLES: u32 = 74_200;

/// The VXLAN interface and its routes.
pub(super) struct Tunnel {
    kernel: Connection<Route>,
    /// The kernel's last known state.
    applied: AppliedState,
}

#[derive(Debug, Default)]
struct AppliedState {
    own: Option<MeshNode>,
    /// The interface by which the other nodes are reached, and the tunnel's MTU.
    uplink: Option<u32>,
    mtu: Option<u32>,
    nodes: BTreeMap<u16, MeshNode>,
    routes: BTreeMap<IpAddr, u16>,
    subnets: BTreeSet<Subnet>,
    /// The node's addresses on node-local networks.
    gateways: BTreeSet<IpAddr>,
    /// Whether IPv6 is configured.
    has_ipv6: bool,
    /// Whether routing rules or unreachable routes may have been deleted.
    needs_repair: bool,
}

/// The hardware address of a node's end of the tunnel: its last bytes are the node's number.
fn mac_address(number: u16) -> [u8; 6] {
    let [high, low] = number.to_be_bytes();
    [0x02, 0x62, 0, 0, high, low]
}

/// A node's firewall mark: the last four bytes of its MAC address, as an nftables register reads
/// them.
fn mark(number: u16) -> u32 {
    let [high, low] = number.to_be_bytes();
    u32::from_ne_bytes([0, 0, high, low])
}

impl Tunnel {
    /// Reads the state left by a previous daemon.
    pub(super) async fn open(kernel: Connection<Route>) -> Result<Self, KernelError> {
        let mut tunnel = Self { kernel, applied: AppliedState::default() };
        tunnel.applied = tunnel.read().await?;
        Ok(tunnel)
    }

    async fn read(&self) -> Result<AppliedState, KernelError> {
        let mut applied = AppliedState::default();
        let routes = self.kernel.get_routes_for_table(MAIN).await;
        for route in routes.map_err(failed_to("list the routes"))? {
            let Some(ip) = route.destination().copied() else { continue };
            if route.protocol() != RouteProtocol::from(ROUTE_PROTOCOL) {
                continue;
            }
            match route.gateway() {
                // Node number 0 forces the route to be rewritten.
                Some(_) => drop(applied.routes.insert(ip, 0)),
                None if route.route_type() == RouteType::Unreachable => {
                    applied.subnets.insert(Subnet::new(ip, route.dst_len()));
                }
                None => {}
            }
        }
        let rules =
            self.kernel.get_rules_v4().await.map_err(failed_to("list the routing rules"))?;
        for rule in rules.iter().filter(|rule| rule.priority() == RULE_TUNNEL) {
            if let Some([0, 0, high, low]) = rule.fwmark().map(u32::to_ne_bytes) {
                let number = u16::from_be_bytes([high, low]);
                let unspecified = Ipv4Addr::UNSPECIFIED;
                applied.nodes.insert(
                    number,
                    MeshNode { number, ip: unspecified, underlay: unspecified.into() },
                );
            }
        }
        let rules =
            self.kernel.get_rules_v6().await.map_err(failed_to("list the routing rules"))?;
        applied.has_ipv6 = rules.iter().any(|rule| rule.priority() == RULE_TUNNEL);
        Ok(applied)
    }

    /// Whether the subnet should have an unreachable route.
    pub(super) fn rejects(&self, subnet: Subnet) -> bool {
        self.applied.subnets.contains(&subnet)
    }

    /// Makes the next `extend` add all routing rules and unreachable routes again.
    pub(super) fn schedule_repair(&mut self) {
        self.applied.needs_repair = true;
    }

    async fn repair(&mut self) -> Result<(), KernelError> {
        if !std::mem::take(&mut self.applied.needs_repair) {
            return Ok(());
        }
        self.applied.subnets = self.read().await?.subnets;
        for number in self.applied.nodes.keys() {
            self.add_rules(reply_rules(RuleBuilder::v4(), *number)).await?;
            if self.applied.has_ipv6 {
                self.add_rules(reply_rules(RuleBuilder::v6(), *number)).await?;
            }
        }
        Ok(())
    }

    /// Adds the parts of the plan that the kernel lacks.
    pub(super) async fn extend(&mut self, plan: &Plan) -> Result<(), KernelError> {
        let Some(own) = plan.own else { return Ok(()) };
        let is_own_new = self.applied.own != Some(own);
        if is_own_new {
            self.set_own(own, plan).await?;
        }
        self.update_mtu().await?;
        self.repair().await?;
        let is_ipv6_new = plan.has_ipv6() && (is_own_new || !self.applied.has_ipv6);
        if is_ipv6_new {
            // Also keeps accepting router advertisements, which forwarding would disable.
            let routes = sysctl::route_ipv6(TUNNEL);
            routes.map_err(|error| failed_to("enable IPv6 forwarding")(error.into()))?;
        }
        for node in plan.nodes.values() {
            let is_new = self.applied.nodes.get(&node.number) != Some(node);
            if is_new {
                self.add_node(node).await?;
            }
            if is_ipv6_new || (is_new && plan.has_ipv6()) {
                self.add_node_by_ipv6(node).await?;
            }
            self.applied.nodes.insert(node.number, *node);
        }
        self.applied.has_ipv6 |= is_ipv6_new;
        for subnet in plan.unrouted().difference(&self.applied.subnets.clone()) {
            let replaced = MeshRoute::unreachable(*subnet).replace(&self.kernel).await;
            replaced.map_err(failed_to(format!("add an unreachable route for {subnet}")))?;
            self.applied.subnets.insert(*subnet);
        }
        for ip in plan.gateways.difference(&self.applied.gateways.clone()) {
            let added = match ip {
                IpAddr::V4(ip) => {
                    self.kernel.replace_address(Ipv4Address::new(TUNNEL, *ip, 32)).await
                }
                IpAddr::V6(ip) => {
                    let address = Ipv6Address::new(TUNNEL, *ip, 128).nodad();
                    self.kernel.replace_address(address).await
                }
            };
            added.map_err(failed_to(format!("assign the address {ip} to the node")))?;
            self.applied.gateways.insert(*ip);
        }
        for (ip, number) in &plan.routes {
            if self.applied.routes.get(ip) == Some(number) {
                continue;
            }
            let Some(node) = plan.nodes.get(number) else { continue };
            let gateway = match ip {
                IpAddr::V4(_) => node.ip.into(),
                IpAddr::V6(_) => node.link_local().into(),
            };
            let route = MeshRoute {
                gateway: Some(gateway),
                ..MeshRoute::through(host_subnet(*ip), TUNNEL)
            };
            let replaced = route.replace(&self.kernel).await;
            replaced.map_err(failed_to(format!("route to {ip} via node {}", node.ip)))?;
            self.applied.routes.insert(*ip, *number);
        }
        Ok(())
    }

    /// Configures this node's end of the tunnel.
    async fn set_own(&mut self, own: MeshNode, plan: &Plan) -> Result<(), KernelError> {
        self.create(own).await?;
        self.remove_old_node_routes(plan).await?;
        let address = self.kernel.get_address_by_ip(own.underlay).await;
        let address = address.map_err(failed_to("read the node's address"))?;
        // A replaced interface has taken its routes and neighbours with it.
        self.applied = AppliedState {
            own: Some(own),
            uplink: address.map(|address| address.ifindex()),
            gateways: self.gateways(own).await?,
            needs_repair: self.applied.needs_repair,
            ..self.read().await?
        };
        Ok(())
    }

    /// Removes everything that is not in the plan.
    pub(super) async fn trim(&mut self, plan: &Plan) -> Result<(), KernelError> {
        let stale = self.applied.routes.keys().filter(|ip| !plan.routes.contains_key(ip));
        for ip in stale.copied().collect::<Vec<_>>() {
            // Matches any next hop.
            let removed = MeshRoute::through(host_subnet(ip), TUNNEL).remove(&self.kernel).await;
            removed.map_err(failed_to(format!("remove the route to {ip}")))?;
            self.applied.routes.remove(&ip);
        }
        for subnet in self.applied.subnets.difference(&plan.unrouted()).copied().collect::<Vec<_>>()
        {
            // If the subnet is still planned, a route through a device has replaced this one.
            if !plan.subnets.contains(&subnet) {
                let removed = MeshRoute::unreachable(subnet).remove(&self.kernel).await;
                removed.map_err(failed_to(format!("remove the route to {subnet}")))?;
            }
            self.applied.subnets.remove(&subnet);
        }
        for ip in self.applied.gateways.difference(&plan.gateways).copied().collect::<Vec<_>>() {
            let prefix = host_subnet(ip).prefix();
            let removed = self.kernel.del_address_if_exists(TUNNEL, ip, prefix).await;
            removed.map_err(failed_to(format!("remove the address {ip} from the node")))?;
            self.applied.gateways.remove(&ip);
        }
        let is_ipv6_gone = self.applied.has_ipv6 && !plan.has_ipv6();
        for number in self.applied.nodes.keys().copied().collect::<Vec<_>>() {
            let is_gone = !plan.nodes.contains_key(&number);
            if self.applied.has_ipv6 && (is_gone || is_ipv6_gone) {
                self.remove_rules(reply_rules(RuleBuilder::v6(), number)).await?;
            }
            if is_gone {
                self.remove_rules(reply_rules(RuleBuilder::v4(), number)).await?;
                self.applied.nodes.remove(&number);
            }
        }
        if is_ipv6_gone {
            self.applied.has_ipv6 = false;
        }
        if plan.own.is_none() {
            self.tear_down().await?;
            self.applied = AppliedState::default();
        }
        Ok(())
    }

    async fn create(&self, own: MeshNode) -> Result<(), KernelError> {
        let link = self.kernel.get_link_by_name(TUNNEL).await;
        let link = link.map_err(failed_to("inspect the tunnel"))?;
        let is_ours = |address: &[u8]| address == mac_address(own.number);
        if link.as_ref().is_some_and(|link| !link.address().is_some_and(is_ours)) {
            let removed = self.kernel.del_link_if_exists(TUNNEL).await;
            removed.map_err(failed_to("replace the tunnel"))?;
        }
        if !link.is_some_and(|link| link.address().is_some_and(is_ours)) {
            let link = VxlanLink::new(TUNNEL, NETWORK).port(PORT).learning(false);
            let added = self.kernel.add_link(link.mtu(MTU).address(mac_address(own.number))).await;
            added.map_err(failed_to("create the tunnel to the other nodes"))?;
        }
        if nlink::netlink::sysctl::get("net.ipv4.ip_forward").is_ok_and(|value| value == "0") {
            tracing::info!("enabling IPv4 forwarding on all interfaces");
        }
        // The tunnel carries external client addresses, and replies to this node's loopback.
        for (name, value) in [
            ("ip_forward", "1"),
            ("conf/bramble0/rp_filter", "0"),
            ("conf/bramble0/route_localnet", "1"),
        ] {
            sysctl::write_ipv4(name, value)
                .map_err(|error| failed_to("enable IP forwarding")(error.into()))?;
        }
        let address = self.kernel.replace_address(Ipv4Address::new(TUNNEL, own.ip, 32)).await;
        address.map_err(failed_to("assign the tunnel's address"))?;
        let resolver = self.kernel.replace_address(Ipv4Address::new(TUNNEL, RESOLVER.0, 32)).await;
        resolver.map_err(failed_to("assign the resolver's address"))?;
        let up = self.kernel.set_link_up(TUNNEL).await;
        up.map_err(failed_to("open the tunnel"))
    }

    /// Sets the tunnel's MTU to fit the uplink. Senders adapt through path MTU discovery.
    async fn update_mtu(&mut self) -> Result<(), KernelError> {
        let Some(uplink) = self.applied.uplink else { return Ok(()) };
        let link = self.kernel.get_link_by_index(uplink).await;
        let uplink_mtu = link.map_err(failed_to("inspect the uplink"))?.and_then(|link| link.mtu());
        let mtu = uplink_mtu.map_or(MTU, |it| it.saturating_sub(OVERHEAD).clamp(IPV6_MTU, MTU));
        if self.applied.mtu.replace(mtu) != Some(mtu) {
            let set = self.kernel.set_link_mtu(TUNNEL, mtu).await;
            set.map_err(failed_to("set the tunnel's MTU"))?;
        }
        Ok(())
    }

    /// The additional addresses that a previous daemon assigned to the tunnel.
    async fn gateways(&self, own: MeshNode) -> Result<BTreeSet<IpAddr>, KernelError> {
        let addresses = self.kernel.get_addresses_by_name(TUNNEL).await;
        let addresses = addresses.map_err(failed_to("inspect the tunnel's addresses"))?;
        let ips = addresses.iter().filter_map(|address| address.address().copied());
        let is_gateway = |ip: &IpAddr| match ip {
            IpAddr::V4(ip) => *ip != own.ip && *ip != RESOLVER.0,
            IpAddr::V6(ip) => !ip.is_unicast_link_local(),
        };
        Ok(ips.filter(is_gateway).collect())
    }

    /// Removes the routes to node addresses of a replaced ingress network, which may be LAN
    /// addresses.
    async fn remove_old_node_routes(&self, plan: &Plan) -> Result<(), KernelError> {
        let routes = super::routes::through(&self.kernel, TUNNEL).await;
        for to in routes.map_err(failed_to("list the routes"))? {
            if !plan.subnets.iter().any(|subnet| subnet.contains_subnet(to)) {
                let removed = MeshRoute::through(to, TUNNEL).remove(&self.kernel).await;
                removed.map_err(failed_to(format!("remove the route to {to}")))?;
            }
        }
        Ok(())
    }

    async fn tear_down(&self) -> Result<(), KernelError> {
        let removed = self.kernel.del_link_if_exists(TUNNEL).await;
        removed.map(drop).map_err(failed_to("remove the tunnel"))
    }

    async fn add_node(&self, node: &MeshNode) -> Result<(), KernelError> {
        let action = || format!("reach node {} through the tunnel", node.underlay);
        let hardware = mac_address(node.number);
        let route =
            FdbEntryBuilder::new(hardware).dev(TUNNEL).dst(node.underlay).self_().permanent();
        self.kernel.replace_fdb(route).await.map_err(failed_to(action()))?;
        let neighbour = Neighbor::new_v4(TUNNEL, node.ip).lladdr(hardware).permanent();
        self.kernel.replace_neighbor(neighbour).await.map_err(failed_to(action()))?;
        let to_node = Ipv4Route::new(node.ip, 32).dev(TUNNEL).protocol(ROUTE_PROTOCOL.into());
        self.kernel.replace_route(to_node).await.map_err(failed_to(action()))?;
        let return_route = Ipv4Route::default_route().gateway(node.ip).dev(TUNNEL).onlink();
        let return_route =
            return_route.table(TABLES + u32::from(node.number)).protocol(ROUTE_PROTOCOL.into());
        self.kernel.replace_route(return_route).await.map_err(failed_to(action()))?;
        self.add_rules(reply_rules(RuleBuilder::v4(), node.number)).await
    }

    async fn add_node_by_ipv6(&self, node: &MeshNode) -> Result<(), KernelError> {
        let action = || format!("reach node {} through the tunnel over IPv6", node.underlay);
        let neighbour = Neighbor::new_v6(TUNNEL, node.link_local());
        let neighbour = neighbour.lladdr(mac_address(node.number)).permanent();
        self.kernel.replace_neighbor(neighbour).await.map_err(failed_to(action()))?;
        let return_route = MeshRoute {
            gateway: Some(node.link_local().into()),
            table: TABLES + u32::from(node.number),
            ..MeshRoute::through(Subnet::new(Ipv6Addr::UNSPECIFIED.into(), 0), TUNNEL)
        };
        return_route.replace(&self.kernel).await.map_err(failed_to(action()))?;
        self.add_rules(reply_rules(RuleBuilder::v6(), node.number)).await
    }

    async fn remove_rules(&self, rules: [RuleBuilder; 2]) -> Result<(), KernelError> {
        for rule in rules.into_iter().rev() {
            self.kernel
                .del_rule_if_exists(rule)
                .await
                .map_err(failed_to("remove a routing rule"))?;
        }
        Ok(())
    }

    async fn add_rules(&self, rules: [RuleBuilder; 2]) -> Result<(), KernelError> {
        for rule in rules {
            if let Err(error) = self.kernel.add_rule(rule).await
                && !error.is_already_exists()
            {
                return Err(failed_to("add a routing rule")(error));
            }
        }
        Ok(())
    }
}

/// The subnet of one address.
fn host_subnet(ip: IpAddr) -> Subnet {
    Subnet::new(ip, if ip.is_ipv4() { 32 } else { 128 })
}

/// Rules that route replies back through the node where the connection entered, and the
/// encapsulated packets by the main table. The latter are matched by input interface, because a
/// port match would make the kernel dissect every packet.
fn reply_rules(family: RuleBuilder, number: u16) -> [RuleBuilder; 2] {
    let marked = family.fwmark(mark(number)).protocol(ROUTE_PROTOCOL);
    [
        marked.clone().priority(RULE_TUNNEL).iif("lo").table(MAIN),
        marked.priority(RULE_MARKED).table(TABLES + u32::from(number)),
    ]
}
