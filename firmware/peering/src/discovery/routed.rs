//! The private IPv4 addresses that a node needs beyond its own subnets: routes, gateways and
//! resolvers.

use std::{
    collections::BTreeSet,
    fs::read_to_string,
    net::{IpAddr, Ipv4Addr},
};

use bramble_cluster::{Subnet, limits};

/// The prefixes of Bramble's tunnels and container links, and the name shown for unreachable
/// routes.
const OWN_INTERFACES: [&str; 3] = ["bramble", "brv-", "*"];

const ROUTES: &str = "/proc/thread-self/net/route";

pub(super) fn subnets() -> BTreeSet<Subnet> {
    let read = |path| read_to_string(path).unwrap_or_default();
    parse(&read(ROUTES), &read("/etc/resolv.conf"))
}

/// The gateways of the default routes.
pub(super) fn gateways() -> Vec<IpAddr> {
    parse_gateways(&read_to_string(ROUTES).unwrap_or_default())
}

fn parse_gateways(routes: &str) -> Vec<IpAddr> {
    let defaults = routes.lines().filter(|line| column(line, 7) == Some(Ipv4Addr::UNSPECIFIED));
    let gateways = defaults.filter_map(|line| column(line, 2)).filter(|ip| !ip.is_unspecified());
    BTreeSet::from_iter(gateways).into_iter().take(limits::NODE_ADDRESSES).map(IpAddr::V4).collect()
}

fn column(line: &str, index: usize) -> Option<Ipv4Addr> {
    let word = u32::from_str_radix(line.split_whitespace().nth(index)?, 16).ok()?;
    Some(Ipv4Addr::from(word.to_ne_bytes()))
}

fn parse(routes: &str, resolv_conf: &str) -> BTreeSet<Subnet> {
    let resolvers = resolv_conf.lines().filter_map(|line| {
        private(line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok()?, 32)
    });
    routes.lines().filter_map(route).flatten().flatten().chain(resolvers).collect()
}

/// The destination and the gateway of a line of `/proc/net/route`.
fn route(line: &str) -> Option<[Option<Subnet>; 2]> {
    if OWN_INTERFACES.iter().any(|prefix| line.starts_with(prefix)) {
        return None;
    }
    let prefix = u8::try_from(column(line, 7)?.to_bits().count_ones()).ok()?;
    Some([private(column(line, 1)?, prefix), private(column(line, 2)?, 32)])
}

/// A route to a whole private range, as VPNs install, does not show which addresses are in use.
fn private(address: Ipv4Addr, prefix: u8) -> Option<Subnet> {
    let range_prefix = match address.octets()[0] {
        10 => 8,
        172 => 12,
        _ => 16,
    };
    (address.is_private() && prefix > range_prefix).then(|| Subnet::new(address.into(), prefix))
}

#[cfg(test)]
mod tests {
    #[test]
    fn specific_foreign_routes_gateways_and_private_resolvers_count() {
        let routes = "Iface Destination Gateway Flags RefCnt Use Metric Mask\n\
            eth0 00000000 0101A8C0 0003 0 0 100 00000000\n\
            wg0 0014000A 00000000 0001 0 0 0 00FFFFFF\n\
            tun0 0000000A 00000000 0001 0 0 0 000000FF\n\
            * 0000E40A 00000000 0201 0 0 0 0000FFFF\n\
            bramble0 0909E40A 0200E40A 0007 0 0 0 FFFFFFFF\n\
            brv-1 0809E40A 00000000 0005 0 0 0 FFFFFFFF\n\
            truncated 00";
        let resolvers = "nameserver 10.9.0.53 # VPN\nnameserver 127.0.0.53\n#nameserver 10.1.1.1";
        let found = Vec::from_iter(super::parse(routes, resolvers).iter().map(ToString::to_string));
        assert_eq!(found, ["10.0.20.0/24", "10.9.0.53/32", "192.168.1.1/32"]);
        assert_eq!(super::parse_gateways(routes), [super::IpAddr::from([192, 168, 1, 1])]);
    }
}
