//! The IPv6 equivalents of the IPv4 rules, present only while a network has IPv6.

use std::net::{IpAddr, Ipv6Addr};

use nlink::netlink::{
    nftables::{FibFlags, PacketField, SetElement, SetKeyType, config::DeclaredTableBuilder},
    types::route::RouteType,
};

use super::{PORT, TUNNEL, address};
use crate::{
    linked::PREFIX,
    mesh::plan::{MeshNode, Plan},
};

/// The chain of published ports.
pub(super) const PORTS: &str = "ports6";
/// Link-local traffic cannot be forwarded to a task.
const LINK_LOCAL: (Ipv6Addr, u8) = (Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 10);

/// Sends traffic for the node to the published port chain. Excludes `::1`, because replies could
/// not return. Such connections are refused immediately, and clients fall back to 127.0.0.1.
pub(super) fn jump_to_ports(table: DeclaredTableBuilder) -> DeclaredTableBuilder {
    let table = table.chain(PORTS, |chain| chain);
    ["incoming", "own"].into_iter().fold(table, |table, chain| {
        table.try_rule(chain, |it| {
            it.match_fib_type(FibFlags::DADDR, RouteType::Local)
                .match_daddr_v6_not(LINK_LOCAL.0, LINK_LOCAL.1)
                .match_daddr_v6_not(Ipv6Addr::LOCALHOST, 128)
                .try_jump(PORTS)
        })
    })
}

/// Adds the source NAT and isolation rules.
pub(super) fn extend(table: DeclaredTableBuilder, own: MeshNode) -> DeclaredTableBuilder {
    forward(rewrite_sources(table, own))
}

pub(super) fn sets(table: DeclaredTableBuilder, plan: &Plan) -> DeclaredTableBuilder {
    let subnets = plan.subnets.iter().filter_map(|subnet| match subnet.first() {
        IpAddr::V4(_) => None,
        IpAddr::V6(first) => SetElement::ipv6_prefix(first, subnet.prefix()).ok(),
    });
    let ipv6 = |ip: &IpAddr| ip.is_ipv6().then(|| address(*ip));
    let pair = |ip: &IpAddr| Some(SetElement::concat([ipv6(ip)?, ipv6(ip)?]));
    let key = || SetKeyType::Ipv6Addr;
    let both = SetKeyType::Concat(vec![key(), key()]);
    let lan_addresses = plan.lan_addresses.iter().map(|ip| SetElement::ipv6(*ip));
    table
        .set("cluster6", |set| set.key_type(key()).interval().elements(subnets))
        .set("boards6", |set| set.key_type(key()).elements(lan_addresses))
        .set("themselves6", |set| {
            set.key_type(both).elements(plan.containers.iter().filter_map(pair))
        })
        .set("kept-in6", |set| {
            set.key_type(key()).elements(plan.without_egress.iter().filter_map(ipv6))
        })
}

/// See the rules for IPv4.
fn rewrite_sources(table: DeclaredTableBuilder, own: MeshNode) -> DeclaredTableBuilder {
    let pair = [PacketField::Ip6Saddr, PacketField::Ip6Daddr];
    let ip = own.ip6();
    table
        .rule("outgoing", |it| {
            let others = it.match_oif(TUNNEL).match_in_set(PacketField::Ip6Saddr, "boards6");
            others.snat_v6(ip, None)
        })
        .rule("outgoing", |it| it.match_concat_in_set(&pair, "themselves6").snat_v6(ip, None))
        .rule("outgoing", |it| {
            let out = it.match_iif_prefix(PREFIX);
            out.match_not_in_interval_set(PacketField::Ip6Daddr, "cluster6").masquerade()
        })
}

fn forward(table: DeclaredTableBuilder) -> DeclaredTableBuilder {
    let to = PacketField::Ip6Daddr;
    table
        .try_rule("forward", |it| it.match_in_interval_set(to, "cluster6").try_jump("members"))
        .rule("forward", |it| it.match_in_interval_set(to, "cluster6").drop())
        .rule("forward", |it| {
            let isolated =
                it.match_iif_prefix(PREFIX).match_in_set(PacketField::Ip6Saddr, "kept-in6");
            isolated.drop()
        })
        .rule("forward", |it| {
            it.match_iif_prefix(PREFIX).match_in_set(to, "boards6").match_tcp_dport(PORT).drop()
        })
}
