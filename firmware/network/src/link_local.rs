//! IPv4 link-local addresses (RFC 3927): picks an address in 169.254/16, probes for it, announces
//! it, and defends or abandons it on a conflict.
//!
//! Pure: takes time and received packets, and returns actions.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use crate::{arp::Arp, dhcp::message::HardwareAddress, random::Random};

/// The prefix length of the link-local network.
pub(crate) const PREFIX: u8 = 16;

const PROBE_WAIT: Duration = Duration::from_secs(1);
const PROBES: u32 = 3;
const PROBE_PAUSE_MIN: Duration = Duration::from_secs(1);
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(2);
const ANNOUNCE_WAIT: Duration = Duration::from_secs(2);
const ANNOUNCEMENTS: u32 = 2;
const ANNOUNCE_PAUSE: Duration = Duration::from_secs(2);
/// After this many conflicts, only one address per minute is tried.
const CONFLICTS_MAX: u32 = 10;
const CONFLICT_PAUSE: Duration = Duration::from_secs(60);
/// A second conflict within this time abandons the address.
const DEFEND_INTERVAL: Duration = Duration::from_secs(10);

/// The claim of one interface to a link-local address.
#[derive(Debug)]
pub(crate) struct Claim {
    hardware: HardwareAddress,
    random: Random,
    candidate: Ipv4Addr,
    conflicts: u32,
    state: State,
}

/// An action for the caller to perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Broadcast a packet.
    Send(Arp),
    /// Assign the address.
    Assign(Ipv4Addr),
    /// Remove the address.
    Release,
}

#[derive(Debug, Clone, Copy)]
enum State {
    Idle,
    Probing { sent: u32, next: Instant },
    Holding { announced: u32, next: Option<Instant>, defended: Option<Instant> },
}

impl Claim {
    /// Creates an idle claim. Candidates derive from the MAC address, so a node keeps its address
    /// unless there is a conflict.
    pub(crate) fn new(hardware: HardwareAddress) -> Self {
        let [a, b, c, d, e, f] = hardware;
        let mut random = Random::new(u64::from_be_bytes([0, 0, a, b, c, d, e, f]));
        let candidate = choose(&mut random);
        Self { hardware, random, candidate, conflicts: 0, state: State::Idle }
    }

    /// Whether an address is being probed or held.
    pub(crate) fn is_active(&self) -> bool {
        !matches!(self.state, State::Idle)
    }

    /// Starts probing, unless the claim is already active.
    pub(crate) fn start(&mut self, now: Instant) {
        if !self.is_active() {
            let next = now + self.random.below(PROBE_WAIT);
            self.state = State::Probing { sent: 0, next };
        }
    }

    /// Handles a new carrier, which may be on a different network. Repeats the probes or
    /// announcements to detect conflicts.
    pub(crate) fn handle_carrier_up(&mut self, now: Instant) {
        match &mut self.state {
            State::Idle => {}
            State::Probing { sent, next } => (*sent, *next) = (0, now),
            State::Holding { announced, next, .. } => (*announced, *next) = (0, Some(now)),
        }
    }

    /// Ends the claim because a better address is available.
    pub(crate) fn withdraw(&mut self) -> Option<Action> {
        let was_held = matches!(self.state, State::Holding { .. });
        self.state = State::Idle;
        self.conflicts = 0;
        was_held.then_some(Action::Release)
    }

    /// When to call [`Claim::tick`], if ever.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        match self.state {
            State::Idle => None,
            State::Probing { next, .. } => Some(next),
            State::Holding { next, .. } => next,
        }
    }

    /// Handles expired timers.
    pub(crate) fn tick(&mut self, now: Instant) -> Vec<Action> {
        match self.state {
            State::Probing { sent, next } if next <= now && sent < PROBES => {
                let more = self.random.below(PROBE_PAUSE_MAX - PROBE_PAUSE_MIN);
                let sent = sent + 1;
                let pause = if sent < PROBES { PROBE_PAUSE_MIN + more } else { ANNOUNCE_WAIT };
                self.state = State::Probing { sent, next: now + pause };
                vec![Action::Send(Arp::probe(self.hardware, self.candidate))]
            }
            State::Probing { next, .. } if next <= now => {
                let next = Some(now + ANNOUNCE_PAUSE);
                self.state = State::Holding { announced: 1, next, defended: None };
                vec![Action::Assign(self.candidate), self.announce()]
            }
            State::Holding { announced, next: Some(next), defended } if next <= now => {
                let announced = announced + 1;
                let next = (announced < ANNOUNCEMENTS).then(|| now + ANNOUNCE_PAUSE);
                self.state = State::Holding { announced, next, defended };
                vec![self.announce()]
            }
            _ => Vec::new(),
        }
    }

    /// Handles a received ARP packet.
    pub(crate) fn handle_packet(&mut self, arp: &Arp, now: Instant) -> Vec<Action> {
        if arp.sender == self.hardware {
            return Vec::new();
        }
        let is_used = arp.sender_address == self.candidate;
        let is_probed = arp.is_request
            && arp.sender_address.is_unspecified()
            && arp.target_address == self.candidate;
        match self.state {
            State::Probing { .. } if is_used || is_probed => {
                self.choose_another(now);
                Vec::new()
            }
            State::Holding { announced, next, defended } if is_used => {
                let is_repeated =
                    defended.is_some_and(|at| now.saturating_duration_since(at) < DEFEND_INTERVAL);
                if is_repeated {
                    self.choose_another(now);
                    return vec![Action::Release];
                }
                self.state = State::Holding { announced, next, defended: Some(now) };
                vec![self.announce()]
            }
            _ => Vec::new(),
        }
    }

    fn choose_another(&mut self, now: Instant) {
        self.conflicts = self.conflicts.saturating_add(1);
        self.candidate = choose(&mut self.random);
        let wait = if self.conflicts > CONFLICTS_MAX { CONFLICT_PAUSE } else { Duration::ZERO };
        let next = now + wait + self.random.below(PROBE_WAIT);
        self.state = State::Probing { sent: 0, next };
    }

    fn announce(&self) -> Action {
        Action::Send(Arp::announcement(self.hardware, self.candidate))
    }
}

/// One of 169.254.1.0 to 169.254.254.255; the rest of the network is reserved.
fn choose(random: &mut Random) -> Ipv4Addr {
    const FIRST: u32 = 0xa9fe_0100;
    const COUNT: u32 = 0xfe00;
    Ipv4Addr::from_bits(FIRST + random.number() % COUNT)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{Action, Claim};
    use crate::arp::Arp;

    const OWN_MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];
    const OTHER: [u8; 6] = [2, 0, 0, 0, 0, 2];

    /// Ticks until no timer remains. Returns the actions and the elapsed time.
    fn settle(claim: &mut Claim, now: &mut Instant) -> (Vec<Action>, Duration) {
        let started_at = *now;
        let mut actions = Vec::new();
        while let Some(next) = claim.wake_at() {
            *now = next;
            actions.extend(claim.tick(next));
        }
        (actions, *now - started_at)
    }

    fn assigned_address(actions: &[Action]) -> Option<std::net::Ipv4Addr> {
        actions.iter().find_map(|action| match action {
            Action::Assign(address) => Some(*address),
            _ => None,
        })
    }

    #[test]
    fn an_address_is_probed_three_times_then_claimed() {
        let mut now = Instant::now();
        let mut claim = Claim::new(OWN_MAC);
        assert_eq!(claim.wake_at(), None, "an idle claim does nothing");
        claim.start(now);
        let (actions, elapsed) = settle(&mut claim, &mut now);
        let address = assigned_address(&actions).expect("no conflict");
        assert!(address.is_link_local() && !matches!(address.octets(), [_, _, 0 | 255, _]));
        let probe = Action::Send(Arp::probe(OWN_MAC, address));
        let announcement = Action::Send(Arp::announcement(OWN_MAC, address));
        let expected =
            [probe, probe, probe, Action::Assign(address), announcement, announcement].to_vec();
        assert_eq!(actions, expected);
        assert!(
            elapsed >= Duration::from_secs(6) && elapsed <= Duration::from_secs(9),
            "{elapsed:?}"
        );

        let mut again = Claim::new(OWN_MAC);
        again.start(now);
        assert_eq!(
            assigned_address(&settle(&mut again, &mut now).0),
            Some(address),
            "the same node picks the same address"
        );
    }

    #[test]
    fn an_address_in_use_is_skipped() {
        let mut now = Instant::now();
        let mut claim = Claim::new(OWN_MAC);
        claim.start(now);
        now = claim.wake_at().expect("a probe is due");
        let [Action::Send(probe)] = claim.tick(now)[..] else { panic!("expected a probe") };
        let first = probe.target_address;
        let mine = Arp::announcement(OWN_MAC, first);
        assert_eq!(claim.handle_packet(&mine, now), [], "an echo is not a conflict");
        assert_eq!(claim.handle_packet(&Arp::announcement(OTHER, first), now), []);
        let (actions, _) = settle(&mut claim, &mut now);
        assert!(assigned_address(&actions).is_some_and(|address| address != first));
    }

    #[test]
    fn two_nodes_that_probe_the_same_address_both_abandon_it() {
        let mut now = Instant::now();
        let mut claim = Claim::new(OWN_MAC);
        claim.start(now);
        now = claim.wake_at().expect("a probe is due");
        let [Action::Send(probe)] = claim.tick(now)[..] else { panic!("expected a probe") };
        claim.handle_packet(&Arp::probe(OTHER, probe.target_address), now);
        let address = assigned_address(&settle(&mut claim, &mut now).0);
        assert!(address.is_some_and(|address| address != probe.target_address));
    }

    #[test]
    fn a_held_address_is_defended_once_then_given_up() {
        let mut now = Instant::now();
        let mut claim = Claim::new(OWN_MAC);
        claim.start(now);
        let address =
            assigned_address(&settle(&mut claim, &mut now).0).expect("the address is held");
        let rival = Arp::announcement(OTHER, address);
        let defence = Action::Send(Arp::announcement(OWN_MAC, address));
        assert_eq!(claim.handle_packet(&rival, now), [defence]);
        now += Duration::from_secs(11);
        assert_eq!(
            claim.handle_packet(&rival, now),
            [defence],
            "the address is defended again after the interval"
        );
        now += Duration::from_secs(1);
        assert_eq!(claim.handle_packet(&rival, now), [Action::Release]);
        assert!(
            assigned_address(&settle(&mut claim, &mut now).0).is_some_and(|other| other != address)
        );
    }

    #[test]
    fn a_segment_where_everything_is_taken_is_not_flooded() {
        let mut now = Instant::now();
        let started_at = now;
        let mut claim = Claim::new(OWN_MAC);
        claim.start(now);
        let mut sent = 0;
        while now < started_at + Duration::from_secs(600) {
            now = claim.wake_at().expect("a timer is pending");
            for action in claim.tick(now) {
                let Action::Send(probe) = action else { panic!("expected a probe") };
                sent += 1;
                claim.handle_packet(&Arp::announcement(OTHER, probe.target_address), now);
            }
        }
        assert!(sent < 25, "{sent} probes in ten minutes");
    }

    #[test]
    fn a_new_carrier_repeats_the_announcements() {
        let mut now = Instant::now();
        let mut claim = Claim::new(OWN_MAC);
        claim.handle_carrier_up(now);
        assert!(!claim.is_active());
        claim.start(now);
        let address =
            assigned_address(&settle(&mut claim, &mut now).0).expect("the address is held");
        claim.handle_carrier_up(now);
        let announcement = Action::Send(Arp::announcement(OWN_MAC, address));
        assert_eq!(settle(&mut claim, &mut now).0, [announcement, announcement]);
    }

    #[test]
    fn withdrawing_a_claim_releases_its_address() {
        let mut now = Instant::now();
        let mut claim = Claim::new(OWN_MAC);
        assert_eq!(claim.withdraw(), None);
        claim.start(now);
        assert_eq!(claim.withdraw(), None, "nothing was held yet");
        claim.start(now);
        settle(&mut claim, &mut now);
        assert_eq!(claim.withdraw(), Some(Action::Release));
        assert!(!claim.is_active());
    }
}
