//! The election of the floating IP's holder.
//!
//! The holder's kernel answers ARP for the address, so it survives a daemon restart. The other
//! nodes probe it several times a second, which tests exactly what clients depend on. If it stops
//! responding, the first node in order takes it over. A responding address is never taken, so there
//! is no failback.
//!
//! Partitioned nodes may hold the address at the same time. Each announces it twice a second, and
//! when the partition heals, the one with the lower MAC address keeps it.
//!
//! Pure: takes time and received packets, and returns actions.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use crate::{arp::Arp, dhcp::message::HardwareAddress};

/// The probe interval.
const PROBE_INTERVAL: Duration = Duration::from_millis(150);
/// The probe interval while a foreign device has the address.
const FOREIGN_PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The address is free after this long without a reply, which means two lost probes.
const FREE_AFTER: Duration = Duration::from_millis(350);
/// Extra delay per preceding node, for at most `MAX_STAGGER_STEPS` nodes.
const STAGGER: Duration = Duration::from_millis(50);
const MAX_STAGGER_STEPS: u32 = 6;
/// The holder's announcement interval.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);
/// The announcement interval during a conflict.
const DEFEND_INTERVAL: Duration = Duration::from_millis(50);
/// A holder that neither yields nor answers for a node's address within this time is foreign.
const FOREIGN_AFTER: Duration = Duration::from_secs(1);

/// The nodes that may hold the address, as this node sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Candidates {
    /// How many of them precede this node.
    pub(super) preceding: u32,
    /// Their own addresses on the segment.
    pub(super) addresses: Vec<Ipv4Addr>,
}

/// The claim of one node.
#[derive(Debug)]
pub(super) struct Claim {
    address: Ipv4Addr,
    hardware: HardwareAddress,
    candidates: Candidates,
    state: State,
}

/// An action for the caller to perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Send a packet to one device, or broadcast it.
    Send { to: Option<HardwareAddress>, arp: Arp },
    /// Assign the address.
    Assign,
    /// Remove the address.
    Release,
}

#[derive(Debug, Clone, Copy)]
enum State {
    Watching { next: Instant, unanswered: Option<Instant>, holder: Option<Holder> },
    Holding { announced: Option<Instant>, rival: Option<Holder> },
}

/// Another device that has the address.
#[derive(Debug, Clone, Copy)]
struct Holder {
    hardware: HardwareAddress,
    since: Instant,
    last_seen: Instant,
    kind: HolderKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HolderKind {
    Unknown,
    /// A node with this address of its own.
    Node(Ipv4Addr),
    Foreign,
}

impl Holder {
    fn new(hardware: HardwareAddress, now: Instant) -> Self {
        Self { hardware, since: now, last_seen: now, kind: HolderKind::Unknown }
    }
}

impl Claim {
    /// A claim to an address by the interface with this hardware address. `is_held` is true if the
    /// address is already assigned.
    pub(super) fn new(
        address: Ipv4Addr,
        hardware: HardwareAddress,
        is_held: bool,
        now: Instant,
    ) -> Self {
        let state = match is_held {
            true => State::Holding { announced: None, rival: None },
            false => State::Watching { next: now, unanswered: None, holder: None },
        };
        Self { address, hardware, candidates: Candidates::default(), state }
    }

    /// Sets the other candidates. A holder that is no longer among them is examined again.
    pub(super) fn set_candidates(&mut self, candidates: Candidates) {
        if let State::Watching { holder, .. } = &mut self.state {
            holder.take_if(|holder| {
                matches!(holder.kind, HolderKind::Node(own) if !candidates.addresses.contains(&own))
            });
        }
        self.candidates = candidates;
    }

    /// The MAC address of a foreign device that has the address.
    pub(super) fn foreign_holder(&self) -> Option<HardwareAddress> {
        match self.state {
            State::Watching { holder: Some(holder), .. } if holder.kind == HolderKind::Foreign => {
                Some(holder.hardware)
            }
            _ => None,
        }
    }

    /// When to call [`Claim::tick`]. `None` means immediately.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        match self.state {
            State::Watching { next, .. } => Some(next),
            State::Holding { announced, .. } => announced.map(|at| at + ANNOUNCE_INTERVAL),
        }
    }

    /// Handles expired timers.
    pub(super) fn tick(&mut self, now: Instant) -> Vec<Action> {
        if self.wake_at().is_some_and(|at| now < at) {
            return Vec::new();
        }
        match self.state {
            State::Holding { .. } => vec![self.announce(now)],
            State::Watching { unanswered, holder, .. } => self.send_probes(unanswered, holder, now),
        }
    }

    fn send_probes(
        &mut self,
        unanswered: Option<Instant>,
        mut holder: Option<Holder>,
        now: Instant,
    ) -> Vec<Action> {
        let timeout = FREE_AFTER + STAGGER * self.candidates.preceding.min(MAX_STAGGER_STEPS);
        if unanswered.is_some_and(|since| now >= since + timeout) {
            self.state = State::Holding { announced: None, rival: None };
            return vec![Action::Assign, self.announce(now)];
        }
        // Probe the last holder by unicast, and broadcast if it does not reply.
        let known = holder.filter(|_| unanswered.is_none()).map(|holder| holder.hardware);
        let probe = |to, address| Action::Send { to, arp: Arp::probe(self.hardware, address) };
        let mut actions = vec![probe(known, self.address)];
        if let Some(holder) =
            holder.as_mut().filter(|holder| !matches!(holder.kind, HolderKind::Node(_)))
        {
            // A node answers for its own address as well.
            let addresses = self.candidates.addresses.iter();
            actions.extend(addresses.map(|address| probe(Some(holder.hardware), *address)));
            if now >= holder.since + FOREIGN_AFTER {
                holder.kind = HolderKind::Foreign;
            }
        }
        let since = unanswered.unwrap_or(now);
        let next = (now + PROBE_INTERVAL).min(since + timeout);
        self.state = State::Watching { next, unanswered: Some(since), holder };
        actions
    }

    /// Handles an ARP packet from another device.
    pub(super) fn handle_packet(&mut self, arp: &Arp, now: Instant) -> Vec<Action> {
        let has_address = arp.sender_address == self.address;
        match &mut self.state {
            State::Watching { next, unanswered, holder } => {
                if has_address {
                    let same = holder.filter(|holder| holder.hardware == arp.sender);
                    let known = same.unwrap_or_else(|| Holder::new(arp.sender, now));
                    if known.kind == HolderKind::Foreign && unanswered.is_some() {
                        *next = now + FOREIGN_PROBE_INTERVAL;
                    }
                    *holder = Some(Holder { last_seen: now, ..known });
                    *unanswered = None;
                } else if let Some(holder) = holder
                    && holder.hardware == arp.sender
                    && self.candidates.addresses.contains(&arp.sender_address)
                {
                    holder.kind = HolderKind::Node(arp.sender_address);
                }
                Vec::new()
            }
            State::Holding { announced, rival } if has_address => {
                let recent = rival.filter(|rival| now < rival.last_seen + FOREIGN_AFTER);
                let other = recent.unwrap_or_else(|| Holder::new(arp.sender, now));
                *rival = Some(Holder { last_seen: now, ..other });
                let is_announced = arp.target_address == self.address;
                let is_persistent = now >= other.since + FOREIGN_AFTER;
                if is_persistent || (is_announced && arp.sender < self.hardware) {
                    let holder = Some(Holder::new(arp.sender, now));
                    self.state = State::Watching { next: now, unanswered: None, holder };
                    return vec![Action::Release];
                }
                if announced.is_some_and(|at| now < at + DEFEND_INTERVAL) {
                    return Vec::new();
                }
                vec![self.announce(now)]
            }
            State::Holding { .. } => Vec::new(),
        }
    }

    fn announce(&mut self, now: Instant) -> Action {
        if let State::Holding { announced, .. } = &mut self.state {
            *announced = Some(now);
        }
        Action::Send { to: None, arp: Arp::announcement(self.hardware, self.address) }
    }
}

#[cfg(test)]
mod tests;
