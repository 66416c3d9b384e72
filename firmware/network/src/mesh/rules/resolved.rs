//! Keeps systemd-resolved reachable when port 53 is published.

use std::net::Ipv4Addr;

use bramble_cluster::PortProtocol;
use nlink::netlink::nftables::config::DeclaredTableBuilder;

use super::{DNS, match_port};
use crate::mesh::plan::{Frontend, Plan};

const STUB_LISTENERS: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 53), Ipv4Addr::new(127, 0, 0, 54)];

/// Skips NAT for each stub listener, unless a port is published on exactly its address.
pub(super) fn exempt(mut table: DeclaredTableBuilder, plan: &Plan) -> DeclaredTableBuilder {
    for ip in STUB_LISTENERS {
        for protocol in [PortProtocol::Udp, PortProtocol::Tcp] {
            let is_published =
                plan.frontends.contains_key(&Frontend::Bound(protocol, DNS, ip.into()))
                    || plan
                        .ports
                        .iter()
                        .any(|it| it.ip == ip && (it.protocol, it.port) == (protocol, DNS));
            if !is_published {
                table = table.rule("own", |it| {
                    match_port(it.match_daddr_v4(ip, 32), protocol, DNS).accept()
                });
            }
        }
    }
    table
}
