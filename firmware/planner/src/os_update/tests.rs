use bramble_cluster::UpdatingNode;

use super::*;

const NEW: &str = "0.2.0";

/// Nodes `pi-1` to `pi-COUNT` with the update staged. The first three vote.
fn cluster(count: u128) -> (OsRollout, Vec<Node>) {
    let node = |number| Node {
        id: NodeId::from_random(number),
        name: format!("pi-{number}"),
        is_ready: true,
        is_voter: number <= 3,
        is_leader: number == 1,
        has_tasks: true,
        system: Some(System {
            version: "0.1.0".to_owned(),
            slot: "a".to_owned(),
            staged: Some(NEW.to_owned()),
            ..System::default()
        }),
        ..Node::default()
    };
    let nodes: Vec<Node> = (1..=count).map(node).collect();
    let ids = nodes.iter().map(|node| node.id).collect();
    (OsRollout { target: NEW.to_owned(), nodes: ids, ..OsRollout::default() }, nodes)
}

fn system(node: &mut Node) -> &mut System {
    node.system.as_mut().unwrap()
}

fn decision(step: OsStep, reason: &str) -> Decision {
    (step, reason.to_owned())
}

#[test]
fn a_hold_completes_the_drained_node_and_starts_no_other() {
    let (rollout, mut nodes) = cluster(4);
    assert_eq!(next_step(&rollout, &nodes, true), decision(OsStep::Wait, "updates are on hold"));
    (nodes[1].has_drained_label, nodes[1].has_tasks) = (true, false);
    assert_eq!(next_step(&rollout, &nodes, true).0, OsStep::Try(nodes[1].id));
}

#[test]
fn an_unreachable_node_delays_the_rollout_and_then_stops_it() {
    let (rollout, mut nodes) = cluster(4);
    nodes[1].is_ready = false;
    let reason = "pi-2 is unreachable: no node is updated until it returns";
    assert_eq!(next_step(&rollout, &nodes, false), decision(OsStep::Wait, reason));
    nodes[1].unchanged_for = Duration::from_secs(1_000);
    assert_eq!(next_step(&rollout, &nodes, false).0, OsStep::Stop);
}

#[test]
fn a_rollback_restores_the_node_and_stops_the_rollout_until_it_is_staged_again() {
    let (rollout, mut nodes) = cluster(4);
    let node = nodes[3].id;
    nodes[3].has_drained_label = true;
    let failed = system(&mut nodes[3]);
    failed.staged = None;
    failed.failure = Some((NEW.to_owned(), "it hung".to_owned()));
    assert_eq!(next_step(&rollout, &nodes, false).0, OsStep::Restore(node));
    nodes[3].has_drained_label = false;
    let reason = "pi-4 rolled back from 0.2.0: it hung";
    assert_eq!(next_step(&rollout, &nodes, false), decision(OsStep::Stop, reason));
    system(&mut nodes[3]).staged = Some(NEW.to_owned());
    assert_eq!(next_step(&rollout, &nodes, false).0, OsStep::Drain { node, is_paused: false });
}

#[test]
fn an_update_to_the_running_version_is_reported_by_its_slot() {
    let (rollout, mut nodes) = cluster(4);
    let reason = |nodes: &[Node]| next_step(&rollout, nodes, false).1;
    (nodes[3].has_drained_label, nodes[3].has_tasks) = (true, false);
    system(&mut nodes[3]).version = NEW.to_owned();
    assert_eq!(reason(&nodes), "pi-4 reboots from slot a into 0.2.0");
    *system(&mut nodes[3]) =
        System { version: NEW.to_owned(), slot: "b".to_owned(), ..System::default() };
    assert_eq!(reason(&nodes), "pi-4 runs 0.2.0 from slot b");
    let old = system(&mut nodes[3]);
    old.slot = "a".to_owned();
    old.failure = Some((NEW.to_owned(), "it has no network".to_owned()));
    let expected = "pi-4 rolled back to its previous OS in slot a and accepts tasks again";
    assert_eq!(reason(&nodes), expected);
    nodes[3].has_drained_label = false;
    assert_eq!(reason(&nodes), "pi-4 rolled back from 0.2.0: it has no network");
}

#[test]
fn a_node_without_the_update_is_not_drained() {
    let (rollout, mut nodes) = cluster(4);
    system(&mut nodes[3]).staged = None;
    let reason = "pi-4 does not have 0.2.0 staged: upload it again";
    assert_eq!(next_step(&rollout, &nodes, false), decision(OsStep::Stop, reason));
}

#[test]
fn the_only_node_is_not_drained() {
    let (rollout, nodes) = cluster(1);
    assert_eq!(next_step(&rollout, &nodes, false).0, OsStep::Try(nodes[0].id));
}

#[test]
fn one_of_two_voters_is_not_rebooted() {
    let (rollout, nodes) = cluster(2);
    let (step, reason) = next_step(&rollout, &nodes, false);
    assert!(step == OsStep::Stop && reason.contains("would lose quorum"), "{reason}");
}

#[test]
fn another_update_or_the_removal_of_the_current_node_stops_the_rollout() {
    let (mut rollout, mut nodes) = cluster(4);
    let current = UpdatingNode { id: nodes[3].id, was_paused: false, is_rebooting: false };
    rollout.current = Some(current);
    nodes[3].has_tasks = false;
    system(&mut nodes[1]).is_trial = true;
    let reason = "pi-4 and pi-2 are both being updated";
    assert_eq!(next_step(&rollout, &nodes, false), decision(OsStep::Stop, reason));
    assert_eq!(next_step(&rollout, &nodes[..1], false).0, OsStep::Stop);
}

#[test]
fn a_busy_node_is_awaited_without_a_timeout_and_does_not_stay_drained() {
    let (rollout, mut nodes) = cluster(4);
    nodes[3].conflict = Some("it is busy".to_owned());
    nodes[3].unchanged_for = Duration::from_secs(10_000);
    let wait = decision(OsStep::Wait, "the rollout waits while it is busy");
    assert_eq!(next_step(&rollout, &nodes, false), wait);
    assert_eq!(next_step(&rollout, &nodes[3..], false), wait);
    nodes[3].has_drained_label = true;
    assert_eq!(next_step(&rollout, &nodes, false).0, OsStep::Restore(nodes[3].id));
}

#[test]
fn a_node_is_neither_drained_nor_rebooted_while_its_volume_lacks_redundancy() {
    let (rollout, mut nodes) = cluster(4);
    let wait = decision(OsStep::Wait, "pi-4 waits until volume data has two copies in sync");
    nodes[3].degraded_volume = Some("data".to_owned());
    nodes[3].unchanged_for = Duration::from_secs(10_000);
    assert_eq!(next_step(&rollout, &nodes, false), wait);
    (nodes[3].has_drained_label, nodes[3].has_tasks) = (true, false);
    assert_eq!(next_step(&rollout, &nodes, false), wait);
    nodes[1].is_ready = false;
    assert_eq!(next_step(&rollout, &nodes, false).0, OsStep::Restore(nodes[3].id));
    (nodes[1].is_ready, nodes[3].degraded_volume) = (true, None);
    assert_eq!(next_step(&rollout, &nodes, false).0, OsStep::Try(nodes[3].id));
}
