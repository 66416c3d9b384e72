//! Translates between the primary address of a local Compose task and the ingress network, on which
//! other nodes send and expect the traffic of published ports.

use nlink::netlink::nftables::{
    CtStatus, Expr, LookupExpr, PacketField, PayloadBase, Register, Rule, SetDataType, SetKeyType,
    config::DeclaredTableBuilder,
};

use super::{TUNNEL, address, destination};
use crate::mesh::plan::{MeshNode, Plan};

pub(super) fn sets(table: DeclaredTableBuilder, plan: &Plan) -> DeclaredTableBuilder {
    let pairs = plan.primaries.iter().map(|(from, to)| address(*from).value(address(*to)));
    table
        .set("to-primary", |set| set.map(SetDataType::Value(SetKeyType::Ipv4Addr)).elements(pairs))
        .set("primaries", |set| set.elements(plan.primaries.values().copied().map(address)))
}

pub(super) fn extend(table: DeclaredTableBuilder, own: MeshNode) -> DeclaredTableBuilder {
    let to_cluster = |rule: Rule| rule.match_in_interval_set(PacketField::Ip4Daddr, "cluster");
    let balanced = |rule: Rule| {
        to_cluster(rule.match_saddr_in_set("primaries")).match_ct_status(CtStatus::DST_NAT)
    };
    table
        .rule("incoming", |it| redirect(to_cluster(it.match_iif(TUNNEL))))
        .rule("own", |it| redirect(to_cluster(it)))
        // A primary address stays inside its network, which may be encrypted.
        .try_rule("outgoing", |it| balanced(it).try_jump("members"))
        .rule("outgoing", |it| balanced(it).snat(own.ip, None))
}

fn redirect(rule: Rule) -> Rule {
    let (dreg, base) = (Register::R0, PayloadBase::Network);
    let destination_address = Expr::Payload { dreg, base, offset: 16, len: 4 };
    let found = rule.expr(destination_address).expr(LookupExpr::new("to-primary", dreg).dreg(dreg));
    destination(true, false).into_iter().fold(found, Rule::expr)
}
