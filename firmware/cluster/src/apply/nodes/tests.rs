use crate::{
    Applied, Availability, ClusterState, Command, DRAINED_LABEL, Digest, NodeDescription, NodeSpec,
    NodeState, Outcome, Rejection, Role, TaskState, Version, limits,
    sample::{admission, apply_one, at, bootstrapped, image, new_task, node_id, task_id},
};

fn set_state(state: &mut ClusterState, number: u128, node_state: NodeState) -> Outcome {
    let command = Command::SetNodeState {
        id: node_id(number),
        version: Version(0),
        state: node_state,
        message: "because".to_owned(),
    };
    apply_one(state, 5_000, command)
}

fn remove(state: &mut ClusterState, number: u128, is_forced: bool) -> Outcome {
    apply_one(state, 6_000, Command::RemoveNode { id: node_id(number), is_forced })
}

#[test]
fn readmitting_a_member_only_updates_its_description() {
    let mut state = bootstrapped();
    let mut readmission = admission(2);
    readmission.spec.role = Some(Role::Manager);
    "renamed".clone_into(&mut readmission.description.hostname);
    let admit = |admission| Command::AdmitNode(Box::new(admission));
    assert_eq!(apply_one(&mut state, 2_000, admit(readmission.clone())), Ok(Applied::Done));
    let node = state.node(node_id(2)).unwrap();
    assert_eq!(node.description.hostname, "renamed");
    assert_eq!(node.spec.role, None, "readmission must not change the spec");
    assert_eq!(node.created_at, at(1_000));
    assert_eq!(apply_one(&mut state, 2_000, admit(readmission)), Ok(Applied::Unchanged));
}

#[test]
fn nodes_with_the_same_id_are_distinguished_by_key() {
    let mut state = bootstrapped();
    let mut impostor = admission(2);
    impostor.key = Digest::from_bytes([99; 32]);
    let error = apply_one(&mut state, 2_000, Command::AdmitNode(Box::new(impostor))).unwrap_err();
    assert!(error.to_string().ends_with("two nodes have the same identity"), "{error}");
}

#[test]
fn the_node_count_is_limited() {
    let mut state = bootstrapped();
    for number in 3..=limits::NODES as u128 {
        let admit = Command::AdmitNode(Box::new(admission(number)));
        assert_eq!(apply_one(&mut state, 2_000, admit), Ok(Applied::Done));
    }
    let error =
        apply_one(&mut state, 2_000, Command::AdmitNode(Box::new(admission(9_999)))).unwrap_err();
    assert_eq!(error.to_string(), "limit exceeded for nodes: the limit is 2000");
}

#[test]
fn a_stale_node_update_is_rejected() {
    let mut state = bootstrapped();
    let update = |version| Command::UpdateNode {
        id: node_id(2),
        version: Version(version),
        spec: NodeSpec { role: Some(Role::Worker), ..NodeSpec::default() },
    };
    // A status change does not conflict with a spec update.
    set_state(&mut state, 2, NodeState::Ready).unwrap();
    assert_eq!(apply_one(&mut state, 2_000, update(1)), Ok(Applied::Done));
    let error = apply_one(&mut state, 2_000, update(1)).unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("update out of sequence: node {} is at version 3, not 1", node_id(2))
    );
}

#[test]
fn only_a_node_drained_for_an_update_is_reactivated() {
    let mut state = bootstrapped();
    let drain = |labels: &[&str]| Command::UpdateNode {
        id: node_id(2),
        version: Version(0),
        spec: NodeSpec {
            labels: labels.iter().map(|name| ((*name).to_owned(), String::new())).collect(),
            availability: Availability::Drain,
            ..NodeSpec::default()
        },
    };
    let activate = Command::ActivateAfterUpdate { id: node_id(2) };
    apply_one(&mut state, 2_000, drain(&["room"])).unwrap();
    assert_eq!(apply_one(&mut state, 2_000, activate.clone()), Ok(Applied::Unchanged));
    assert_eq!(state.node(node_id(2)).unwrap().spec.availability, Availability::Drain);
    apply_one(&mut state, 2_000, drain(&["room", DRAINED_LABEL])).unwrap();
    assert_eq!(apply_one(&mut state, 2_000, activate), Ok(Applied::Done));
    let spec = &state.node(node_id(2)).unwrap().spec;
    assert_eq!(spec.availability, Availability::Active);
    assert!(spec.labels.keys().eq(["room"]), "{:?}", spec.labels);
}

#[test]
fn a_state_change_records_time_and_reason() {
    let mut state = bootstrapped();
    assert_eq!(set_state(&mut state, 2, NodeState::Down), Ok(Applied::Done));
    let status = &state.node(node_id(2)).unwrap().status;
    assert_eq!((status.since, status.message.as_str()), (at(5_000), "because"));
    assert_eq!(set_state(&mut state, 2, NodeState::Down), Ok(Applied::Unchanged));
}

#[test]
fn removing_a_live_node_requires_force() {
    let mut state = bootstrapped();
    set_state(&mut state, 2, NodeState::Ready).unwrap();
    let error = remove(&mut state, 2, false).unwrap_err();
    assert!(error.to_string().starts_with("node pi-2 ("), "{error}");
    assert!(error.to_string().ends_with("is not down and can't be removed without force"));
    assert_eq!(remove(&mut state, 2, true), Ok(Applied::Done));
}

#[test]
fn node_removal_is_permanent_and_covers_tasks_and_images() {
    let mut state = bootstrapped();
    apply_one(&mut state, 2_000, new_task(1, 7, 1, Some(2))).unwrap();
    let images = vec![image(1, "web", 1)];
    apply_one(&mut state, 2_000, Command::ReportImages { node: node_id(2), images }).unwrap();
    set_state(&mut state, 2, NodeState::Down).unwrap();
    remove(&mut state, 2, false).unwrap();
    assert!(state.node(node_id(2)).is_none() && state.images().is_empty());
    assert_eq!(state.task(task_id(1)).unwrap().status.state, TaskState::Orphaned);
    assert_eq!(state.removed_nodes().get(&node_id(2)), Some(&at(6_000)));
    for command in [
        Command::AdmitNode(Box::new(admission(2))),
        Command::DescribeNode { id: node_id(2), description: NodeDescription::default() },
        Command::ReportTasks { node: node_id(2), reports: vec![] },
    ] {
        let error = apply_one(&mut state, 7_000, command).unwrap_err();
        assert_eq!(error, Rejection::NodeRemoved { id: node_id(2) });
    }
}

#[test]
fn a_node_that_left_is_down_and_empty_until_removed() {
    let mut state = bootstrapped();
    apply_one(&mut state, 2_000, new_task(1, 7, 1, Some(2))).unwrap();
    let images = vec![image(1, "web", 1)];
    apply_one(&mut state, 2_000, Command::ReportImages { node: node_id(2), images }).unwrap();
    let command = Command::MarkNodeLeft { id: node_id(2) };
    assert_eq!(apply_one(&mut state, 3_000, command.clone()), Ok(Applied::Done));
    let node = state.node(node_id(2)).unwrap();
    assert!(node.has_left && node.status.state == NodeState::Down);
    assert!(state.images().is_empty());
    assert_eq!(state.task(task_id(1)).unwrap().status.state, TaskState::Orphaned);
    assert_eq!(remove(&mut state, 2, false), Ok(Applied::Done));
    assert_eq!(
        apply_one(&mut state, 4_000, command),
        Err(Rejection::NodeRemoved { id: node_id(2) })
    );
}

#[test]
fn only_the_latest_removed_nodes_are_remembered() {
    let mut state = bootstrapped();
    for number in 10..10 + limits::REMOVED_NODES as u128 + 5 {
        apply_one(&mut state, 2_000, Command::AdmitNode(Box::new(admission(number)))).unwrap();
        let command = Command::RemoveNode { id: node_id(number), is_forced: true };
        apply_one(&mut state, u64::try_from(number).unwrap(), command).unwrap();
    }
    assert_eq!(state.removed_nodes().len(), limits::REMOVED_NODES);
    assert!(!state.removed_nodes().contains_key(&node_id(14)));
    assert!(state.removed_nodes().contains_key(&node_id(15)));
}

#[test]
fn a_manager_is_not_removed_if_that_loses_quorum() {
    let mut state = bootstrapped();
    apply_one(&mut state, 2_000, Command::AdmitNode(Box::new(admission(3)))).unwrap();
    let error = remove(&mut state, 1, true).unwrap_err();
    assert_eq!(
        error.to_string(),
        "removing manager pi-1 would lose the quorum: 0 of 1 managers would be left; first bring \
         back a manager that is down, or `docker node promote` another node"
    );
    for number in [2, 3] {
        let id = node_id(number);
        apply_one(&mut state, 2_000, Command::SetNodeRole { id, role: Role::Manager }).unwrap();
    }
    set_state(&mut state, 3, NodeState::Down).unwrap();
    assert!(matches!(remove(&mut state, 2, true), Err(Rejection::WouldLoseQuorum { .. })));
    assert_eq!(remove(&mut state, 3, false), Ok(Applied::Done), "the node was down");
}

/// The two remaining managers could never regain quorum.
#[test]
fn a_manager_that_is_down_is_not_removed_while_the_others_are_too_few() {
    let mut state = bootstrapped();
    apply_one(&mut state, 2_000, Command::AdmitNode(Box::new(admission(3)))).unwrap();
    for number in [2, 3] {
        let id = node_id(number);
        apply_one(&mut state, 2_000, Command::SetNodeRole { id, role: Role::Manager }).unwrap();
        set_state(&mut state, number, NodeState::Down).unwrap();
    }
    for is_forced in [false, true] {
        let refusal = remove(&mut state, 2, is_forced);
        assert!(matches!(refusal, Err(Rejection::WouldLoseQuorum { remaining: 1, .. })));
    }
    set_state(&mut state, 2, NodeState::Ready).unwrap();
    assert_eq!(remove(&mut state, 3, false), Ok(Applied::Done));
}
