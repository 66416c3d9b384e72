//! Notices that the router has gone while the link stayed up, without I/O or a clock.
//!
//! A node behind a switch would otherwise keep the old router's lease until its renewal, which can be
//! days away.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

const PROBE_INTERVAL: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How many requests in a row a router may leave unanswered.
const ATTEMPTS: u8 = 5;

/// An action for the caller to perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Send an ARP request for the router's address.
    Probe,
    /// Ask whether the lease is still valid, because the router no longer responds.
    ConfirmLease,
}

#[derive(Debug)]
pub(super) struct RouterWatch {
    pub(super) router: Ipv4Addr,
    /// `None` until the router responds, so that one which never does disturbs no lease.
    attempts_left: Option<u8>,
    due: Instant,
}

impl RouterWatch {
    pub(super) const fn new(router: Ipv4Addr, now: Instant) -> Self {
        Self { router, attempts_left: None, due: now }
    }

    pub(super) const fn wake_at(&self) -> Instant {
        self.due
    }

    /// Notes an ARP packet from `sender`.
    pub(super) fn hear(&mut self, sender: Ipv4Addr, now: Instant) {
        if sender == self.router {
            self.attempts_left = Some(ATTEMPTS);
            self.due = now + PROBE_INTERVAL;
        }
    }

    pub(super) fn tick(&mut self, now: Instant) -> Option<Action> {
        if now < self.due {
            return None;
        }
        let action = match self.attempts_left {
            Some(0) => Action::ConfirmLease,
            _ => Action::Probe,
        };
        self.attempts_left = self.attempts_left.and_then(|left| left.checked_sub(1));
        self.due = now + self.attempts_left.map_or(PROBE_INTERVAL, |_| RETRY_INTERVAL);
        Some(action)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUTER: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 1);

    /// The seconds of ten minutes in which the lease is confirmed.
    fn confirmations(responds: impl Fn(u64) -> bool) -> Vec<u64> {
        let started = Instant::now();
        let mut watch = RouterWatch::new(ROUTER, started);
        let confirms = |second: &u64| {
            let now = started + Duration::from_secs(*second);
            watch.hear(Ipv4Addr::new(192, 168, 1, 2), now);
            let action = watch.tick(now);
            if action == Some(Action::Probe) && responds(*second) {
                watch.hear(ROUTER, now);
            }
            action == Some(Action::ConfirmLease)
        };
        (0..600).filter(confirms).collect()
    }

    #[test]
    fn the_lease_is_confirmed_once_for_each_disappearance_of_the_router() {
        assert_eq!(confirmations(|_| true), [0; 0]);
        assert_eq!(confirmations(|_| false), [0; 0]);
        assert_eq!(confirmations(|second| !(10..20).contains(&second)), [0; 0]);
        assert_eq!(confirmations(|second| second < 10), [25]);
        assert_eq!(confirmations(|second| second % 300 < 100).len(), 2);
    }
}
