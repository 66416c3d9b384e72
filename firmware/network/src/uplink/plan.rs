//! Computes the changes that give an interface its desired address and routes.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use crate::dhcp::message::mask;

/// An interface's desired state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DesiredConfig {
    /// The address and prefix length.
    pub(crate) address: Option<(Ipv4Addr, u8)>,
    /// The address lifetime, or `None` for permanent.
    pub(crate) lifetime_s: Option<u32>,
    /// Destination, prefix and router.
    pub(crate) routes: Vec<(Ipv4Addr, u8, Ipv4Addr)>,
    /// The route metric. The kernel prefers the lowest.
    pub(crate) metric: u32,
}

/// A route that Bramble manages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KernelRoute {
    pub(crate) destination: Ipv4Addr,
    pub(crate) prefix: u8,
    pub(crate) router: Ipv4Addr,
    pub(crate) metric: u32,
}

/// The addresses to remove.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AddressPlan {
    pub(crate) remove: Vec<(Ipv4Addr, u8)>,
}

impl AddressPlan {
    /// Compares current and desired IPv4 addresses. The kernel manages IPv6.
    pub(crate) fn new(current: &[(IpAddr, u8)], desired: Option<(Ipv4Addr, u8)>) -> Self {
        let obsolete = |(address, prefix): &(IpAddr, u8)| match address {
            IpAddr::V4(address) => Some((*address, *prefix)).filter(|pair| Some(*pair) != desired),
            IpAddr::V6(_) => None,
        };
        Self { remove: current.iter().filter_map(obsolete).collect() }
    }
}

/// The routes to remove and add.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RoutePlan {
    pub(crate) remove: Vec<KernelRoute>,
    /// Each with its `onlink` flag, set if the router is outside the subnet. Routes that other
    /// routers depend on come first.
    pub(crate) add: Vec<(KernelRoute, bool)>,
}

impl RoutePlan {
    /// Compares our routes through an interface with those that it should have.
    pub(crate) fn new(current: &[KernelRoute], desired: &DesiredConfig) -> Self {
        let metric = desired.metric;
        let route = |(destination, prefix, router): &(Ipv4Addr, u8, Ipv4Addr)| KernelRoute {
            destination: *destination,
            prefix: *prefix,
            router: *router,
            metric,
        };
        let target: BTreeSet<KernelRoute> =
            desired.address.iter().flat_map(|_| desired.routes.iter().map(route)).collect();
        let remove = current.iter().filter(|route| !target.contains(route)).copied().collect();
        let missing = target.iter().filter(|route| !current.contains(route));
        let is_on_link = |route: &KernelRoute| {
            desired.address.is_some_and(|(address, prefix)| {
                (address.to_bits() ^ route.router.to_bits()) & mask(prefix) != 0
            })
        };
        let mut add: Vec<_> = missing.map(|route| (*route, is_on_link(route))).collect();
        add.sort_by_key(|(route, _)| std::cmp::Reverse(route.prefix));
        Self { remove, add }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::{AddressPlan, DesiredConfig, KernelRoute, RoutePlan};

    const ME: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 9);
    const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
    const ANYWHERE: Ipv4Addr = Ipv4Addr::UNSPECIFIED;

    fn desired_config() -> DesiredConfig {
        let routes = vec![(ANYWHERE, 0, ROUTER)];
        DesiredConfig { address: Some((ME, 24)), lifetime_s: None, routes, metric: 100 }
    }

    #[test]
    fn a_matching_configuration_is_unchanged() {
        let current =
            [(IpAddr::V4(ME), 24), (IpAddr::V6([0xfe80, 0, 0, 0, 0, 0, 0, 1].into()), 64)];
        assert_eq!(AddressPlan::new(&current, desired_config().address).remove, []);
        let route = KernelRoute { destination: ANYWHERE, prefix: 0, router: ROUTER, metric: 100 };
        let plan = RoutePlan::new(&[route], &desired_config());
        assert_eq!(plan, RoutePlan { remove: vec![], add: vec![] });
    }

    #[test]
    fn an_old_address_and_route_are_replaced() {
        let old = Ipv4Addr::new(10, 0, 0, 8);
        let current = [(IpAddr::V4(old), 24), (IpAddr::V4(ME), 16)];
        assert_eq!(
            AddressPlan::new(&current, desired_config().address).remove,
            [(old, 24), (ME, 16)]
        );
        let stale = KernelRoute { destination: ANYWHERE, prefix: 0, router: old, metric: 100 };
        let plan = RoutePlan::new(&[stale], &desired_config());
        assert_eq!(plan.remove, [stale]);
        assert_eq!(plan.add.len(), 1);
    }

    #[test]
    fn a_router_outside_the_subnet_is_marked_onlink() {
        let mut desired = desired_config();
        desired.routes = vec![(ANYWHERE, 0, [192, 168, 0, 1].into()), (ANYWHERE, 0, ROUTER)];
        let add = RoutePlan::new(&[], &desired).add;
        let flags: Vec<_> = add.iter().map(|(route, flag)| (route.router, *flag)).collect();
        assert_eq!(flags, [(ROUTER, false), ([192, 168, 0, 1].into(), true)]);
    }

    #[test]
    fn without_an_address_there_are_no_routes() {
        let none = DesiredConfig { address: None, ..desired_config() };
        assert_eq!(RoutePlan::new(&[], &none).add, []);
    }
}
