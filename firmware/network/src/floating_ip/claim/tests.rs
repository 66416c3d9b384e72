use std::{
    collections::{BTreeMap, VecDeque},
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use proptest::prelude::{ProptestConfig, Strategy, prop, prop_assert_eq, prop_oneof, proptest};

use super::{Action, Candidates, Claim};
use crate::{arp::Arp, dhcp::message::HardwareAddress};

const FLOATING_IP: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 50);
const NODES: u8 = 5;
/// The failover time target.
const FAILOVER_TARGET: Duration = Duration::from_secs(1);

/// A simulated device that answers ARP for its addresses.
struct Machine {
    hardware: HardwareAddress,
    ip: Ipv4Addr,
    /// Devices on the same segment can reach each other.
    segment: u8,
    is_on: bool,
    has_floating_ip: bool,
    /// `None` for a foreign device.
    claim: Option<Claim>,
}

struct Lan {
    machines: Vec<Machine>,
    now: Instant,
}

fn ip(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 168, 1, number)
}

/// MAC addresses descend as node numbers ascend, so that the two orders differ.
fn hardware(number: u8) -> HardwareAddress {
    [2, 0, 0, 0, 0, 200 - number]
}

fn claim(number: u8, is_held: bool, now: Instant) -> Claim {
    let mut claim = Claim::new(FLOATING_IP, hardware(number), is_held, now);
    let addresses = (1..=NODES).filter(|other| *other != number).map(ip).collect();
    claim.set_candidates(Candidates { preceding: u32::from(number) - 1, addresses });
    claim
}

impl Lan {
    fn new() -> Self {
        let now = Instant::now();
        let machine = |number: u8| Machine {
            hardware: hardware(number),
            ip: ip(number),
            segment: 0,
            is_on: true,
            has_floating_ip: false,
            claim: Some(claim(number, false, now)),
        };
        Self { machines: (1..=NODES).map(machine).collect(), now }
    }

    /// Adds a foreign device that uses the address.
    fn add_foreign_device(&mut self, hardware: HardwareAddress) {
        let (ip, claim) = (FLOATING_IP, None);
        let foreign =
            Machine { hardware, ip, segment: 0, is_on: true, has_floating_ip: true, claim };
        self.machines.push(foreign);
    }

    fn node(&mut self, number: u8) -> &mut Machine {
        &mut self.machines[usize::from(number) - 1]
    }

    fn perform(&mut self, index: usize, actions: Vec<Action>) {
        let mut wire: VecDeque<(usize, Action)> =
            actions.into_iter().map(|it| (index, it)).collect();
        let mut messages = 0;
        while let Some((from, action)) = wire.pop_front() {
            messages += 1;
            assert!(messages < 10_000, "the nodes never stop sending");
            let (to, arp) = match action {
                Action::Assign => {
                    self.machines[from].has_floating_ip = true;
                    continue;
                }
                Action::Release => {
                    self.machines[from].has_floating_ip = false;
                    continue;
                }
                Action::Send { to, arp } => (to, arp),
            };
            let segment = self.machines[from].segment;
            for (other, machine) in self.machines.iter_mut().enumerate() {
                let is_addressed = to.is_none_or(|to| to == machine.hardware);
                if other == from || !machine.is_on || machine.segment != segment || !is_addressed {
                    continue;
                }
                let target = arp.target_address;
                let owns_target =
                    target == machine.ip || (machine.has_floating_ip && target == FLOATING_IP);
                if arp.is_request && owns_target {
                    let reply = Arp {
                        is_request: false,
                        sender: machine.hardware,
                        sender_address: target,
                        target_address: arp.sender_address,
                    };
                    wire.push_back((other, Action::Send { to: Some(arp.sender), arp: reply }));
                }
                if let Some(claim) = &mut machine.claim {
                    wire.extend(
                        claim.handle_packet(&arp, self.now).into_iter().map(|it| (other, it)),
                    );
                }
            }
        }
    }

    fn advance_clock(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.now += Duration::from_millis(5);
            for index in 0..self.machines.len() {
                let machine = &mut self.machines[index];
                if let Some(claim) = machine.claim.as_mut().filter(|_| machine.is_on) {
                    let actions = claim.tick(self.now);
                    self.perform(index, actions);
                }
            }
        }
    }

    /// The holders on each segment that has a running device.
    fn holders(&self) -> BTreeMap<u8, Vec<Ipv4Addr>> {
        let mut holders: BTreeMap<u8, Vec<Ipv4Addr>> = BTreeMap::new();
        for machine in self.machines.iter().filter(|machine| machine.is_on) {
            let on_segment = holders.entry(machine.segment).or_default();
            on_segment.extend(machine.has_floating_ip.then_some(machine.ip));
        }
        holders
    }
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Off(u8),
    On(u8),
    NewDaemon(u8),
    Move(u8, u8),
}

fn event() -> impl Strategy<Value = Event> {
    let node = 1..=NODES;
    prop_oneof![
        node.clone().prop_map(Event::Off),
        node.clone().prop_map(Event::On),
        node.clone().prop_map(Event::NewDaemon),
        (node, 0_u8..3).prop_map(|(node, segment)| Event::Move(node, segment)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn each_partition_has_one_holder_within_a_second(
        rounds in prop::collection::vec(prop::collection::vec((event(), 0_u64..300), 1..6), 1..8),
    ) {
        let mut lan = Lan::new();
        lan.advance_clock(FAILOVER_TARGET);
        for events in rounds {
            for (event, pause) in events {
                let now = lan.now;
                match event {
                    Event::Off(number) => lan.node(number).is_on = false,
                    Event::On(number) => {
                        let node = lan.node(number);
                        if !node.is_on {
                            node.is_on = true;
                            node.has_floating_ip = false;
                            node.claim = Some(claim(number, false, now));
                        }
                    }
                    Event::NewDaemon(number) => {
                        let node = lan.node(number);
                        node.claim = Some(claim(number, node.has_floating_ip, now));
                    }
                    Event::Move(number, segment) => lan.node(number).segment = segment,
                }
                lan.advance_clock(Duration::from_millis(pause));
            }
            lan.advance_clock(FAILOVER_TARGET);
            for (segment, holders) in lan.holders() {
                prop_assert_eq!(holders.len(), 1, "segment {}: {:?}", segment, holders);
            }
        }
    }
}

#[test]
fn a_returning_node_does_not_reclaim_the_address() {
    let mut lan = Lan::new();
    lan.advance_clock(FAILOVER_TARGET);
    assert_eq!(lan.holders()[&0], [ip(1)], "the first node takes the address");
    lan.node(1).is_on = false;
    lan.advance_clock(FAILOVER_TARGET);
    assert_eq!(lan.holders()[&0], [ip(2)], "the next node takes the address");
    let node = lan.node(1);
    (node.is_on, node.has_floating_ip) = (true, false);
    let now = lan.now;
    lan.node(1).claim = Some(claim(1, false, now));
    lan.advance_clock(FAILOVER_TARGET * 3);
    assert_eq!(lan.holders()[&0], [ip(2)]);
}

#[test]
fn a_foreign_holder_keeps_the_address_and_is_reported_until_it_leaves() {
    // Test a MAC address below the nodes' and one above.
    for first in [0, 0xfe] {
        let (mut lan, foreign) = (Lan::new(), [first, 0, 0, 0, 0, 9]);
        lan.advance_clock(FAILOVER_TARGET);
        assert!(
            lan.machines.iter().all(|it| it.claim.as_ref().unwrap().foreign_holder().is_none())
        );
        lan.add_foreign_device(foreign);
        for _ in 0..40 {
            // The device sends occasional unrelated requests.
            let arp = Arp { target_address: ip(77), ..Arp::announcement(foreign, FLOATING_IP) };
            lan.perform(NODES.into(), vec![Action::Send { to: None, arp }]);
            lan.advance_clock(Duration::from_millis(100));
        }
        assert_eq!(lan.holders()[&0], [FLOATING_IP], "only the foreign device has the address");
        let reported = |lan: &Lan, expected| {
            let claims = lan.machines.iter().filter_map(|machine| machine.claim.as_ref());
            claims.map(Claim::foreign_holder).all(|it| it == expected)
        };
        assert!(reported(&lan, Some(foreign)));
        lan.machines[usize::from(NODES)].is_on = false;
        lan.advance_clock(FAILOVER_TARGET * 3);
        assert_eq!(lan.holders()[&0].len(), 1, "a node holds the address again");
        assert!(reported(&lan, None));
    }
}

#[test]
fn a_holder_that_has_left_the_cluster_is_reported() {
    let mut lan = Lan::new();
    lan.advance_clock(FAILOVER_TARGET);
    assert_eq!(lan.holders()[&0], [ip(1)]);
    lan.node(1).claim = None;
    let addresses = (3..=NODES).map(ip).collect();
    lan.node(2).claim.as_mut().unwrap().set_candidates(Candidates { preceding: 0, addresses });
    lan.advance_clock(FAILOVER_TARGET * 2);
    assert_eq!(lan.node(2).claim.as_ref().unwrap().foreign_holder(), Some(hardware(1)));
}
