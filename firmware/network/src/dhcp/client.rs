//! The DHCP client's state machine, driven by time and received datagrams.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use super::{
    lease::Lease,
    message::{HardwareAddress, Query, Reply, ReplyKind, decode, encode, mask},
};
use crate::random::Random;

/// DHCPDISCOVER retransmission delays in seconds. The last one repeats.
const DISCOVER_PAUSES: &[u64] = &[1, 2, 4, 8, 16, 30];
/// DHCPREQUEST retransmission delays in seconds. After the last, the offer is discarded.
const REQUEST_PAUSES: &[u64] = &[1, 2, 4];
/// Minimum interval between renewal requests for a long lease.
const RENEW_PAUSE: Duration = Duration::from_secs(60);
/// Backoff after a server rejects the address that it just offered.
const REFUSED_PAUSE: Duration = Duration::from_secs(2);
/// How long a server has to grant the previous address. It may ignore clients that it does not
/// know.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// Backoff after an address conflict (RFC 2131).
const CONFLICT_PAUSE: Duration = Duration::from_secs(10);

/// The client of one interface.
#[derive(Debug)]
pub(crate) struct Client {
    hardware: HardwareAddress,
    hostname: String,
    random: Random,
    exchange: u32,
    began: Instant,
    held: Option<Held>,
    /// An address from an earlier lease, to request before another one is accepted.
    previous: Option<Ipv4Addr>,
    state: State,
}

/// An action for the caller to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Send a datagram to a server, or broadcast it.
    Send { to: Option<Ipv4Addr>, bytes: Vec<u8> },
    /// Replace the current lease with this one.
    Take { lease: Lease, until: Instant },
    /// Drop the current lease.
    GiveUp,
}

/// A lease and its start time.
#[derive(Debug, Clone)]
struct Held {
    lease: Lease,
    since: Instant,
}

impl Held {
    fn ends(&self) -> Instant {
        self.since + self.lease.ends_after
    }
}

#[derive(Debug, Clone)]
enum State {
    /// Broadcasting DHCPDISCOVER.
    Selecting { attempt: usize, next: Instant },
    /// Requesting an offered address.
    Requesting { address: Ipv4Addr, server: Ipv4Addr, attempt: usize, next: Instant },
    /// Checking that the current address is valid on this network.
    Confirming { attempt: usize, next: Instant },
    /// Requesting the previous address from a server that offered another one.
    Reclaiming { next: Instant },
    /// Holding a lease, with the next renewal at `next`.
    Bound { next: Instant },
}

impl Client {
    /// Creates a client. `seed` desynchronizes nodes that boot at the same time.
    pub(crate) fn new(hardware: HardwareAddress, hostname: &str, seed: u64, now: Instant) -> Self {
        let mut random = Random::new(seed);
        Self {
            hardware,
            hostname: hostname.to_owned(),
            exchange: random.number(),
            random,
            began: now,
            held: None,
            previous: None,
            state: State::Selecting { attempt: 0, next: now },
        }
    }

    /// Sets the address to prefer. A server that has lost its leases never offers it, because it
    /// sees the address in use.
    pub(crate) fn prefer(&mut self, address: Option<Ipv4Addr>) {
        self.previous = address;
    }

    /// When to call [`Client::tick`] at the latest.
    pub(crate) fn wake_at(&self) -> Instant {
        let next = match self.state {
            State::Selecting { next, .. }
            | State::Requesting { next, .. }
            | State::Confirming { next, .. }
            | State::Reclaiming { next }
            | State::Bound { next } => next,
        };
        self.held.as_ref().map_or(next, |held| next.min(held.ends()))
    }

    /// Handles a new carrier, which may be on a different network.
    pub(crate) fn plugged_in(&mut self, now: Instant) {
        self.begin(now);
        self.state = if self.held.is_some() {
            State::Confirming { attempt: 0, next: now }
        } else {
            State::Selecting { attempt: 0, next: now }
        };
    }

    /// Handles expired timers.
    pub(crate) fn tick(&mut self, now: Instant) -> Vec<Action> {
        let mut orders = Vec::new();
        if self.held.as_ref().is_some_and(|held| held.ends() <= now) {
            self.held = None;
            orders.push(Action::GiveUp);
            self.select(now);
        }
        if self.wake_at() <= now {
            orders.extend(self.send_due(now));
        }
        orders
    }

    /// Handles a received datagram.
    pub(crate) fn handle_packet(&mut self, bytes: &[u8], now: Instant) -> Vec<Action> {
        let Some(reply) = decode(bytes) else { return Vec::new() };
        if reply.exchange != self.exchange || reply.hardware != self.hardware {
            return Vec::new();
        }
        match (reply.kind, &self.state) {
            (ReplyKind::Offer, State::Selecting { .. }) => self.handle_offer(&reply, now),
            (ReplyKind::Ack, State::Requesting { server, .. }) if reply.server == Some(*server) => {
                self.handle_ack(&reply, now)
            }
            (ReplyKind::Nak, State::Reclaiming { .. }) if reply.server.is_some() => {
                self.select(now);
                vec![Action::GiveUp]
            }
            (
                ReplyKind::Ack,
                State::Confirming { .. } | State::Reclaiming { .. } | State::Bound { .. },
            ) => self.handle_ack(&reply, now),
            (ReplyKind::Nak, State::Requesting { server, .. }) if reply.server == Some(*server) => {
                self.select(now + REFUSED_PAUSE);
                Vec::new()
            }
            (ReplyKind::Nak, State::Confirming { .. } | State::Bound { .. })
                if reply.server.is_some() =>
            {
                self.held = None;
                self.select(now);
                vec![Action::GiveUp]
            }
            _ => Vec::new(),
        }
    }

    /// Declines the leased address because another device uses it.
    pub(crate) fn conflict(&mut self, now: Instant) -> Vec<Action> {
        let Some(Held { lease, .. }) = self.held.take() else { return Vec::new() };
        let query = Query::Decline { address: lease.address, server: lease.server };
        let decline = Action::Send { to: None, bytes: self.encode(query, now) };
        self.select(now + CONFLICT_PAUSE);
        vec![decline, Action::GiveUp]
    }

    fn handle_offer(&mut self, reply: &Reply, now: Instant) -> Vec<Action> {
        let Some(Lease { address, prefix, server, .. }) = Lease::new(reply) else {
            return Vec::new();
        };
        if let Some(previous) = self.previous.take()
            && previous != address
            && (previous.to_bits() ^ address.to_bits()) & mask(prefix) == 0
        {
            self.state = State::Reclaiming { next: now + RECLAIM_TIMEOUT };
            return vec![self.call(Query::Request { address: previous, server: None }, now)];
        }
        self.state = State::Requesting { address, server, attempt: 0, next: now };
        self.send_due(now)
    }

    fn handle_ack(&mut self, reply: &Reply, now: Instant) -> Vec<Action> {
        let Some(lease) = Lease::new(reply) else { return Vec::new() };
        // A new transaction ID prevents a duplicate ACK from taking effect.
        self.exchange = self.random.number();
        self.state = State::Bound { next: now + lease.renew_after };
        let held = Held { lease: lease.clone(), since: now };
        let until = held.ends();
        self.held = Some(held);
        vec![Action::Take { lease, until }]
    }

    /// Sends the message that is due and schedules the next.
    fn send_due(&mut self, now: Instant) -> Vec<Action> {
        match self.state.clone() {
            State::Selecting { attempt, .. } => {
                let next = now + self.pause(DISCOVER_PAUSES, attempt);
                self.state = State::Selecting { attempt: attempt + 1, next };
                vec![self.call(Query::Discover, now)]
            }
            State::Requesting { attempt, .. } | State::Confirming { attempt, .. }
                if attempt >= REQUEST_PAUSES.len() =>
            {
                // No server responded. Keep any current lease until it expires.
                self.select(now);
                self.send_due(now)
            }
            State::Requesting { address, server, attempt, .. } => {
                let next = now + self.pause(REQUEST_PAUSES, attempt);
                self.state = State::Requesting { address, server, attempt: attempt + 1, next };
                vec![self.call(Query::Request { address, server: Some(server) }, now)]
            }
            State::Confirming { attempt, .. } => {
                let Some(address) = self.held.as_ref().map(|held| held.lease.address) else {
                    self.select(now);
                    return self.send_due(now);
                };
                let next = now + self.pause(REQUEST_PAUSES, attempt);
                self.state = State::Confirming { attempt: attempt + 1, next };
                vec![self.call(Query::Request { address, server: None }, now)]
            }
            State::Reclaiming { .. } => {
                self.select(now);
                self.send_due(now)
            }
            State::Bound { .. } => self.renew(now),
        }
    }

    /// Renews with the lease's server, or by broadcast after the rebinding time.
    fn renew(&mut self, now: Instant) -> Vec<Action> {
        let Some(held) = self.held.clone() else {
            self.select(now);
            return self.send_due(now);
        };
        let rebind_at = held.since + held.lease.rebind_after;
        let is_early = now < rebind_at;
        let stage_ends = if is_early { rebind_at } else { held.ends() };
        let shortest = RENEW_PAUSE.min(held.lease.ends_after / 8);
        let pause = (stage_ends.saturating_duration_since(now) / 2).max(shortest);
        self.state = State::Bound { next: (now + pause).min(stage_ends.max(now + shortest)) };
        let bytes = self.encode(Query::Renew { address: held.lease.address }, now);
        vec![Action::Send { to: is_early.then_some(held.lease.server), bytes }]
    }

    fn select(&mut self, next: Instant) {
        self.begin(next);
        self.state = State::Selecting { attempt: 0, next };
    }

    fn begin(&mut self, now: Instant) {
        self.exchange = self.random.number();
        self.began = now;
    }

    fn call(&self, query: Query, now: Instant) -> Action {
        Action::Send { to: None, bytes: self.encode(query, now) }
    }

    fn encode(&self, query: Query, now: Instant) -> Vec<u8> {
        let seconds = now.saturating_duration_since(self.began).as_secs();
        let seconds = u16::try_from(seconds).unwrap_or(u16::MAX);
        encode(query, self.exchange, seconds, self.hardware, &self.hostname)
    }

    /// The retransmission delay, with jitter so that nodes do not send at the same time.
    fn pause(&mut self, pauses: &[u64], attempt: usize) -> Duration {
        let seconds = pauses[attempt.min(pauses.len() - 1)];
        self.random.around(Duration::from_secs(seconds))
    }
}

#[cfg(test)]
mod tests;
