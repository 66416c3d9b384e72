//! The nftables table that closes a container to clients.
//!
//! It is in the container's own namespace, so it depends on neither the map nor the node's rules and
//! conntrack entries, and lasts exactly as long as the container's addresses.

use std::{net::IpAddr, path::Path};

use bramble_cluster::Gate;
use nlink::netlink::{
    Connection, Error, Nftables,
    nftables::{
        BaseChain, CtState, Family, FilterHook, PacketField, Priority, SetElement, SetKeyType,
        config::{DeclaredTableBuilder, NftablesConfig},
    },
};

use super::INTERFACE;
use crate::linked::HAIRPIN;

const TABLE: &str = "bramble-gate";

/// Installs, changes or removes the table in one transaction.
pub(super) async fn apply(namespace: &Path, gate: Option<&Gate>) -> Result<(), Error> {
    let kernel = Connection::<Nftables>::new_in(namespace)?;
    let config = match gate {
        Some(gate) => NftablesConfig::new().table(TABLE, Family::Inet, |it| rules(it, gate)),
        None => NftablesConfig::new().absent_table(TABLE, Family::Inet),
    };
    config.diff(&kernel).await?.apply(&kernel).await.map(drop)
}

fn rules(table: DeclaredTableBuilder, gate: &Gate) -> DeclaredTableBuilder {
    let (mut ipv4, mut ipv6) =
        (vec![SetElement::ipv4(HAIRPIN.0)], vec![SetElement::ipv6(HAIRPIN.1)]);
    for peer in &gate.peers {
        match *peer {
            IpAddr::V4(ip) => ipv4.push(SetElement::ipv4(ip)),
            IpAddr::V6(ip) => ipv6.push(SetElement::ipv6(ip)),
        }
    }
    let filter = |hook| BaseChain::filter(hook, Priority::Filter);
    table
        .set("peers", |set| set.elements(ipv4))
        .set("peers6", |set| set.key_type(SetKeyType::Ipv6Addr).elements(ipv6))
        .chain("clients", |chain| chain)
        .chain("input", |chain| chain.base(filter(FilterHook::Input)))
        .chain("forward", |chain| chain.base(filter(FilterHook::Forward)))
        .try_rule("input", |it| it.match_iif(INTERFACE).try_jump("clients"))
        .try_rule("forward", |it| it.match_iif(INTERFACE).try_jump("clients"))
        .rule("clients", |it| it.match_ct_state(CtState::ESTABLISHED | CtState::RELATED).accept())
        .rule("clients", |it| it.match_saddr_in_set("peers").accept())
        .rule("clients", |it| it.match_in_set(PacketField::Ip6Saddr, "peers6").accept())
        // A reset for a stray segment would end an outbound connection.
        .rule("clients", |it| it.match_ct_state(CtState::INVALID).drop())
        .rule("clients", |it| it.reject_tcp_reset())
        .rule("clients", |it| it.reject())
}
