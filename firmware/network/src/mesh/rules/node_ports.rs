//! Published ports of standalone containers. Each has one backend, so they are map elements and
//! need no rules of their own.

use bramble_cluster::PortProtocol;
use nlink::netlink::nftables::{
    Expr, LookupExpr, MetaKey, PayloadBase, Register, Rule, SetDataType, SetElement, SetKeyType,
    config::DeclaredTableBuilder,
};

use super::{SCTP, address, destination, ipv6};
use crate::{linked::NodePort, mesh::plan::Plan};

/// The 32-bit registers that hold a lookup key.
const KEY_REGISTERS: [Register; 6] = [
    Register::Reg32_00,
    Register::Reg32_01,
    Register::Reg32_02,
    Register::Reg32_03,
    Register::Reg32_04,
    Register::Reg32_05,
];

/// A class of ports: their address family, and whether they are bound to one address.
#[derive(Clone, Copy)]
struct PortClass {
    is_ipv4: bool,
    is_bound: bool,
}

/// Adds the DNAT maps and rules.
pub(super) fn add_rules(mut table: DeclaredTableBuilder, plan: &Plan) -> DeclaredTableBuilder {
    for is_ipv4 in [true, false] {
        for is_bound in [true, false] {
            let kind = PortClass { is_ipv4, is_bound };
            let ports = plan.ports.iter().filter(|port| {
                port.ip.is_ipv4() == is_ipv4 && port.ip.is_unspecified() != is_bound
            });
            let elements: Vec<SetElement> = ports.map(|port| kind.element(port)).collect();
            // The IPv6 chain exists only while a network has IPv6.
            if elements.is_empty() || (!is_ipv4 && !plan.has_ipv6()) {
                continue;
            }
            let (map, chain) = (kind.map(), if is_ipv4 { "ports" } else { ipv6::PORTS });
            let (key, value) = kind.types();
            table = table
                .set(map, |set| set.key_type(key).map(SetDataType::Value(value)).elements(elements))
                .rule(chain, |rule| kind.dnat_rule(rule));
        }
    }
    table
}

impl PortClass {
    const fn map(self) -> &'static str {
        match (self.is_ipv4, self.is_bound) {
            (true, true) => "board-ports-bound",
            (true, false) => "board-ports",
            (false, true) => "board-ports-bound-ipv6",
            (false, false) => "board-ports-ipv6",
        }
    }

    /// The map's key and value types.
    fn types(self) -> (SetKeyType, SetKeyType) {
        let ip = if self.is_ipv4 { SetKeyType::Ipv4Addr } else { SetKeyType::Ipv6Addr };
        let mut key = vec![SetKeyType::InetProto, SetKeyType::InetService];
        if self.is_bound {
            key.insert(0, ip.clone());
        }
        (SetKeyType::Concat(key), SetKeyType::Concat(vec![ip, SetKeyType::InetService]))
    }

    fn element(self, port: &NodePort) -> SetElement {
        let mut key =
            vec![SetElement::inet_proto(number(port.protocol)), SetElement::port(port.port)];
        if self.is_bound {
            key.insert(0, address(port.ip));
        }
        let (target, to) = port.target;
        SetElement::concat(key).value(SetElement::concat([address(target), SetElement::port(to)]))
    }

    /// Looks up the backend. A connection to another port continues with the next rule.
    fn dnat_rule(self, rule: Rule) -> Rule {
        let mut rule = rule;
        let mut register = 0;
        if self.is_bound {
            let (offset, len) = if self.is_ipv4 { (16, 4) } else { (24, 16) };
            let base = PayloadBase::Network;
            rule = rule.expr(Expr::Payload { dreg: Register::R0, base, offset, len });
            register = if self.is_ipv4 { 1 } else { 4 };
        }
        // TCP, UDP and SCTP have the destination port at the same offset.
        let base = PayloadBase::Transport;
        let rule = rule
            .expr(Expr::Meta { dreg: KEY_REGISTERS[register], key: MetaKey::L4Proto })
            .expr(Expr::Payload { dreg: KEY_REGISTERS[register + 1], base, offset: 2, len: 2 })
            .expr(LookupExpr::new(self.map(), Register::R0).dreg(Register::R0));
        match destination(self.is_ipv4, true) {
            Some(nat) => rule.expr(nat),
            None => rule,
        }
    }
}

const fn number(protocol: PortProtocol) -> u8 {
    match protocol {
        PortProtocol::Tcp => 6,
        PortProtocol::Udp => 17,
        PortProtocol::Sctp => SCTP,
    }
}
