//! The mesh's routes, of either family.

use std::{collections::BTreeSet, net::IpAddr};

use bramble_cluster::Subnet;
use nlink::{
    Ipv4Route, Ipv6Route, Route,
    netlink::{
        Connection, Error,
        types::route::{RouteProtocol, RouteScope, RouteType},
    },
};

/// The routing protocol ID that marks Bramble's routes and rules.
pub(super) const ROUTE_PROTOCOL: u8 = 74;
/// The main routing table.
pub(super) const MAIN: u32 = 254;

/// A route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MeshRoute {
    pub(super) to: Subnet,
    /// The output interface, or `None` for an unreachable route.
    pub(super) device: Option<&'static str>,
    /// The next hop.
    pub(super) gateway: Option<IpAddr>,
    pub(super) table: u32,
}

macro_rules! route {
    ($route:ident, $family:ident, $spec:expr, $first:expr) => {{
        let route = $route::new($first, $spec.to.prefix()).protocol(ROUTE_PROTOCOL.into());
        let route = route.table($spec.table);
        match ($spec.device, $spec.gateway) {
            (Some(device), Some(IpAddr::$family(gateway))) => {
                route.gateway(gateway).dev(device).onlink()
            }
            (Some(device), _) => route.dev(device),
            (None, _) => route.route_type(RouteType::Unreachable),
        }
    }};
}

impl MeshRoute {
    /// An unreachable route, which keeps traffic from leaking to the LAN router.
    pub(super) const fn unreachable(to: Subnet) -> Self {
        Self { to, device: None, gateway: None, table: MAIN }
    }

    pub(super) const fn through(to: Subnet, device: &'static str) -> Self {
        Self { to, device: Some(device), gateway: None, table: MAIN }
    }

    /// Adds the route, replacing any other for the destination.
    pub(super) async fn replace(&self, kernel: &Connection<Route>) -> Result<(), Error> {
        match self.to.first() {
            IpAddr::V4(first) => kernel.replace_route(route!(Ipv4Route, V4, self, first)).await,
            IpAddr::V6(first) => kernel.replace_route(route!(Ipv6Route, V6, self, first)).await,
        }
    }

    /// Removes the route, if it is there.
    pub(super) async fn remove(&self, kernel: &Connection<Route>) -> Result<(), Error> {
        let removed = match self.to.first() {
            IpAddr::V4(first) => {
                // Matches any scope.
                let route = route!(Ipv4Route, V4, self, first).scope(RouteScope::Nowhere);
                kernel.del_route_if_exists(route).await
            }
            IpAddr::V6(first) => {
                kernel.del_route_if_exists(route!(Ipv6Route, V6, self, first)).await
            }
        };
        removed.map(drop)
    }
}

/// The destinations of Bramble's routes through `device`.
pub(super) async fn through(
    kernel: &Connection<Route>,
    device: &str,
) -> Result<BTreeSet<Subnet>, Error> {
    let Some(link) = kernel.get_link_by_name(device).await? else { return Ok(BTreeSet::new()) };
    let routes = kernel.get_routes_for_table(MAIN).await?;
    let ours = routes.iter().filter(|route| {
        route.protocol() == RouteProtocol::from(ROUTE_PROTOCOL)
            && route.oif() == Some(link.ifindex())
    });
    Ok(ours.filter_map(|it| Some(Subnet::new(*it.destination()?, it.dst_len()))).collect())
}
