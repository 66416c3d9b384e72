//! The standby's copy of the log, and the return of a replaced manager.

use bramble_cluster::{
    Command, Digest, NodeAdmission, NodeDescription, NodeSpec, NodeState, Version,
    format::SchemaCapabilities,
};

use crate::board::{Boards, missing, node, wait_until};

/// Node 0 is the only voter, and node 1 is its standby.
fn pair() -> Boards {
    let boards = Boards::started(2);
    boards.bootstrap(0);
    let (id, hostname, capabilities) = (node(1), "standby".to_owned(), SchemaCapabilities::own().clone());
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
        boards.propose(0, command).unwrap().unwrap();
    }
    wait_until("the standby has a copy", || boards.leadership(0).learners.contains(&id));
    boards
}

#[test]
fn a_restarted_standby_recovers_the_last_entry_and_supersedes_the_former_manager() {
    let mut boards = pair();
    boards.create(0, 1);
    boards.await_agreement([0, 1]);
    boards.shut_down(1);
    // The former manager gets the longer log and the later term.
    for service in 10..14 {
        boards.create(0, service);
        boards.kill(0);
        boards.start(0);
        boards.await_leader();
    }
    boards.kill(0);
    boards.start(1);
    boards.go_on_alone(1);
    boards.kill(1);
    boards.start(1);
    assert_eq!(boards.await_leader(), 1);
    boards.create(1, 2);
    let term = boards.leadership(1).term;

    boards.start(0);
    wait_until("the former manager discards its log", || {
        boards.consensus(0).is_dormant() && boards.state(0).cluster().is_none()
    });
    assert_eq!(boards.leadership(1).term, term);
    boards.change_voters(1, [0, 1]).unwrap();
    assert_eq!(missing(&boards.await_agreement([0, 1]), [1, 2, 10]), [10].into());
}

#[test]
fn a_standby_that_lost_its_log_gets_another_copy() {
    let mut boards = pair();
    boards.kill(1);
    std::fs::remove_dir_all(boards.directory(1)).unwrap();
    boards.start(1);
    boards.await_agreement([0, 1]);
    wait_until("the copy is complete", || !boards.directory(1).join("filling").exists());
    assert_eq!(boards.leadership(0).voters, [node(0)].into());
}

#[test]
fn a_working_majority_keeps_its_log_when_one_manager_forces_a_new_cluster() {
    let mut boards = Boards::started(3);
    boards.bootstrap(0);
    boards.change_voters(0, [0, 1, 2]).unwrap();
    boards.await_agreement([0, 1, 2]);
    boards.kill(2);
    boards.create(boards.await_leader(), 1);
    boards.kill(0);
    boards.kill(1);
    boards.start(2);
    boards.go_on_alone(2);
    boards.start(0);
    boards.start(1);
    // Longer than a former manager waits for its quorum.
    std::thread::sleep(std::time::Duration::from_secs(12));
    assert!(missing(&boards.await_agreement([0, 1]), [1]).is_empty());
}
