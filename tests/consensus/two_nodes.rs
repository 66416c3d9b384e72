//! The standby's copy of the log, and the return of a replaced manager.

use bramble_cluster::{
    Command, Digest, NodeAdmission, NodeDescription, NodeSpec, NodeState, Version,
    format::SchemaCapabilities,
};

use crate::test_node::{TestNodes, missing, node, wait_until};

/// Node 0 is the only voter, and node 1 is its standby.
fn pair() -> TestNodes {
    let nodes = TestNodes::started(2);
    nodes.bootstrap(0);
    let (id, hostname, capabilities) =
        (node(1), "standby".to_owned(), SchemaCapabilities::own().clone());
    let description = NodeDescription { hostname, capabilities, ..NodeDescription::default() };
    let admission =
        NodeAdmission { id, spec: NodeSpec::default(), description, key: Digest::default() };
    let ready = Command::SetNodeState {
        id,
        version: Version(0),
        state: NodeState::Ready,
        message: String::new(),
    };
    for command in [Command::AdmitNode(Box::new(admission)), ready] {
        nodes.propose(0, command).unwrap().unwrap();
    }
    wait_until("the standby has a copy", || nodes.leadership(0).learners.contains(&id));
    nodes
}

#[test]
fn a_restarted_standby_recovers_the_last_entry_and_supersedes_the_former_manager() {
    let mut nodes = pair();
    nodes.create(0, 1);
    nodes.await_agreement([0, 1]);
    nodes.shut_down(1);
    // The former manager gets the longer log and the later term.
    for service in 10..14 {
        nodes.create(0, service);
        nodes.kill(0);
        nodes.start(0);
        nodes.await_leader();
    }
    nodes.kill(0);
    nodes.start(1);
    nodes.force_new_cluster(1);
    nodes.kill(1);
    nodes.start(1);
    assert_eq!(nodes.await_leader(), 1);
    nodes.create(1, 2);
    let term = nodes.leadership(1).term;

    nodes.start(0);
    wait_until("the former manager discards its log", || {
        nodes.consensus(0).is_dormant() && nodes.state(0).cluster().is_none()
    });
    assert_eq!(nodes.leadership(1).term, term);
    nodes.change_voters(1, [0, 1]).unwrap();
    assert_eq!(missing(&nodes.await_agreement([0, 1]), [1, 2, 10]), [10].into());
}

#[test]
fn a_standby_that_lost_its_log_gets_another_copy() {
    let mut nodes = pair();
    nodes.kill(1);
    std::fs::remove_dir_all(nodes.directory(1)).unwrap();
    nodes.start(1);
    nodes.await_agreement([0, 1]);
    nodes.await_complete_log(1);
    assert_eq!(nodes.leadership(0).voters, [node(0)].into());
}

#[test]
fn a_working_majority_keeps_its_log_when_one_manager_forces_a_new_cluster() {
    let mut nodes = TestNodes::started(3);
    nodes.bootstrap(0);
    nodes.change_voters(0, [0, 1, 2]).unwrap();
    nodes.await_agreement([0, 1, 2]);
    nodes.await_complete_log(2);
    nodes.kill(2);
    nodes.create(nodes.await_leader(), 1);
    nodes.kill(0);
    nodes.kill(1);
    nodes.start(2);
    nodes.force_new_cluster(2);
    nodes.start(0);
    nodes.start(1);
    // Longer than a former manager waits for its quorum.
    std::thread::sleep(std::time::Duration::from_secs(12));
    assert!(missing(&nodes.await_agreement([0, 1]), [1]).is_empty());
}
