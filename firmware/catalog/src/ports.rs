//! Publishes an entry's ports where nothing else listens.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::RangeInclusive,
};

use bramble_api_types::partial::describe_unanswered;
use bramble_cluster::{REGISTRY_PORT, limits};
use serde_json::Value;

use crate::{
    installed::Installed,
    questions::Facts,
    record::PublishedPort,
    service_names::Names,
    text::{items, scalar, string},
};

/// SSH on a Linux host, and the ports in `docs/ports-and-files.md`.
const RESERVED: [u16; 11] = [22, 80, 443, 2376, 5000, 5353, 7420, 7421, 7443, 7453, 7500];
const REPLICATION: RangeInclusive<u16> = 7788..=7887;
const FIRST_UNPRIVILEGED: u16 = 1024;
/// Turns 80 into 8080, and 443 into 8443.
const PRIVILEGED_OFFSET: u16 = 8000;
/// This many consecutive ports are a range, and move together.
const RANGE: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Port {
    pub(crate) service: String,
    pub(crate) protocol: String,
    address: Option<IpAddr>,
    pub(crate) target: u16,
    /// The entry's published port, or else the target.
    pub(crate) wanted: u16,
    /// How many more ports follow it in a range.
    more: u16,
}

impl Port {
    pub(crate) fn read(service: &str, list: &Value) -> Result<Vec<Self>, String> {
        let all = items(list).map(|port| Self::read_one(service, port));
        let all = Vec::from_iter(all.collect::<Result<BTreeSet<_>, _>>()?);
        if all.len() > limits::LIST {
            return Err(format!("more than {} ports", limits::LIST));
        }
        let runs = all.chunk_by(|one, next| {
            (&one.protocol, one.address, one.target, one.wanted)
                == (&next.protocol, next.address, next.target - 1, next.wanted - 1)
        });
        let join = |run: &[Self]| match run {
            [first, .., last] if run.len() >= RANGE => {
                vec![Self { more: last.target - first.target, ..first.clone() }]
            }
            _ => run.to_vec(),
        };
        Ok(runs.flat_map(join).collect())
    }

    fn read_one(service: &str, port: &Value) -> Result<Self, String> {
        let read = |value: &Value| {
            number(value).ok_or_else(|| format!("invalid port {value}: expected 1 to 65535"))
        };
        let protocol = port["protocol"].as_str().unwrap_or("tcp").to_ascii_lowercase();
        if protocol != "tcp" && protocol != "udp" {
            return Err(format!("invalid protocol `{protocol}`: expected tcp or udp"));
        }
        let address = port["host_ip"].as_str().map(str::parse::<IpAddr>).transpose();
        let address = address.map_err(|error| error.to_string())?.filter(|it| !it.is_unspecified());
        let target = read(&port["target"])?;
        let wanted = port.get("published").filter(|it| *it != "0").map_or(Ok(target), read)?;
        Ok(Self { service: service.to_owned(), protocol, address, target, wanted, more: 0 })
    }

    /// The item of `ports`.
    pub(crate) fn write(&self, published: u16) -> String {
        let range = |first: u16| match self.more {
            0 => first.to_string(),
            _ => format!("{first}-{}", self.span(first).end()),
        };
        let address = match self.address {
            Some(IpAddr::V4(address)) => format!("{address}:"),
            Some(IpAddr::V6(address)) => format!("[{address}]:"),
            None => String::new(),
        };
        let protocol = if self.protocol == "udp" { "/udp" } else { "" };
        format!("{address}{}:{}{protocol}", range(published), range(self.target))
    }

    const fn span(&self, first: u16) -> RangeInclusive<u16> {
        first..=first.saturating_add(self.more)
    }
}

/// A port, or the first of a range.
pub(crate) fn number(value: &Value) -> Option<u16> {
    scalar(value).split('-').next()?.trim().parse().ok().filter(|port| *port > 0)
}

pub(crate) fn is_taken(facts: &Facts, port: u16) -> bool {
    facts.ports.contains(&port) || RESERVED.contains(&port)
}

/// The published number of each port, in order.
pub(crate) fn publish(
    ports: &[Port],
    names: &Names,
    installed: &Installed,
    facts: &Facts,
    notes: &mut Vec<String>,
) -> Vec<u16> {
    let mut published = inherit(ports, names, installed);
    if published.contains(&None)
        && let Some(clause) = describe_unanswered(&facts.unanswered)
    {
        notes.push(format!("{clause}, so a standalone container there may use the same ports"));
    }
    // The port that has each number, by protocol.
    let mut used: BTreeMap<u16, Vec<&Port>> = BTreeMap::new();
    for (port, first) in ports.iter().zip(&published) {
        first
            .iter()
            .flat_map(|it| port.span(*it))
            .for_each(|it| used.entry(it).or_default().push(port));
    }
    // A port that must move does not displace one that can stay.
    for may_move in [false, true] {
        for (port, slot) in ports.iter().zip(&mut published).filter(|it| it.1.is_none()) {
            let is_free = |number: u16| match used.get(&number) {
                // TCP and UDP stay together.
                Some(others) => {
                    others.iter().all(|it| it.wanted == port.wanted && it.protocol != port.protocol)
                }
                None if port.protocol == "udp" && REPLICATION.contains(&number) => false,
                // The registry yields its port, and each number of a range may have a meaning.
                None if number == REGISTRY_PORT && port.more > 0 => !facts.ports.contains(&number),
                None => !is_taken(facts, number),
            };
            *slot = match may_move {
                false => port.span(port.wanted).all(is_free).then_some(port.wanted),
                true => next_free(port, is_free),
            };
            let Some(first) = *slot else { continue };
            port.span(first).for_each(|it| used.entry(it).or_default().push(port));
            let Port { service, wanted, protocol, .. } = port;
            notes.extend(may_move.then(|| {
                format!(
                    "{service}: port {wanted}/{protocol} is in use, so it is published as {first}"
                )
            }));
        }
    }
    // If no port is free, the deployment names the conflict.
    ports.iter().zip(published).map(|(port, it)| it.unwrap_or(port.wanted)).collect()
}

fn next_free(port: &Port, is_free: impl Fn(u16) -> bool) -> Option<u16> {
    let offset = if port.wanted < FIRST_UNPRIVILEGED { PRIVILEGED_OFFSET } else { 0 };
    [port.wanted + offset, FIRST_UNPRIVILEGED].into_iter().find_map(|start| {
        let mut run = 0;
        let last = (start..=u16::MAX).find(|number| {
            run = if is_free(*number) { run + 1 } else { 0 };
            run > port.more
        });
        last.map(|last| last - port.more)
    })
}

/// The numbers that ports already have. A port survives a change of either of its numbers.
fn inherit(ports: &[Port], names: &Names, installed: &Installed) -> Vec<Option<u16>> {
    let (mut earlier, mut published) = (installed.record.ports.clone(), vec![None; ports.len()]);
    for criteria in [(true, true), (true, false), (false, true)] {
        for (port, slot) in ports.iter().zip(&mut published).filter(|it| it.1.is_none()) {
            let found = earlier.iter().position(|old| {
                let has_target = old.service == names[&port.service] && old.target == port.target;
                old.protocol == port.protocol && (has_target, old.entry == port.wanted) == criteria
            });
            let old = found.map(|at| earlier.remove(at));
            *slot = old.map(|old| if criteria.0 { old.published } else { edited(&old, installed) });
        }
    }
    published
}

/// The number of a port after the administrator's edits.
fn edited(port: &PublishedPort, installed: &Installed) -> u16 {
    let mut current = items(&installed.model["services"][&port.service]["ports"]);
    let current =
        current.find(|it| it["target"] == port.target && string(&it["protocol"]) == port.protocol);
    current.and_then(|it| number(&it["published"])).unwrap_or(port.published)
}
