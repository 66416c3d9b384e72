//! The mesh's nftables table: load balancing, source NAT and network isolation.
//!
//! Rules depend only on services and networks. Tasks are map elements, so adding or removing one
//! changes no rules.

mod ipv6;
mod node_ports;
mod primaries;
mod resolved;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use bramble_cluster::{PortProtocol, Subnet};
use nix::sys::socket::{setsockopt, sockopt::SndBufForce};
use nlink::netlink::{
    Connection, Error, Nftables,
    nftables::{
        BaseChain, CmpOp, CtDirection, CtKey, CtState, CtStatus, Expr, Family, FibFlags,
        FilterHook, Generated, LookupExpr, NatHook, NatStatement, NumgenKind, PacketField,
        PayloadBase, Priority, Register, Rule, Set, SetDataType, SetElement, SetKeyType,
        config::{
            DeclaredSetBuilder, DeclaredTableBuilder, NftDiffOptions, NftablesConfig, NftablesDiff,
            SetElementMode,
        },
    },
    types::route::RouteType,
};

use super::{
    KernelError, PORT, TUNNEL, failed_to,
    plan::{Backend, Frontend, MeshNode, Plan, Slots},
};
use crate::linked::{HAIRPIN, PREFIX, RESOLVER, RESOLVER_INSIDE};

pub(super) const TABLE: &str = "bramble";
/// A chain whose rules never change.
pub(super) const STATIC_CHAIN: &str = "guard";
/// The node's peer and remote API ports, which are closed at its address in the mesh.
const OWN_PORTS: [u16; 3] = [PORT, 2376, 7443];
const DNS: u16 = 53;
/// IP protocol numbers.
const TCP: u8 = 6;
const SCTP: u8 = 132;
/// Hook priorities before and just after conntrack.
const BEFORE_TRACKING: i32 = -300;
const AFTER_TRACKING: i32 = -150;
/// A transaction is one datagram, and the maps of a large service exceed the default limit.
const SEND_BUFFER_BYTES: usize = 8 << 20;

/// Manages the table.
pub(super) struct Rules {
    kernel: Connection<Nftables>,
    /// The plan that the table is known to follow.
    applied: Option<Plan>,
}

impl Rules {
    pub(super) fn new(kernel: Connection<Nftables>) -> Self {
        if let Err(error) = setsockopt(kernel.socket(), SndBufForce, &SEND_BUFFER_BYTES) {
            tracing::debug!(%error, "failed to enlarge the nftables send buffer");
        }
        Self { kernel, applied: None }
    }

    /// Forces the table to be read again after an external change.
    pub(super) fn invalidate(&mut self) {
        self.applied = None;
    }

    /// Applies the plan, sending only differences. Reads nothing if only tasks have changed.
    pub(super) async fn apply(&mut self, next: Plan) -> Result<(), KernelError> {
        let plan = &next;
        match (plan.own, self.applied.take()) {
            (None, _) => {
                let empty = NftablesConfig::new().absent_table(TABLE, Family::Inet);
                self.change(empty.diff(&self.kernel).await).await?;
            }
            (Some(_), Some(applied)) if without_tasks(&applied) == without_tasks(plan) => {
                if (&applied.containers, &applied.without_egress)
                    != (&plan.containers, &plan.without_egress)
                    || applied.primaries != plan.primaries
                {
                    let config = |plan| {
                        NftablesConfig::new().table(TABLE, Family::Inet, |it| sets(it, plan))
                    };
                    self.change(
                        config(plan).diff_against(&config(&applied), &NftDiffOptions::default()),
                    )
                    .await?;
                }
                self.move_slots(&applied, plan).await?;
            }
            (Some(own), applied) => {
                self.change(table(plan, own, applied.as_ref()).diff(&self.kernel).await).await?;
            }
        }
        self.applied = Some(next);
        Ok(())
    }

    async fn change(&self, difference: Result<NftablesDiff, Error>) -> Result<(), KernelError> {
        let difference = difference.map_err(failed_to("read the firewall's rules"))?;
        difference.apply(&self.kernel).await.map_err(failed_to("change the firewall's rules"))?;
        Ok(())
    }

    /// Updates all changed slots in one transaction. This is on the critical path of failover.
    async fn move_slots(&self, applied: &Plan, plan: &Plan) -> Result<(), KernelError> {
        let mut change = None;
        for ((frontend, old), new) in applied.frontends.iter().zip(plan.frontends.values()) {
            if old == new {
                continue;
            }
            let (old, new) = (&old.targets, &new.targets);
            let map = Set::new(TABLE, &map_name(frontend)).family(Family::Inet);
            let map = map.key_type(SetKeyType::Mark).map(value_type(frontend));
            let removed: Vec<_> =
                only_in(old, new).map(|(slot, _)| SetElement::mark(slot)).collect();
            let added: Vec<_> = only_in(new, old).map(|slot| element(frontend, slot)).collect();
            let mut all = change.unwrap_or_else(|| self.kernel.transaction());
            // Deleting an empty list would flush the map.
            if !removed.is_empty() {
                all = all.del_set_elements(&map, &removed);
            }
            change = Some(if added.is_empty() { all } else { all.add_set_elements(&map, &added) });
        }
        let Some(change) = change else { return Ok(()) };
        change.commit(&self.kernel).await.map_err(failed_to("update the load balancer backends"))
    }
}

/// The slots that differ or are missing in `other`.
fn only_in<'a>(
    targets: &'a [Backend],
    other: &'a [Backend],
) -> impl Iterator<Item = (u32, &'a Backend)> {
    let others = other.iter().map(Some).chain(std::iter::repeat(None));
    (0..).zip(targets).zip(others).filter(|((_, own), other)| Some(*own) != *other).map(|it| it.0)
}

/// The part of the plan that determines the rules.
fn without_tasks(plan: &Plan) -> Plan {
    let mut plan = Plan { secure: None, ..plan.clone() };
    plan.routes.clear();
    plan.proxy_backends.clear();
    plan.containers.clear();
    plan.without_egress.clear();
    plan.primaries.clear();
    plan.frontends.values_mut().for_each(|slots| slots.targets.clear());
    plan
}

fn table(plan: &Plan, own: MeshNode, applied: Option<&Plan>) -> NftablesConfig {
    NftablesConfig::new().table(TABLE, Family::Inet, |table| {
        let table = sets(table, plan);
        let table = super::volume_tunnel::guard(guard(table, plan), STATIC_CHAIN);
        let table = mark_entry_node(table);
        let mut table = balance(table, plan, applied);
        // A routed task on the host network may listen on the LAN address alone.
        if let IpAddr::V4(lan) = own.underlay
            && !lan.is_unspecified()
        {
            table = table.rule("incoming", |it| {
                it.match_iif(TUNNEL).match_daddr_v4(own.ip, 32).match_l4proto(TCP).dnat(lan, None)
            });
        }
        let table = rewrite_sources(table, plan, own);
        let table = primaries::extend(forward(table, plan), own);
        if plan.has_ipv6() { ipv6::extend(table, own) } else { table }
    })
}

fn sets(table: DeclaredTableBuilder, plan: &Plan) -> DeclaredTableBuilder {
    let subnets = plan.subnets.iter().filter_map(|subnet| range(*subnet));
    let others = plan.nodes.values().filter_map(|node| ipv4(&node.underlay));
    let pair = |ip: &IpAddr| Some(SetElement::concat([ipv4(ip)?, ipv4(ip)?]));
    let both = SetKeyType::Concat(vec![SetKeyType::Ipv4Addr, SetKeyType::Ipv4Addr]);
    let table = if plan.has_ipv6() { ipv6::sets(table, plan) } else { table };
    primaries::sets(table, plan)
        .set("cluster", |set| set.interval().elements(subnets))
        .set("boards", |set| set.elements(others))
        .set("themselves", |set| {
            set.key_type(both).elements(plan.containers.iter().filter_map(pair))
        })
        .set("kept-in", |set| set.elements(plan.without_egress.iter().filter_map(ipv4)))
}

fn address(ip: IpAddr) -> SetElement {
    match ip {
        IpAddr::V4(ip) => SetElement::ipv4(ip),
        IpAddr::V6(ip) => SetElement::ipv6(ip),
    }
}

fn ipv4(ip: &IpAddr) -> Option<SetElement> {
    ip.is_ipv4().then(|| address(*ip))
}

fn range(subnet: Subnet) -> Option<SetElement> {
    match subnet.first() {
        IpAddr::V4(first) => SetElement::ipv4_prefix(first, subnet.prefix()).ok(),
        IpAddr::V6(_) => None,
    }
}

/// Blocks source address spoofing and access to the node's loopback.
fn guard(table: DeclaredTableBuilder, plan: &Plan) -> DeclaredTableBuilder {
    let before = BaseChain::filter(FilterHook::Prerouting, Priority::Custom(BEFORE_TRACKING));
    let loopback = Ipv4Addr::new(127, 0, 0, 0);
    let table = table
        .chain(STATIC_CHAIN, |chain| chain.base(before))
        .rule(STATIC_CHAIN, |it| {
            it.match_iif_prefix(PREFIX).match_fib_missing(FibFlags::SADDR | FibFlags::IIF).drop()
        })
        .rule(STATIC_CHAIN, |it| {
            it.match_udp_dport(PORT).match_not_in_set(PacketField::Ip4Saddr, "boards").drop()
        })
        // Every packet passes this chain, so keep the common case to one comparison.
        .chain("loopback", |chain| chain)
        .try_rule(STATIC_CHAIN, |it| it.match_daddr_v4(loopback, 8).try_jump("loopback"))
        .rule("loopback", |it| match_dns(it, PortProtocol::Udp).accept())
        .rule("loopback", |it| match_dns(it, PortProtocol::Tcp).accept())
        .rule("loopback", |it| it.match_iif_prefix(PREFIX).drop())
        .rule("loopback", |it| it.match_iif(TUNNEL).drop());
    // Plaintext tunnel traffic for an encrypted network is forged.
    plan.encrypted.iter().fold(table, |table, subnet| {
        let (first, prefix) = (subnet.first(), subnet.prefix());
        table.rule(STATIC_CHAIN, |it| it.match_iif(TUNNEL).match_daddr(first, prefix).drop())
    })
}

/// Matches a container's DNS queries.
fn match_dns(rule: Rule, protocol: PortProtocol) -> Rule {
    match_port(rule.match_daddr_v4(RESOLVER_INSIDE, 32).match_iif_prefix(PREFIX), protocol, DNS)
}

/// Marks a tunnelled connection with the number of the node where it entered, taken from the source
/// MAC address. Replies are routed by that mark. Every packet refreshes it, because a client may
/// reuse its source port through another node.
fn mark_entry_node(table: DeclaredTableBuilder) -> DeclaredTableBuilder {
    let after = BaseChain::filter(FilterHook::Prerouting, Priority::Custom(AFTER_TRACKING));
    let number =
        Expr::Payload { dreg: Register::R0, base: PayloadBase::LinkLayer, offset: 8, len: 4 };
    table
        .chain("boards", |chain| chain.base(after))
        .rule("boards", |it| {
            let request = it.match_iif(TUNNEL).match_ct_direction(CtDirection::Original);
            request.expr(number).set_ct_from(CtKey::Mark)
        })
        .rule("boards", |it| {
            let mark = Expr::Ct { dreg: Register::R0, key: CtKey::Mark };
            let is_set = Expr::Cmp { sreg: Register::R0, op: CmpOp::Neq, data: vec![0; 4] };
            let reply = it
                .expr(mark)
                .expr(is_set)
                .match_iif_prefix(PREFIX)
                .match_ct_direction(CtDirection::Reply);
            reply.restore_mark_from_ct()
        })
}

fn balance(
    mut table: DeclaredTableBuilder,
    plan: &Plan,
    applied: Option<&Plan>,
) -> DeclaredTableBuilder {
    let to = |hook| BaseChain::nat(hook, Priority::DstNat);
    let resolver = RESOLVER.0;
    table = table
        .chain("ports", |chain| chain)
        .chain("incoming", |chain| chain.base(to(NatHook::Prerouting)))
        .chain("own", |chain| chain.base(to(NatHook::Output)));
    for protocol in [PortProtocol::Udp, PortProtocol::Tcp] {
        table =
            table.rule("incoming", |it| match_dns(it, protocol).dnat(resolver, Some(RESOLVER.1)));
    }
    table = resolved::exempt(table, plan);
    for chain in ["incoming", "own"] {
        table = table.try_rule(chain, |it| {
            // A LAN host can address a packet to 127.0.0.1, and NAT precedes the kernel's check for
            // that.
            let it = match chain {
                "incoming" => it.match_daddr_v4_not(Ipv4Addr::new(127, 0, 0, 0), 8),
                _ => it,
            };
            it.match_fib_type(FibFlags::DADDR, RouteType::Local)
                .match_daddr_v4_not(resolver, 32)
                .try_jump("ports")
        });
    }
    if plan.has_ipv6() {
        table = ipv6::jump_to_ports(table);
    }
    table = node_ports::add_rules(table, plan);
    for (frontend, slots) in &plan.frontends {
        let map = map_name(frontend);
        let is_known =
            applied.is_some_and(|applied| applied.frontends.get(frontend) == Some(slots));
        table = table.set(&map, |set| match is_known {
            // Its elements are neither read nor touched.
            true => backend_map(set, frontend, &[]).element_mode(SetElementMode::Ensure),
            false => backend_map(set, frontend, &slots.targets),
        });
        let chain = match frontend {
            Frontend::Port(..) | Frontend::Bound(_, _, IpAddr::V4(_)) => "ports",
            Frontend::Port6(..) | Frontend::Bound(_, _, IpAddr::V6(_)) => ipv6::PORTS,
            Frontend::Virtual(..) => "incoming",
        };
        table = table
            .rule(chain, |rule| dnat_rule(match_frontend(rule, frontend), frontend, slots, &map));
    }
    table
}

fn map_name(frontend: &Frontend) -> String {
    match frontend {
        Frontend::Port(protocol, port) => format!("{protocol}-{port}"),
        Frontend::Port6(protocol, port) => format!("{protocol}-{port}-ipv6"),
        Frontend::Bound(protocol, port, ip) => format!("{protocol}-{port}-{ip}").replace(':', "-"),
        // Colons would make the name unusable in an administrator's own rules.
        Frontend::Virtual(ip, _) => format!("service-{ip}").replace(':', "-"),
    }
}

fn backend_map(
    set: DeclaredSetBuilder,
    frontend: &Frontend,
    targets: &[Backend],
) -> DeclaredSetBuilder {
    let elements = (0..).zip(targets).map(|slot| element(frontend, slot));
    set.key_type(SetKeyType::Mark).map(value_type(frontend)).elements(elements)
}

/// The value type of a frontend's map.
fn value_type(frontend: &Frontend) -> SetDataType {
    let ip = if frontend.is_ipv4() { SetKeyType::Ipv4Addr } else { SetKeyType::Ipv6Addr };
    SetDataType::Value(match frontend {
        Frontend::Virtual(..) => ip,
        _ => SetKeyType::Concat(vec![ip, SetKeyType::InetService]),
    })
}

fn element(frontend: &Frontend, (slot, target): (u32, &Backend)) -> SetElement {
    let ip = address(target.ip);
    SetElement::mark(slot).value(match frontend {
        Frontend::Virtual(..) => ip,
        _ => SetElement::concat([ip, SetElement::port(target.port)]),
    })
}

/// Matches a frontend's connections.
fn match_frontend(rule: Rule, frontend: &Frontend) -> Rule {
    let prefix = if frontend.is_ipv4() { 32 } else { 128 };
    match frontend {
        Frontend::Bound(protocol, port, ip) => {
            match_port(rule.match_daddr(*ip, prefix), *protocol, *port)
        }
        Frontend::Port(protocol, port) | Frontend::Port6(protocol, port) => {
            match_port(rule, *protocol, *port)
        }
        Frontend::Virtual(ip, subnet) => {
            rule.match_saddr(subnet.first(), subnet.prefix()).match_daddr(*ip, prefix)
        }
    }
}

fn match_port(rule: Rule, protocol: PortProtocol, port: u16) -> Rule {
    match protocol {
        PortProtocol::Tcp => rule.match_tcp_dport(port),
        PortProtocol::Udp => rule.match_udp_dport(port),
        PortProtocol::Sctp => {
            // SCTP has its destination port at the same offset as UDP.
            let (base, dreg) = (PayloadBase::Transport, Register::R0);
            let field = Expr::Payload { dreg, base, offset: 2, len: 2 };
            let data = port.to_be_bytes().to_vec();
            rule.match_l4proto(SCTP).expr(field).expr(Expr::Cmp { sreg: dreg, op: CmpOp::Eq, data })
        }
    }
}

/// Selects a slot and translates the destination to its backend.
fn dnat_rule(rule: Rule, frontend: &Frontend, slots: &Slots, map: &str) -> Rule {
    let modulus = u32::try_from(slots.count).unwrap_or(u32::MAX);
    let slot = rule.generate(match slots.has_affinity {
        true => {
            let ip = frontend.is_ipv4();
            let fields = vec![if ip { PacketField::Ip4Saddr } else { PacketField::Ip6Saddr }];
            // A fixed seed makes every node send a client to the same task.
            Generated::Jhash { fields, modulus, seed: Some(PORT.into()), offset: 0 }
        }
        false => Generated::Numgen { kind: NumgenKind::Incremental, modulus, offset: 0 },
    });
    let target = LookupExpr::new(map, Register::R0).dreg(Register::R0);
    let has_port = !matches!(frontend, Frontend::Virtual(..));
    match destination(frontend.is_ipv4(), has_port) {
        Some(nat) => slot.expr(target).expr(nat),
        None => slot.expr(target),
    }
}

/// Destination NAT to the address and port in the registers.
///
/// The library builds this expression only from constants, so build one and patch its registers.
fn destination(is_ipv4: bool, has_port: bool) -> Option<Expr> {
    let (family, ip, port): (_, IpAddr, _) = match is_ipv4 {
        true => (Family::Ip, Ipv4Addr::LOCALHOST.into(), Register::Reg32_01),
        false => (Family::Ip6, Ipv6Addr::LOCALHOST.into(), Register::Reg32_04),
    };
    let rule = Rule::new(TABLE, "ports").nat(NatStatement::dnat(ip).port(1));
    let mut nat = rule.spec().lower(family).ok()?.pop()?;
    let Expr::NatRegs(registers) = &mut nat else { return None };
    registers.addr = Some((Register::Reg32_00, Register::Reg32_00));
    registers.proto = has_port.then_some((port, port));
    Some(nat)
}

/// Applies source NAT to connections whose replies would otherwise not return.
fn rewrite_sources(
    table: DeclaredTableBuilder,
    plan: &Plan,
    own: MeshNode,
) -> DeclaredTableBuilder {
    let after = BaseChain::nat(NatHook::Postrouting, Priority::SrcNat);
    let loopback = Ipv4Addr::new(127, 0, 0, 0);
    let pair = [PacketField::Ip4Saddr, PacketField::Ip4Daddr];
    let mut table = table.chain("outgoing", |chain| chain.base(after));
    for ip in &plan.gated {
        table = table.rule("outgoing", |it| match ip.is_ipv4() {
            true => it.match_saddr(*ip, 32).match_daddr(*ip, 32).snat(HAIRPIN.0, None),
            false => it.match_saddr(*ip, 128).match_daddr(*ip, 128).snat_v6(HAIRPIN.1, None),
        });
    }
    // Other nodes have no routes to node-local networks.
    for subnet in plan.own_subnets.iter().filter(|subnet| subnet.is_ipv4()) {
        let (first, prefix) = (subnet.first(), subnet.prefix());
        table = table.rule("outgoing", |it| {
            it.match_oif(TUNNEL).match_saddr(first, prefix).snat(own.ip, None)
        });
    }
    table
        // From this node to one of its own ports.
        .rule("outgoing", |it| {
            it.match_oif_prefix(PREFIX).match_saddr_v4(loopback, 8).snat(own.ip, None)
        })
        .rule("outgoing", |it| it.match_oif(TUNNEL).match_saddr_v4(loopback, 8).snat(own.ip, None))
        // From another node, which may be the one that has the task.
        .rule("outgoing", |it| it.match_oif(TUNNEL).match_saddr_in_set("boards").snat(own.ip, None))
        // Hairpin: from a container to itself through its service.
        .rule("outgoing", |it| it.match_concat_in_set(&pair, "themselves").snat(own.ip, None))
        // Outbound from a container.
        .rule("outgoing", |it| {
            let out = it.match_iif_prefix(PREFIX);
            out.match_not_in_interval_set(PacketField::Ip4Daddr, "cluster").masquerade()
        })
}

/// The network isolation rules.
fn forward(table: DeclaredTableBuilder, plan: &Plan) -> DeclaredTableBuilder {
    let forward = BaseChain::filter(FilterHook::Forward, Priority::Filter);
    let incoming = BaseChain::filter(FilterHook::Input, Priority::Filter);
    let mut table = table
        .chain("members", |chain| chain)
        .chain("forward", |chain| chain.base(forward))
        .chain("input", |chain| chain.base(incoming))
        .rule("forward", |it| it.match_ct_state(CtState::ESTABLISHED | CtState::RELATED).accept())
        // The sending node has already filtered it.
        .rule("forward", |it| it.match_iif(TUNNEL).accept())
        // A frontend has already accepted the connection.
        .rule("forward", |it| it.match_ct_status(CtStatus::DST_NAT).accept())
        .try_rule("forward", |it| {
            it.match_in_interval_set(PacketField::Ip4Daddr, "cluster").try_jump("members")
        })
        .rule("forward", |it| it.match_in_interval_set(PacketField::Ip4Daddr, "cluster").drop())
        .rule("forward", |it| it.match_iif_prefix(PREFIX).match_saddr_in_set("kept-in").drop())
        .rule("forward", |it| {
            it.match_iif_prefix(PREFIX).match_daddr_in_set("boards").match_tcp_dport(PORT).drop()
        })
        .rule("forward", |it| it.match_iif_prefix(PREFIX).match_udp_dport(PORT).drop());
    for subnet in &plan.networks {
        let (first, prefix) = (subnet.first(), subnet.prefix());
        table = table.rule("members", |it| {
            it.match_saddr(first, prefix).match_daddr(first, prefix).accept()
        });
    }
    // The API ports require credentials, so this node's containers may reach them.
    table = table.rule("input", |rule| rule.match_iif_prefix(PREFIX).match_tcp_dport(PORT).drop());
    for port in OWN_PORTS {
        table = table.rule("input", |rule| rule.match_iif(TUNNEL).match_tcp_dport(port).drop());
    }
    table
}

#[cfg(test)]
mod tests;
