use super::*;
use crate::{
    ClusterState, Command, Feature, NodeDescription, NodeState, Outcome,
    format::{self, SchemaCapabilities},
    sample::{admission, apply_one, bootstrapped, node_id},
    snapshot,
};

fn apply(state: &mut ClusterState, command: OsRolloutCommand) -> Outcome {
    apply_one(state, 1_000, Command::OsRollout(command))
}

fn start(target: &str, nodes: &[u128]) -> OsRolloutCommand {
    let nodes = nodes.iter().copied().map(node_id).collect();
    OsRolloutCommand::Start { target: target.to_owned(), nodes }
}

fn step(state: &ClusterState, step: OsStep) -> OsRolloutCommand {
    let version = state.os_rollout().unwrap().version;
    OsRolloutCommand::Step { version, step, message: format!("after {version}") }
}

#[test]
fn a_start_joins_a_running_rollout_of_the_same_version_only() {
    let mut state = bootstrapped();
    for invalid in [start("", &[1]), start("2", &[]), start("2", &[9]), OsRolloutCommand::Cancel] {
        assert!(apply(&mut state, invalid).is_err());
    }
    assert_eq!(state.os_rollout(), None);
    apply(&mut state, start("2", &[1])).unwrap();
    let started = state.version();
    apply(&mut state, start("2", &[2])).unwrap();
    let rejection = apply(&mut state, start("3", &[1])).unwrap_err().to_string();
    assert!(rejection.contains("a rollout of 2 is in progress"), "{rejection}");
    let rollout = state.os_rollout().unwrap();
    assert_eq!((rollout.started, rollout.nodes.len()), (started, 2));
}

#[test]
fn a_step_that_was_planned_before_a_cancellation_drains_nothing() {
    let mut state = bootstrapped();
    apply(&mut state, start("2", &[2])).unwrap();
    let late = step(&state, OsStep::Drain { node: node_id(2), is_paused: false });
    apply(&mut state, OsRolloutCommand::Cancel).unwrap();
    assert!(matches!(apply(&mut state, late), Err(Rejection::Stale { .. })));
    assert_eq!(state.node(node_id(2)).unwrap().spec, NodeSpec::default());
    assert!(apply(&mut state, start("2", &[2])).is_err());
    let stop = step(&state, OsStep::Stop);
    apply(&mut state, stop).unwrap();
    assert_eq!(state.os_rollout().unwrap().state, OsRolloutState::Cancelled);
    apply(&mut state, start("3", &[2])).unwrap();
}

#[test]
fn messages_are_bounded_and_the_rollout_survives_a_snapshot() {
    let mut state = bootstrapped();
    apply(&mut state, start("2", &[2])).unwrap();
    for _ in 0..100 {
        let command = step(&state, OsStep::Try(node_id(2)));
        apply(&mut state, command).unwrap();
    }
    assert_eq!(state.os_rollout().unwrap().messages.len(), limits::OS_ROLLOUT_MESSAGES);
    assert_eq!(snapshot::decode(&snapshot::encode(&state)).unwrap(), state);
}

#[test]
fn an_older_node_prevents_replication_even_while_it_is_down() {
    let mut state = bootstrapped();
    let describe = |state: &mut ClusterState, number, capabilities| {
        let description = NodeDescription { capabilities, ..admission(number).description };
        apply_one(state, 1_000, Command::DescribeNode { id: node_id(number), description })
            .unwrap();
    };
    describe(&mut state, 1, SchemaCapabilities::own().clone());
    describe(&mut state, 2, format::survey::<NodeSpec>());
    let (id, version, message) = (node_id(2), Version(0), String::new());
    let down = Command::SetNodeState { id, version, state: NodeState::Down, message };
    apply_one(&mut state, 1_000, down).unwrap();
    assert!(!state.supports(Feature::OsRollouts));
    describe(&mut state, 2, SchemaCapabilities::own().clone());
    assert!(state.supports(Feature::OsRollouts));
}

/// Fields and variants may only be appended, which leaves these bytes readable.
#[test]
fn stored_rollouts_and_commands_stay_readable() {
    use OsRolloutState::{Cancelled, Cancelling, Finished, Running, Stopped};
    let (node, version) = (node_id(2), Version(3));
    let drain = OsStep::Drain { node, is_paused: true };
    let steps = [
        OsStep::Wait,
        drain,
        OsStep::Try(node),
        OsStep::Restore(node),
        OsStep::Finish,
        OsStep::Stop,
    ]
    .map(|step| OsRolloutCommand::Step { version, step, message: "m".to_owned() });
    let commands = [start("2", &[2]), OsRolloutCommand::Cancel].into_iter().chain(steps);
    let rollout = OsRollout {
        started: Version(2),
        version,
        target: "2".to_owned(),
        nodes: [node].into(),
        state: Cancelling,
        current: Some(UpdatingNode { id: node, was_paused: false, is_rebooting: true }),
        messages: vec![(version, "m".to_owned())],
    };
    let states = vec![Running, Cancelling, Finished, Stopped, Cancelled];
    let value = (commands.map(Command::OsRollout).collect::<Vec<_>>(), rollout, states);
    let pairs = include_str!("stored.hex").split_whitespace();
    let stored: Vec<u8> = pairs.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect();
    let current = format::encode(&value);
    assert!(format::decode_strict(&stored) == Ok(value), "the encoding is now {current:02x?}");
}
