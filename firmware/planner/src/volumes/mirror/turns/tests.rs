use bramble_cluster::{CopyId, Replica, Replication, ReplicationStep};

use super::*;

const COPY: CopyId = CopyId::from_random(1);
const FOLLOW: Step = Step::Connect { peer: COPY, discard: true };
/// The volume whose second copy has been in sync before.
const STALE: u128 = 9;

#[derive(Default)]
struct Node {
    turns: Turns,
    now: Duration,
    others: Vec<Volume>,
}

fn volume(number: u128) -> Volume {
    let copy = Replica { has_data: number == STALE, ..Replica::default() };
    let replication = Some(Replication {
        phase: ReplicationPhase::Active,
        is_mounted: true,
        size: 100 << 20,
        copies: [1, 2].map(|node| (NodeId::from_random(node), copy.clone())).into(),
        ..Replication::default()
    });
    Volume { node: NodeId::from_random(1), replication, ..Volume::default() }
}

impl Node {
    fn admit(&mut self, number: u128, device: Device, step: Option<&Step>) -> bool {
        self.now += Duration::from_millis(1);
        let demand = Demand::of(&volume(number), Some(device), None, step, self.others.iter());
        self.turns.admit(VolumeId::from_random(number), demand, self.now)
    }

    fn may(&mut self, number: u128, step: &Step) -> bool {
        self.admit(number, Device::default(), Some(step))
    }

    fn observe(&mut self, number: u128, link: Link) {
        assert!(self.admit(number, Device { link, ..Device::default() }, None));
    }
}

#[test]
fn volumes_take_turns_in_the_order_of_their_requests() {
    for step in [Step::Import, Step::Create, Step::Export, Step::Preserve, FOLLOW, Step::Verify] {
        let mut node = Node::default();
        assert_eq!([1, 3, 2].map(|number| node.may(number, &step)), [true, false, false]);
        node.observe(1, Link::InSync);
        assert_eq!([1, 2, 3].map(|number| node.may(number, &step)), [false, false, true]);
    }
}

#[test]
fn urgent_work_overtakes_and_a_verification_comes_last() {
    let mut node = Node::default();
    node.observe(1, Link::Resyncing);
    assert!(!node.may(2, &Step::Verify));
    assert!(!node.may(3, &FOLLOW));
    assert!(node.may(4, &Step::Import));
    assert!(node.may(STALE, &FOLLOW));
    for number in [1, 4, STALE] {
        assert!(!node.may(3, &FOLLOW));
        node.observe(number, Link::InSync);
    }
    assert!(!node.may(2, &Step::Verify));
    assert!(node.may(3, &FOLLOW));
    node.observe(3, Link::InSync);
    assert!(node.may(2, &Step::Verify));
}

#[test]
fn a_stuck_volume_lets_the_next_one_start() {
    let mut node = Node::default();
    assert_eq!([1, 2, 3].map(|number| node.may(number, &FOLLOW)), [true, false, false]);
    node.observe(1, Link::Connecting);
    node.now += START_LIMIT;
    assert_eq!([1, 2, 3].map(|number| node.may(number, &FOLLOW)), [true, true, false]);
    node.observe(2, Link::Resyncing);
    node.now += URGENT_LIMIT;
    assert!(!node.may(3, &FOLLOW));
    node.now += Duration::from_secs(100);
    assert!(node.may(4, &FOLLOW), "the third volume has stopped asking");
}

#[test]
fn a_failover_never_waits() {
    let mut node = Node::default();
    let verifying = Device { link: Link::InSync, is_verifying: true, ..Device::default() };
    assert!(node.may(1, &Step::Import));
    node.observe(STALE, Link::Resyncing);
    let claim = Step::Propose(ReplicationStep::Claim(COPY));
    for step in [Step::Disconnect, claim, Step::Mount { force: false }, Step::Resume, Step::Down] {
        assert!(!node.may(2, &Step::Verify));
        assert!(node.may(2, &step));
        assert!(node.admit(3, verifying, Some(&step)));
    }
}

#[test]
fn a_verification_waits_a_while_for_a_failover_to_one_of_its_nodes() {
    for nominee in [1, 2, 3] {
        let mut other = volume(2);
        other.replication.as_mut().unwrap().nominee = Some(NodeId::from_random(nominee));
        let mut node = Node { others: vec![other], ..Node::default() };
        assert_eq!(node.may(1, &Step::Verify), nominee == 3);
        node.now += OUTAGE_LIMIT;
        assert!(node.may(1, &Step::Verify));
    }
}

#[test]
fn a_running_conversion_keeps_its_turn_in_proportion_to_its_size() {
    for has_failed in [false, true] {
        let mut node = Node::default();
        let running = Demand::of(&volume(1), None, Some(&Step::Import), None, node.others.iter());
        assert!(node.turns.admit(VolumeId::from_random(1), running, node.now));
        node.now += URGENT_LIMIT;
        assert!(!node.may(2, &Step::Import));
        if has_failed {
            assert!(node.may(1, &Step::Import));
        } else {
            node.now += Duration::from_secs(100);
        }
        assert!(node.may(2, &Step::Import));
    }
}
