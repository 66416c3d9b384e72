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
const DISCOVER_DELAYS: &[u64] = &[1, 2, 4, 8, 16, 30];
/// DHCPREQUEST retransmission delays in seconds. After the last, the offer is discarded.
const REQUEST_DELAYS: &[u64] = &[1, 2, 4];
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
    transaction_id: u32,
    started_at: Instant,
    active: Option<ActiveLease>,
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
    Assign { lease: Lease, until: Instant },
    /// Drop the current lease.
    Release,
}

/// A lease and its start time.
#[derive(Debug, Clone)]
struct ActiveLease {
    lease: Lease,
    since: Instant,
}

impl ActiveLease {
    fn expires_at(&self) -> Instant {
        self.since + self.lease.lease_time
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
            transaction_id: random.number(),
            random,
            started_at: now,
            active: None,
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
        self.active.as_ref().map_or(next, |active| next.min(active.expires_at()))
    }

    /// Handles a new carrier, which may be on a different network.
    pub(crate) fn handle_carrier_up(&mut self, now: Instant) {
        self.start_transaction(now);
        self.state = if self.active.is_some() {
            State::Confirming { attempt: 0, next: now }
        } else {
            State::Selecting { attempt: 0, next: now }
        };
    }

    /// Handles expired timers.
    pub(crate) fn tick(&mut self, now: Instant) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.active.as_ref().is_some_and(|active| active.expires_at() <= now) {
            self.active = None;
            actions.push(Action::Release);
            self.restart_discovery(now);
        }
        if self.wake_at() <= now {
            actions.extend(self.send_due(now));
        }
        actions
    }

    /// Handles a received datagram.
    pub(crate) fn handle_packet(&mut self, bytes: &[u8], now: Instant) -> Vec<Action> {
        let Some(reply) = decode(bytes) else { return Vec::new() };
        if reply.transaction_id != self.transaction_id || reply.hardware != self.hardware {
            return Vec::new();
        }
        match (reply.kind, &self.state) {
            (ReplyKind::Offer, State::Selecting { .. }) => self.handle_offer(&reply, now),
            (ReplyKind::Ack, State::Requesting { server, .. }) if reply.server == Some(*server) => {
                self.handle_ack(&reply, now)
            }
            (ReplyKind::Nak, State::Reclaiming { .. }) if reply.server.is_some() => {
                self.restart_discovery(now);
                vec![Action::Release]
            }
            (
                ReplyKind::Ack,
                State::Confirming { .. } | State::Reclaiming { .. } | State::Bound { .. },
            ) => self.handle_ack(&reply, now),
            (ReplyKind::Nak, State::Requesting { server, .. }) if reply.server == Some(*server) => {
                self.restart_discovery(now + REFUSED_PAUSE);
                Vec::new()
            }
            (ReplyKind::Nak, State::Confirming { .. } | State::Bound { .. })
                if reply.server.is_some() =>
            {
                self.active = None;
                self.restart_discovery(now);
                vec![Action::Release]
            }
            _ => Vec::new(),
        }
    }

    /// Declines the leased address because another device uses it.
    pub(crate) fn conflict(&mut self, now: Instant) -> Vec<Action> {
        let Some(ActiveLease { lease, .. }) = self.active.take() else { return Vec::new() };
        let query = Query::Decline { address: lease.address, server: lease.server };
        let decline = Action::Send { to: None, bytes: self.encode(query, now) };
        self.restart_discovery(now + CONFLICT_PAUSE);
        vec![decline, Action::Release]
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
            return vec![self.broadcast(Query::Request { address: previous, server: None }, now)];
        }
        self.state = State::Requesting { address, server, attempt: 0, next: now };
        self.send_due(now)
    }

    fn handle_ack(&mut self, reply: &Reply, now: Instant) -> Vec<Action> {
        let Some(lease) = Lease::new(reply) else { return Vec::new() };
        // A new transaction ID prevents a duplicate ACK from taking effect.
        self.transaction_id = self.random.number();
        self.state = State::Bound { next: now + lease.renew_after };
        let active = ActiveLease { lease: lease.clone(), since: now };
        let until = active.expires_at();
        self.active = Some(active);
        vec![Action::Assign { lease, until }]
    }

    /// Sends the message that is due and schedules the next.
    fn send_due(&mut self, now: Instant) -> Vec<Action> {
        match self.state.clone() {
            State::Selecting { attempt, .. } => {
                let next = now + self.retransmit_delay(DISCOVER_DELAYS, attempt);
                self.state = State::Selecting { attempt: attempt + 1, next };
                vec![self.broadcast(Query::Discover, now)]
            }
            State::Requesting { attempt, .. } | State::Confirming { attempt, .. }
                if attempt >= REQUEST_DELAYS.len() =>
            {
                // No server responded. Keep any current lease until it expires.
                self.restart_discovery(now);
                self.send_due(now)
            }
            State::Requesting { address, server, attempt, .. } => {
                let next = now + self.retransmit_delay(REQUEST_DELAYS, attempt);
                self.state = State::Requesting { address, server, attempt: attempt + 1, next };
                vec![self.broadcast(Query::Request { address, server: Some(server) }, now)]
            }
            State::Confirming { attempt, .. } => {
                let Some(address) = self.active.as_ref().map(|active| active.lease.address) else {
                    self.restart_discovery(now);
                    return self.send_due(now);
                };
                let next = now + self.retransmit_delay(REQUEST_DELAYS, attempt);
                self.state = State::Confirming { attempt: attempt + 1, next };
                vec![self.broadcast(Query::Request { address, server: None }, now)]
            }
            State::Reclaiming { .. } => {
                self.restart_discovery(now);
                self.send_due(now)
            }
            State::Bound { .. } => self.renew(now),
        }
    }

    /// Renews with the lease's server, or by broadcast after the rebinding time.
    fn renew(&mut self, now: Instant) -> Vec<Action> {
        let Some(active) = self.active.clone() else {
            self.restart_discovery(now);
            return self.send_due(now);
        };
        let rebind_at = active.since + active.lease.rebind_after;
        let is_early = now < rebind_at;
        let stage_ends = if is_early { rebind_at } else { active.expires_at() };
        let min_delay = RENEW_PAUSE.min(active.lease.lease_time / 8);
        let pause = (stage_ends.saturating_duration_since(now) / 2).max(min_delay);
        self.state = State::Bound { next: (now + pause).min(stage_ends.max(now + min_delay)) };
        let bytes = self.encode(Query::Renew { address: active.lease.address }, now);
        vec![Action::Send { to: is_early.then_some(active.lease.server), bytes }]
    }

    fn restart_discovery(&mut self, next: Instant) {
        self.start_transaction(next);
        self.state = State::Selecting { attempt: 0, next };
    }

    fn start_transaction(&mut self, now: Instant) {
        self.transaction_id = self.random.number();
        self.started_at = now;
    }

    fn broadcast(&self, query: Query, now: Instant) -> Action {
        Action::Send { to: None, bytes: self.encode(query, now) }
    }

    fn encode(&self, query: Query, now: Instant) -> Vec<u8> {
        let seconds = now.saturating_duration_since(self.started_at).as_secs();
        let seconds = u16::try_from(seconds).unwrap_or(u16::MAX);
        encode(query, self.transaction_id, seconds, self.hardware, &self.hostname)
    }

    /// The retransmission delay, with jitter so that nodes do not send at the same time.
    fn retransmit_delay(&mut self, delays: &[u64], attempt: usize) -> Duration {
        let seconds = delays[attempt.min(delays.len() - 1)];
        self.random.around(Duration::from_secs(seconds))
    }
}

#[cfg(test)]
mod tests;
