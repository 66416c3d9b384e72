use bramble_cluster::{ReplicaFailure, ReplicationStep as Proposal, Timestamp};

use super::*;

/// One node of a healthy pair, whose record changes only when the test updates it.
struct Node {
    id: NodeId,
    volume: Volume,
    observed: Observed,
    memory: Memory,
}

const PRIMARY: u128 = 1;
const SECONDARY: u128 = 2;

fn copy(number: u128) -> CopyId {
    CopyId::from_random(number)
}

impl Node {
    fn new(number: u128) -> Self {
        let copies = [PRIMARY, SECONDARY].map(|it| {
            let replica =
                Replica { id: Some(copy(it)), size: 64, is_in_sync: true, ..Replica::default() };
            (NodeId::from_random(it), replica)
        });
        let replication = Some(Replication {
            epoch: 10,
            claimed: 5,
            phase: ReplicationPhase::Active,
            size: 64,
            usable_size: 64,
            copies: copies.into(),
            is_mounted: true,
            ..Replication::default()
        });
        let is_primary = number == PRIMARY;
        let device = Some(Device {
            is_primary,
            is_mounted: is_primary,
            is_up_to_date: true,
            link: Link::InSync,
            bytes: 64,
            ..Device::default()
        });
        Self {
            id: NodeId::from_random(number),
            volume: Volume { node: NodeId::from_random(PRIMARY), replication, ..Volume::default() },
            observed: Observed {
                image: Some(Image { id: copy(number), size: 64 }),
                device,
                ..Observed::default()
            },
            memory: Memory::default(),
        }
    }

    fn rebooted(number: u128) -> Self {
        let mut node = Self::new(number);
        node.observed.device = None;
        node.takes(&Step::Attach, true);
        node.observed.device = Some(Device { is_up_to_date: true, bytes: 64, ..Device::default() });
        node
    }

    fn record(&mut self) -> &mut Replication {
        self.volume.replication.as_mut().unwrap()
    }

    fn replica(&mut self, number: u128) -> &mut Replica {
        self.record().copies.get_mut(&NodeId::from_random(number)).unwrap()
    }

    fn device(&mut self) -> &mut Device {
        self.observed.device.as_mut().unwrap()
    }

    fn step(&mut self) -> Option<Step> {
        next_step(self.id, &self.volume, &self.observed, &mut self.memory)
    }

    #[track_caller]
    fn takes(&mut self, step: &Step, succeeds: bool) {
        assert_eq!(self.step().as_ref(), Some(step));
        let (basis, outcome) =
            (self.record().clone(), if succeeds { Ok(()) } else { Err("full".to_owned()) });
        self.memory.record(step, &basis, outcome, self.observed.now);
    }
}

#[test]
fn a_new_daemon_leaves_a_healthy_pair_alone() {
    assert_eq!([PRIMARY, SECONDARY].map(|it| Node::new(it).step()), [None, None]);
}

#[test]
fn every_freeze_needs_a_drop_that_is_known_to_have_committed() {
    let (mut node, drop) = (Node::new(PRIMARY), Step::Propose(Proposal::Drop(copy(PRIMARY))));
    node.observed.is_busy = true;
    (node.device().is_frozen, node.device().link) = (true, Link::Connecting);
    node.takes(&Step::Disconnect, true);
    node.device().link = Link::StandAlone;
    node.takes(&drop, false);
    node.replica(SECONDARY).is_in_sync = false;
    for _ in 0..2 {
        node.record().epoch += 1;
        node.takes(&drop, true);
        node.takes(&Step::Resume, true);
        assert_eq!(node.step(), None);
    }
}

#[test]
fn every_mount_needs_its_own_claim() {
    let mut node = Node::rebooted(PRIMARY);
    for epoch in [11, 12] {
        node.takes(&Step::Propose(Proposal::Claim(copy(PRIMARY))), true);
        (node.record().epoch, node.record().claimed) = (epoch, epoch);
        node.takes(&Step::Mount { force: false }, true);
    }
}

#[test]
fn a_rebooted_secondary_does_not_connect_and_gives_the_primary_time() {
    let mut node = Node::rebooted(SECONDARY);
    assert_eq!(node.step(), None);
    node.record().nominee = Some(node.id);
    assert_eq!(node.step(), None);
    node.observed.now += PRIMARY_GRACE;
    node.takes(&Step::Propose(Proposal::Claim(copy(SECONDARY))), true);
}

#[test]
fn a_connection_to_a_replaced_copy_does_not_add_the_new_one() {
    let mut node = Node::new(PRIMARY);
    (node.replica(SECONDARY).is_in_sync, node.device().link) = (false, Link::StandAlone);
    node.takes(&Step::Connect { peer: copy(SECONDARY), discard: false }, true);
    node.device().link = Link::InSync;
    node.takes(&Step::Propose(Proposal::Add(copy(PRIMARY))), false);
    node.replica(SECONDARY).id = Some(copy(3));
    node.takes(&Step::Disconnect, true);
}

#[test]
fn a_primary_with_a_failed_disk_never_drops_its_peer() {
    let mut node = Node::new(PRIMARY);
    (node.device().has_failed, node.device().is_frozen) = (true, true);
    let reason = "disk error".to_owned();
    node.takes(&Step::Propose(Proposal::Fail { node: node.id, reason: reason.clone() }), true);
    node.record().epoch += 1;
    node.replica(PRIMARY).failure = Some(ReplicaFailure { at: Timestamp::default(), reason });
    node.takes(&Step::Down, true);
    node.observed.device = None;
    assert_eq!(node.step(), None);
    node.observed.now += Duration::from_secs(60);
    node.takes(&Step::Attach, true);
}

#[test]
fn a_missing_image_is_replaced_only_once_it_is_out_of_sync() {
    let mut node = Node::new(SECONDARY);
    node.observed = Observed::default();
    assert!(matches!(node.step(), Some(Step::Propose(Proposal::Fail { .. }))));
    node.replica(SECONDARY).is_in_sync = false;
    node.takes(&Step::Create, true);
}

#[test]
fn a_secondary_without_room_aborts_growth_before_the_primary_grows() {
    let [mut primary, mut secondary] = [PRIMARY, SECONDARY].map(Node::new);
    (primary.record().size, secondary.record().size) = (128, 128);
    assert_eq!(primary.step(), None);
    secondary.takes(&Step::Enlarge(128), false);
    secondary.takes(&Step::Propose(Proposal::Abort("full".to_owned())), true);
}

#[test]
fn a_failed_primary_connects_only_to_a_successor_that_has_mounted() {
    let mut node = Node::rebooted(PRIMARY);
    (node.replica(PRIMARY).is_in_sync, node.record().is_mounted) = (false, false);
    assert_eq!(node.step(), None);
    (node.volume.node, node.record().is_mounted) = (NodeId::from_random(SECONDARY), true);
    node.takes(&Step::Connect { peer: copy(SECONDARY), discard: true }, true);
}

#[test]
fn consent_does_not_promote_a_partly_resynced_copy() {
    let mut node = Node::rebooted(SECONDARY);
    (node.record().nominee, node.record().forced) = (Some(node.id), Some(node.id));
    (node.device().is_up_to_date, node.device().is_inconsistent) = (false, true);
    assert!(matches!(node.step(), Some(Step::Propose(Proposal::Fail { .. }))));
}

#[test]
fn only_the_secondary_starts_a_verification() {
    let [mut primary, mut secondary] = [PRIMARY, SECONDARY].map(Node::new);
    for node in [&mut primary, &mut secondary] {
        let integrity = bramble_cluster::Integrity { requested: Some(9), ..Default::default() };
        node.record().integrity = Some(integrity);
        node.takes(&Step::DropCache, true);
        node.observed.now += Duration::from_secs(60);
    }
    assert_eq!(primary.step(), None);
    secondary.takes(&Step::Verify, true);
    secondary.device().is_verifying = true;
    assert_eq!(secondary.step(), None);
    secondary.device().is_verifying = false;
    secondary.takes(&Step::Propose(Proposal::Compared), true);
    primary.record().integrity.as_mut().unwrap().is_compared = true;
    primary.takes(&Step::Report, true);
}

#[test]
fn devices_grow_only_while_disconnected_and_before_they_reconnect() {
    for number in [PRIMARY, SECONDARY] {
        let mut node = Node::new(number);
        node.record().size = 128;
        node.observed.image.as_mut().unwrap().size = 128;
        (node.replica(PRIMARY).size, node.replica(SECONDARY).size) = (128, 128);
        node.takes(&Step::Disconnect, true);
        node.device().link = Link::StandAlone;
        node.replica(SECONDARY).is_in_sync = false;
        node.takes(&Step::Resize(128), true);
        node.device().bytes = 128;
        if number == SECONDARY {
            assert_eq!(node.step(), None);
            node.record().usable_size = 128;
        }
        assert!(matches!(node.step(), Some(Step::Connect { .. })));
    }
}

const FOLLOW: Step = Step::Connect { peer: CopyId::from_random(PRIMARY), discard: true };

impl Node {
    /// Records the primary's claim in epoch 5, and the epoch of a pending verification.
    fn after_claim(mut self, requested: Option<u64>) -> Self {
        let integrity = bramble_cluster::Integrity { requested, ..Default::default() };
        self.record().integrity = Some(integrity);
        self.replica(SECONDARY).is_in_sync = false;
        self.replica(SECONDARY).has_data = true;
        self.device().link = Link::StandAlone;
        self
    }

    fn before_mounted(mut self) -> Self {
        self.record().is_mounted = false;
        self.device().is_primary = true;
        self.device().is_mounted = true;
        self
    }
}

#[test]
fn only_an_unverified_or_forced_primary_distrusts_its_claim() {
    let distrust = Step::Propose(Proposal::Distrust);
    let mounted = Step::Propose(Proposal::Mounted(copy(PRIMARY)));
    let mut verified = Node::new(PRIMARY);
    assert_eq!(verified.step(), None);
    let mut verified = verified.after_claim(None).before_mounted();
    verified.takes(&mounted, false);
    verified.record().forced = Some(verified.id);
    verified.takes(&distrust, true);
    Node::rebooted(PRIMARY).after_claim(Some(5)).before_mounted().takes(&mounted, true);

    let mut refused = Node::rebooted(PRIMARY).after_claim(None).before_mounted();
    for _ in 0..3 {
        refused.takes(&distrust, false);
    }
    refused.takes(&mounted, true);
}

#[test]
fn a_copy_is_preserved_once_for_each_unverified_claim() {
    for succeeds in [true, false] {
        let mut node = Node::rebooted(SECONDARY).after_claim(Some(5));
        for claimed in [5, 8] {
            node.record().claimed = claimed;
            node.record().is_mounted = false;
            node.device().link = Link::Connecting;
            node.takes(&Step::Disconnect, true);
            node.device().link = Link::StandAlone;
            assert_eq!(node.step(), None);
            node.record().is_mounted = true;
            node.takes(&Step::Preserve, succeeds);
            if !succeeds {
                assert_eq!(node.step(), Some(Step::Preserve));
                // The effect of `Trust`.
                node.record().integrity.as_mut().unwrap().requested = Some(claimed + 1);
            }
            node.takes(&FOLLOW, true);
        }
    }
}

#[test]
fn a_secondary_that_loses_its_primary_waits_for_a_newer_record() {
    let mut node = Node::new(SECONDARY).after_claim(None);
    node.replica(SECONDARY).is_in_sync = true;
    node.device().link = Link::Connecting;
    node.takes(&Step::Disconnect, true);
    node.device().link = Link::StandAlone;
    assert_eq!(node.step(), None);
    node.after_claim(Some(5)).takes(&Step::Preserve, true);
}

#[test]
fn a_harmless_resync_preserves_nothing() {
    for requested in [None, Some(6)] {
        Node::rebooted(SECONDARY).after_claim(requested).takes(&FOLLOW, true);
    }
    let mut incomplete = Node::rebooted(SECONDARY).after_claim(Some(5));
    incomplete.device().is_inconsistent = true;
    incomplete.takes(&FOLLOW, true);

    let mut released = Node::rebooted(SECONDARY).after_claim(Some(5));
    released.memory.record(&Step::Release, &Replication::default(), Ok(()), Duration::ZERO);
    released.takes(&FOLLOW, false);
    released.takes(&FOLLOW, true);
}

const LEAD: Step = Step::Connect { peer: CopyId::from_random(SECONDARY), discard: false };

fn unseen_claim() -> ReplicaFailure {
    ReplicaFailure { at: Timestamp::default(), reason: memory::UNSEEN_CLAIM.to_owned() }
}

#[test]
fn a_restarted_primary_connects_only_after_the_other_node_has_seen_its_claim() {
    let reason = unseen_claim().reason;
    let announce = Step::Propose(Proposal::Fail { node: NodeId::from_random(SECONDARY), reason });
    for is_answered in [true, false] {
        let mut node = Node::rebooted(PRIMARY).after_claim(Some(5)).before_mounted();
        node.record().is_mounted = true;
        node.takes(&announce, false);
        node.takes(&announce, is_answered);
        // Either the response or the record shows that it has committed.
        if !is_answered {
            node.record().epoch = 11;
            node.replica(SECONDARY).failure = Some(unseen_claim());
        }
        assert_eq!(node.step(), None);
        node.record().epoch = 12;
        node.replica(SECONDARY).failure = None;
        node.takes(&LEAD, true);

        node.record().epoch = 14;
        node.record().claimed = 13;
        node.takes(&announce, true);
    }
}

#[test]
fn a_stale_copy_disconnects_before_it_acknowledges_a_claim() {
    for earlier in [FOLLOW, Step::Release] {
        let mut node = Node::new(SECONDARY).after_claim(Some(5));
        node.memory.record(&earlier, &Replication::default(), Ok(()), Duration::ZERO);
        node.device().link = Link::Connecting;
        node.replica(SECONDARY).failure = Some(unseen_claim());
        node.takes(&Step::Disconnect, true);
        node.device().link = Link::StandAlone;
        let register = Proposal::Register { node: node.id, copy: copy(SECONDARY), size: 64 };
        node.takes(&Step::Propose(register), true);
        node.record().epoch += 1;
        node.replica(SECONDARY).failure = None;
        node.takes(&Step::Preserve, true);
        node.takes(&FOLLOW, true);
    }
}

#[test]
fn a_takeover_or_a_verified_claim_connects_without_an_announcement() {
    Node::new(PRIMARY).after_claim(None).takes(&LEAD, true);

    let mut node = Node::rebooted(PRIMARY);
    node.volume.node = NodeId::from_random(SECONDARY);
    node.record().nominee = Some(node.id);
    node.observed.now += PRIMARY_GRACE;
    node.takes(&Step::Propose(Proposal::Claim(copy(PRIMARY))), true);
    let mut node = node.after_claim(Some(11)).before_mounted();
    node.volume.node = node.id;
    node.record().nominee = None;
    node.record().claimed = 11;
    node.record().epoch = 13;
    node.record().is_mounted = true;
    node.takes(&LEAD, true);
}

#[test]
fn a_repeated_claim_is_announced_only_after_the_takeover_has_ended() {
    let claim = Step::Propose(Proposal::Claim(copy(PRIMARY)));
    let mut node = Node::rebooted(PRIMARY).after_claim(Some(5));
    node.volume.node = NodeId::from_random(SECONDARY);
    node.record().nominee = Some(node.id);
    // The claim commits, but its response is lost.
    node.takes(&claim, false);
    node.volume.node = node.id;
    node.record().nominee = None;
    node.record().is_mounted = false;
    node.record().claimed = 11;
    node.record().epoch = 11;
    node.takes(&claim, true);

    let mut node = node.before_mounted();
    node.record().is_mounted = true;
    node.record().claimed = 12;
    node.record().epoch = 13;
    node.takes(&LEAD, true);

    node.record().claimed = 14;
    node.record().epoch = 15;
    assert!(matches!(node.step(), Some(Step::Propose(Proposal::Fail { .. }))));
}

#[test]
fn a_copy_stays_unverified_if_the_daemon_restarts_after_attaching_it() {
    let mut node = Node::rebooted(PRIMARY).after_claim(None).before_mounted();
    node.memory = Memory::default();
    node.takes(&Step::Propose(Proposal::Distrust), true);
}

fn refused_history() -> ReplicaFailure {
    ReplicaFailure { at: Timestamp::default(), reason: memory::REFUSED_HISTORY.to_owned() }
}

#[test]
fn a_primary_reports_a_copy_that_it_keeps_refusing_once_and_keeps_serving() {
    let reason = refused_history().reason;
    let report = Step::Propose(Proposal::Fail { node: NodeId::from_random(SECONDARY), reason });
    for is_answered in [true, false] {
        let mut node = Node::new(PRIMARY).after_claim(None);
        for _ in 0..6 {
            node.takes(&LEAD, true);
        }
        node.takes(&report, is_answered);
        node.record().epoch += 1;
        if !is_answered {
            node.replica(SECONDARY).failure = Some(refused_history());
            assert_eq!(node.step(), None);
            node.replica(SECONDARY).failure = None;
        }
        node.takes(&LEAD, true);
    }
}

#[test]
fn a_refused_copy_is_saved_and_then_reset_once() {
    let mut node = Node::new(SECONDARY).after_claim(Some(5));
    node.replica(SECONDARY).failure = Some(refused_history());
    node.device().link = Link::Connecting;
    node.takes(&Step::Disconnect, true);
    node.device().link = Link::StandAlone;
    let register = Proposal::Register { node: node.id, copy: copy(SECONDARY), size: 64 };
    node.takes(&Step::Propose(register), true);
    node.record().epoch += 1;
    node.replica(SECONDARY).failure = None;
    node.takes(&Step::Preserve, true);
    node.takes(&Step::Reset, true);
    node.takes(&FOLLOW, true);
}
