//! A table of filter rules, and what it does with the first packet of a connection.
//!
//! A condition that cannot be decided, such as a source address, is followed both ways.

use std::{collections::BTreeMap, ops::RangeInclusive};

use bramble_cluster::Subnet;

use crate::linked::PREFIX;

/// Limits the recursion. The nftables limit is 16.
const DEPTH_MAX: usize = 32;

/// The program that manages a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Tool {
    Iptables(&'static str),
    Nft { family: &'static str, name: String },
}

#[derive(Debug)]
pub(super) struct Table {
    pub(super) tool: Tool,
    pub(super) chains: BTreeMap<String, Chain>,
}

#[derive(Debug, Default)]
pub(super) struct Chain {
    /// The hook of a base chain, in lower case.
    pub(super) hook: String,
    pub(super) drops_by_default: bool,
    pub(super) rules: Vec<Rule>,
}

#[derive(Debug)]
pub(super) struct Rule {
    pub(super) conditions: Vec<Condition>,
    pub(super) verdict: Verdict,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Accept,
    Drop,
    Return,
    Jump(String),
    Goto(String),
}

#[derive(Debug, Clone)]
pub(super) enum Condition {
    /// Interface names, which may end in a wildcard.
    From(Vec<String>),
    To(Vec<String>),
    Protocol(Vec<String>),
    Port(Vec<RangeInclusive<u16>>),
    /// Connection tracking states and statuses, in lower case.
    State(Vec<String>),
    /// The destination is one of the host's addresses.
    Local,
    Source(Subnet),
    /// A source subnet that has no containers.
    ExternalSource,
    Not(Box<Condition>),
    Constant(bool),
    Unknown,
}

/// The first packet of a unicast IPv4 connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Packet<'a> {
    pub(super) from: &'a str,
    /// The outgoing interface; `None` if the packet is for the host.
    pub(super) to: Option<&'a str>,
    pub(super) protocol: &'a str,
    /// The destination port, if it is known.
    pub(super) port: Option<u16>,
    pub(super) is_translated: bool,
}

/// Where a packet is dropped.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dropped<'a> {
    pub(super) chain: &'a str,
    pub(super) is_policy: bool,
    /// Whether no path through the rules accepts it.
    pub(super) is_certain: bool,
}

/// The possible results of a chain.
#[derive(Debug, Clone, Copy, Default)]
struct Paths<'a> {
    accepts: bool,
    returns: bool,
    /// The chain with the last rule that can drop the packet.
    drops_in: Option<&'a str>,
}

impl Condition {
    pub(super) fn negated_if(self, is_negated: bool) -> Self {
        if is_negated { Self::Not(Box::new(self)) } else { self }
    }

    /// A match on an address or subnet. The packets have no loopback or multicast address.
    pub(super) fn address(text: &str) -> Self {
        match text.split('.').next().and_then(|octet| octet.parse::<u8>().ok()) {
            Some(127 | 224..) => Self::Constant(false),
            _ => Self::Unknown,
        }
    }

    /// A match on the source address.
    pub(super) fn source(address: &str, prefix: Option<u8>) -> Self {
        match (Self::address(address), address.parse(), prefix) {
            (Self::Unknown, Ok(ip), Some(prefix @ ..=32)) => Self::Source(Subnet::new(ip, prefix)),
            (condition, ..) => condition,
        }
    }

    fn locate(&mut self, containers: &[Subnet]) {
        match self {
            Self::Source(source) if !containers.iter().any(|it| it.overlaps(*source)) => {
                *self = Self::ExternalSource
            }
            Self::Not(condition) => condition.locate(containers),
            _ => {}
        }
    }

    fn holds(&self, packet: &Packet<'_>) -> Option<bool> {
        let has_name = |patterns: &[String], name: &str| {
            patterns.iter().any(|pattern| match pattern.strip_suffix(['+', '*']) {
                Some(prefix) => name.starts_with(prefix),
                None => name == pattern,
            })
        };
        Some(match self {
            Self::From(names) => has_name(names, packet.from),
            Self::To(names) => has_name(names, packet.to.unwrap_or_default()),
            Self::Protocol(names) => names.iter().any(|name| name == packet.protocol),
            Self::Port(ranges) => {
                let port = packet.port?;
                ranges.iter().any(|range| range.contains(&port))
            }
            Self::State(states) => {
                states.iter().any(|it| it == "new" || (it == "dnat" && packet.is_translated))
            }
            Self::Local => packet.to.is_none(),
            Self::Not(condition) => !condition.holds(packet)?,
            Self::Constant(holds) => *holds,
            Self::ExternalSource if packet.from == PREFIX => false,
            Self::Source(_) | Self::ExternalSource | Self::Unknown => return None,
        })
    }
}

impl Table {
    /// Records the containers' subnets, so that a rule for the LAN does not count for containers.
    pub(super) fn with_containers(mut self, subnets: &[Subnet]) -> Self {
        if !subnets.is_empty() {
            let rules = self.chains.values_mut().flat_map(|chain| &mut chain.rules);
            rules.flat_map(|rule| &mut rule.conditions).for_each(|it| it.locate(subnets));
        }
        self
    }

    /// `None` if the packet always passes.
    pub(super) fn drops(&self, packet: &Packet<'_>) -> Option<Dropped<'_>> {
        let hook = if packet.to.is_some() { "forward" } else { "input" };
        let bases = self.chains.iter().filter(|(_, chain)| chain.hook == hook);
        let drops = bases.filter_map(|(name, base)| {
            let paths = self.follow(name, packet, 0, &mut BTreeMap::new());
            let is_policy = paths.returns && base.drops_by_default;
            let chain = if is_policy { name.as_str() } else { paths.drops_in? };
            let is_certain = !paths.accepts && (is_policy || !paths.returns);
            Some(Dropped { chain, is_policy, is_certain })
        });
        drops.max_by_key(|dropped| dropped.is_certain)
    }

    fn follow<'a>(
        &'a self,
        name: &'a str,
        packet: &Packet<'_>,
        depth: usize,
        known: &mut BTreeMap<&'a str, Paths<'a>>,
    ) -> Paths<'a> {
        if let Some(paths) = known.get(name) {
            return *paths;
        }
        // A target such as LOG is not a chain, and the packet continues.
        let chain = self.chains.get(name).filter(|_| depth < DEPTH_MAX);
        let (mut paths, mut continues) = (Paths::default(), true);
        for rule in chain.iter().flat_map(|chain| &chain.rules) {
            let results = || rule.conditions.iter().map(|condition| condition.holds(packet));
            if results().any(|holds| holds == Some(false)) {
                continue;
            }
            continues = results().any(|holds| holds.is_none());
            match &rule.verdict {
                Verdict::Accept => paths.accepts = true,
                Verdict::Drop => paths.drops_in = Some(name),
                Verdict::Return => paths.returns = true,
                Verdict::Jump(target) | Verdict::Goto(target) => {
                    let inner = self.follow(target, packet, depth + 1, known);
                    paths.accepts |= inner.accepts;
                    paths.drops_in = inner.drops_in.or(paths.drops_in);
                    match rule.verdict {
                        Verdict::Jump(_) => continues |= inner.returns,
                        _ => paths.returns |= inner.returns,
                    }
                }
            }
            if !continues {
                break;
            }
        }
        paths.returns |= continues;
        known.insert(name, paths);
        paths
    }

    /// Whether ufw is enabled. It leaves some empty chains when it is disabled, but not this one.
    pub(super) fn has_ufw(&self) -> bool {
        self.chains.contains_key("ufw-user-forward")
    }
}
