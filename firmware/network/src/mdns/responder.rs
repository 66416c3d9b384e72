//! Probing, announcing and defending names (RFC 6762, sections 6 to 10), without I/O or a clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddrV4},
    time::{Duration, Instant},
};

use domain::base::Ttl;

use super::{
    GROUP,
    message::{self, Received, TTL},
};
use crate::linked::ipv4;

const PROBES: u8 = 3;
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
const ANNOUNCEMENTS: u8 = 3;
/// The minimum time between multicasts of a record, except in reply to a probe.
const RESPONSE_INTERVAL: Duration = Duration::from_secs(1);
/// How often a name that another device uses is probed again.
const CONFLICT_INTERVAL: Duration = Duration::from_secs(10);

/// Messages to send, with their destinations.
pub(super) type Datagrams = Vec<(SocketAddrV4, Vec<u8>)>;

/// The names and addresses to announce.
#[derive(Debug, Clone)]
pub(super) struct Zone {
    pub(super) names: BTreeSet<String>,
    pub(super) address: Ipv4Addr,
    /// False on a standby node, which only probes.
    pub(super) is_answering: bool,
    /// The cluster's addresses, which never conflict.
    pub(super) cluster: BTreeSet<Ipv4Addr>,
}

#[derive(Debug)]
pub(super) struct Responder {
    zone: Zone,
    claims: BTreeMap<String, Claim>,
}

/// The state of one name.
#[derive(Debug)]
struct Claim {
    is_established: bool,
    /// The probes, or once established the responses, that are still to be sent.
    remaining: u8,
    due: Instant,
    /// When the last response was sent.
    sent_at: Option<Instant>,
    /// The device that has the name.
    conflict: Option<IpAddr>,
}

impl Claim {
    const fn probing(due: Instant, conflict: Option<IpAddr>) -> Self {
        Self { is_established: false, remaining: PROBES, due, sent_at: None, conflict }
    }

    fn wake_at(&self) -> Option<Instant> {
        (!self.is_established || self.remaining > 0).then_some(self.due)
    }
}

impl Responder {
    pub(super) fn new(zone: Zone, now: Instant) -> Self {
        let claims = zone.names.iter().map(|name| (name.clone(), Claim::probing(now, None)));
        Self { claims: claims.collect(), zone }
    }

    pub(super) fn update(&mut self, zone: Zone, now: Instant) -> Datagrams {
        let goodbyes = self.withdraw_except(&zone.names);
        let has_moved =
            (zone.address, zone.is_answering) != (self.zone.address, self.zone.is_answering);
        for name in &zone.names {
            let claim =
                self.claims.entry(name.clone()).or_insert_with(|| Claim::probing(now, None));
            if has_moved && claim.is_established {
                (claim.remaining, claim.due) = (ANNOUNCEMENTS, now);
            }
        }
        self.zone = zone;
        goodbyes
    }

    /// Drops all other names and returns their goodbyes.
    pub(super) fn withdraw_except(&mut self, kept: &BTreeSet<String>) -> Datagrams {
        let (zone, mut goodbyes) = (&self.zone, Vec::new());
        self.claims.retain(|name, claim| {
            if !kept.contains(name) && claim.is_established && zone.is_answering {
                goodbyes.extend(message::response(name, zone.address, Ttl::ZERO));
            }
            kept.contains(name)
        });
        multicast(goodbyes)
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.claims.values().filter_map(Claim::wake_at).min()
    }

    pub(super) fn tick(&mut self, now: Instant) -> Datagrams {
        let mut messages = Vec::new();
        for (name, claim) in &mut self.claims {
            if claim.wake_at().is_none_or(|due| due > now) {
                continue;
            }
            if claim.remaining == 0 {
                (claim.is_established, claim.remaining) = (true, ANNOUNCEMENTS);
                claim.conflict = None;
            }
            claim.remaining -= 1;
            if claim.is_established {
                (claim.due, claim.sent_at) = (now + RESPONSE_INTERVAL, Some(now));
                if self.zone.is_answering {
                    messages.extend(message::response(name, self.zone.address, TTL));
                }
            } else {
                claim.due = now + PROBE_INTERVAL;
                messages.extend(message::probe(name, self.zone.address));
            }
        }
        multicast(messages)
    }

    /// Returns the unicast replies. Multicast replies are rate-limited, and come from
    /// [`Self::tick`].
    pub(super) fn receive(&mut self, bytes: &[u8], from: SocketAddrV4, now: Instant) -> Datagrams {
        let Some(received) = message::parse(bytes) else { return Vec::new() };
        let is_legacy = from.port() != GROUP.port();
        if !is_legacy && !self.zone.cluster.contains(from.ip()) {
            self.detect_conflicts(&received, now);
        }
        if received.is_response || !self.zone.is_answering {
            return Vec::new();
        }
        let interval =
            if received.addresses.is_empty() { RESPONSE_INTERVAL } else { PROBE_INTERVAL };
        for (name, kind) in &received.questions {
            let Some(claim) = self.claims.get_mut(name).filter(|it| it.is_established) else {
                continue;
            };
            if is_legacy {
                let reply = message::legacy_response(received.id, name, *kind, self.zone.address);
                return Vec::from_iter(reply.map(|bytes| (from, bytes)));
            }
            claim.remaining = claim.remaining.max(1);
            claim.due = claim.due.min(claim.sent_at.map_or(now, |sent_at| sent_at + interval));
        }
        Vec::new()
    }

    /// A health warning for each name that another device uses.
    pub(super) fn problems(&self) -> Vec<String> {
        let problems = self.claims.iter().filter_map(|(name, claim)| {
            Some(format!(
                "{name} is already used by the device at {}, so it is not announced: rename that \
                 device, or choose another name for the node or in the bramble.ingress label",
                claim.conflict?
            ))
        });
        problems.collect()
    }

    fn detect_conflicts(&mut self, received: &Received, now: Instant) {
        for (name, address) in &received.addresses {
            // An mDNS repeater sends our own records back.
            if ipv4(*address).is_some_and(|ip| self.zone.cluster.contains(&ip)) {
                continue;
            }
            let Some(claim) = self.claims.get_mut(name) else { continue };
            let has_probed = !claim.is_established && claim.remaining < PROBES;
            if received.is_response && claim.is_established {
                *claim = Claim::probing(now, None);
            } else if received.is_response && has_probed {
                *claim = Claim::probing(now + CONFLICT_INTERVAL, claim.conflict.or(Some(*address)));
            } else if has_probed && *address > IpAddr::V4(self.zone.address) {
                // Of two simultaneous probes, the higher address wins.
                *claim = Claim::probing(now + RESPONSE_INTERVAL, claim.conflict);
            }
        }
    }
}

fn multicast(messages: Vec<Vec<u8>>) -> Datagrams {
    messages.into_iter().map(|bytes| (GROUP, bytes)).collect()
}

#[cfg(test)]
mod tests;
