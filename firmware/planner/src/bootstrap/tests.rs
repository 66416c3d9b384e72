use proptest::prelude::{ProptestConfig, any, prop_assert, prop_assert_eq, proptest};

use super::*;

mod simulated_lan;

use simulated_lan::{NetworkConditions, SimulatedLan};

const fn node(number: u128) -> NodeId {
    NodeId::from_random(number)
}

const fn facts(number: u128, bootstrapped_at: u64, is_used: bool) -> ClusterFacts {
    ClusterFacts {
        id: ClusterId::from_random(number),
        bootstrapped_at: Timestamp::from_millis(bootstrapped_at),
        is_used,
    }
}

const fn discovering_node(first_seen: u64) -> Neighbour {
    let first_seen = Duration::from_millis(first_seen);
    Neighbour { cluster: None, is_manager: false, first_seen, refusals: 0 }
}

fn member(cluster: ClusterFacts) -> Neighbour {
    Neighbour { cluster: Some(cluster), is_manager: true, ..discovering_node(0) }
}

fn leader_of(cluster: ClusterFacts) -> ClusterStatus {
    ClusterStatus::Member { cluster, is_leader: true, leaderless_for: None }
}

fn millis(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

#[test]
fn a_lone_node_bootstraps_at_the_deadline() {
    let own_id = node(7_000);
    let until = BOOTSTRAP_AFTER;
    let next_step =
        |elapsed| decide(own_id, &ClusterStatus::Discovering, elapsed, &BTreeMap::new());
    assert_eq!(next_step(Duration::ZERO), BootstrapStep::Wait { until });
    assert_eq!(next_step(until - millis(1)), BootstrapStep::Wait { until });
    assert_eq!(next_step(until), BootstrapStep::Bootstrap);
}

#[test]
fn the_lowest_id_bootstraps_early_once_discovery_is_quiet() {
    let neighbours = BTreeMap::from([
        (node(9_000), discovering_node(200)),
        (node(8_000), discovering_node(400)),
    ]);
    let next_step =
        |elapsed| decide(node(7_000), &ClusterStatus::Discovering, elapsed, &neighbours);
    assert_eq!(next_step(millis(1_999)), BootstrapStep::Wait { until: DISCOVERY_PERIOD });
    assert_eq!(next_step(millis(2_000)), BootstrapStep::Bootstrap);
}

#[test]
fn a_late_peer_delays_bootstrap_up_to_the_deadline() {
    let next_step = |first_seen| {
        let neighbours = BTreeMap::from([(node(9_000), discovering_node(first_seen))]);
        decide(node(7_000), &ClusterStatus::Discovering, millis(2_100), &neighbours)
    };
    assert_eq!(next_step(1_500), BootstrapStep::Wait { until: millis(2_500) });
    assert_eq!(next_step(2_050), BootstrapStep::Wait { until: BOOTSTRAP_AFTER });
}

#[test]
fn a_node_waits_for_lower_ids_but_not_for_ever() {
    let neighbours =
        BTreeMap::from([(node(1), discovering_node(0)), (node(2), discovering_node(0))]);
    let next_step =
        |elapsed| decide(node(7_000), &ClusterStatus::Discovering, elapsed, &neighbours);
    let until = BOOTSTRAP_AFTER + LOWER_ID_DELAY * 2;
    assert_eq!(next_step(millis(4_000)), BootstrapStep::Wait { until });
    assert_eq!(next_step(until), BootstrapStep::Bootstrap);
}

#[test]
fn a_member_is_joined_at_once() {
    let cluster = facts(5, 0, false);
    let neighbours = BTreeMap::from([(node(1), discovering_node(0)), (node(2), member(cluster))]);
    let step = decide(node(7), &ClusterStatus::Discovering, millis(1), &neighbours);
    assert_eq!(step, BootstrapStep::Join { via: node(2), cluster: cluster.id });
}

#[test]
fn a_member_that_refused_is_tried_last() {
    let cluster = facts(5, 0, false);
    let refusing = Neighbour { refusals: 1, ..member(cluster) };
    let worker = Neighbour { is_manager: false, ..member(cluster) };
    let neighbours = BTreeMap::from([(node(1), refusing), (node(2), worker)]);
    let step = decide(node(7), &ClusterStatus::Discovering, millis(1), &neighbours);
    assert_eq!(step, BootstrapStep::Join { via: node(2), cluster: cluster.id });
}

#[test]
fn an_unused_cluster_dissolves_into_a_used_or_older_one_or_a_lower_id() {
    let own_cluster = facts(5, 100, false);
    for other in [facts(9, 200, true), facts(9, 99, false), facts(4, 100, false)] {
        let neighbours = BTreeMap::from([(node(2), member(other))]);
        let step = decide(node(7), &leader_of(own_cluster), millis(1), &neighbours);
        assert_eq!(step, BootstrapStep::Dissolve { via: node(2), into: other.id });
    }
    for other in [facts(9, 101, false), facts(6, 100, false), facts(5, 100, false)] {
        let neighbours = BTreeMap::from([(node(2), member(other))]);
        let step = decide(node(7), &leader_of(own_cluster), millis(1), &neighbours);
        assert_eq!(step, BootstrapStep::Stay { rivals: vec![] });
    }
}

#[test]
fn a_refusal_never_hides_the_surviving_cluster() {
    let own_cluster = facts(5, 500, false);
    let survivor = Neighbour { refusals: 3, ..member(facts(4, 400, false)) };
    let neighbours =
        BTreeMap::from([(node(8_000), survivor), (node(9_000), member(facts(6, 600, false)))]);
    let step = decide(node(7_000), &leader_of(own_cluster), millis(9_000), &neighbours);
    let into = ClusterId::from_random(4);
    assert_eq!(step, BootstrapStep::Dissolve { via: node(8_000), into });
}

#[test]
fn two_used_clusters_are_reported_and_never_merged() {
    let neighbours = BTreeMap::from([
        (node(1), member(facts(3, 0, true))),
        (node(2), member(facts(3, 0, true))),
        (node(3), member(facts(4, 0, false))),
    ]);
    let step = decide(node(7), &leader_of(facts(5, 100, true)), millis(1), &neighbours);
    assert_eq!(step, BootstrapStep::Stay { rivals: vec![ClusterId::from_random(3)] });
}

#[test]
fn a_member_leaves_the_decision_to_its_leader_while_it_has_one() {
    let neighbours = BTreeMap::from([(node(1), member(facts(3, 0, true)))]);
    let next_step = |leaderless_for| {
        let cluster = facts(5, 100, false);
        let status = ClusterStatus::Member { cluster, is_leader: false, leaderless_for };
        decide(node(7), &status, millis(1), &neighbours)
    };
    let stay = BootstrapStep::Stay { rivals: vec![] };
    assert_eq!(next_step(None), stay);
    assert_eq!(next_step(Some(LEADERLESS_AFTER - millis(1))), stay);
    let into = ClusterId::from_random(3);
    assert_eq!(next_step(Some(LEADERLESS_AFTER)), BootstrapStep::Dissolve { via: node(1), into });
}

#[test]
fn three_nodes_on_a_good_network_form_a_cluster_within_four_seconds() {
    for seed in 0..200 {
        let mut lan = SimulatedLan::new(seed, 3, NetworkConditions::GOOD);
        lan.run_until(millis(4_000));
        assert!(lan.is_one_cluster(), "seed {seed}: {lan:#?}");
        assert_eq!(lan.bootstrapped(), 1, "seed {seed}: more than one node bootstrapped");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(30))]

    /// Despite loss and delay, nodes started within a second form one cluster, even if each half
    /// bootstraps its own first.
    #[test]
    fn nodes_started_together_end_in_one_cluster(
        seed in any::<u64>(),
        nodes in 1..25usize,
        loss_percent in 0..40u64,
        delay_max in 1..1_500u64,
        refusal_percent in 0..30u64,
        split_until in 0..10_000u64,
    ) {
        let conditions = NetworkConditions { loss_percent, delay_max, refusal_percent, split_until };
        let mut lan = SimulatedLan::new(seed, nodes, conditions);
        lan.run_until(millis(300_000));
        prop_assert!(lan.is_one_cluster(), "{:#?}", lan);
    }

    /// Both sides agree on the surviving cluster.
    #[test]
    fn of_two_clusters_exactly_one_survives(
        first in (0..3u128, 0..3u64, any::<bool>()),
        second in (0..3u128, 0..3u64, any::<bool>()),
    ) {
        let (first, second) = (facts(first.0, first.1, first.2), facts(second.0, second.1, second.2));
        if first.id != second.id {
            prop_assert!(first.survives(&second) != second.survives(&first));
        }
    }

    /// Holds for any set of neighbours.
    #[test]
    fn a_used_cluster_never_dissolves(
        others in proptest::collection::vec((0..9u128, 0..9u64, any::<bool>()), 0..9),
        is_leader in any::<bool>(),
    ) {
        let neighbours = others.iter().enumerate().map(|(index, (id, bootstrapped_at, is_used))| {
            (node(index as u128), member(facts(*id, *bootstrapped_at, *is_used)))
        });
        let cluster = facts(5, 5, true);
        let leaderless_for = (!is_leader).then_some(Duration::MAX);
        let status = ClusterStatus::Member { cluster, is_leader, leaderless_for };
        let step = decide(node(77), &status, Duration::MAX, &neighbours.collect());
        prop_assert_eq!(matches!(step, BootstrapStep::Stay { .. }), true);
    }
}
