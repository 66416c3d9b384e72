//! Log compaction, and snapshot transfer to new members.

use bramble_cluster::{
    Command, JoinSecrets, SecretOrConfigId, SecretOrConfigKind, SecretOrConfigSpec, limits,
};

use crate::test_node::{TestNodes, missing, wait_until};

fn rotation(number: u16) -> Command {
    let mut worker = [0; 16];
    worker[..2].copy_from_slice(&number.to_le_bytes());
    Command::RotateJoinSecrets { secrets: JoinSecrets { worker, manager: [1; 16] } }
}

/// Concurrently writes enough entries to trigger a snapshot and a purge.
pub(crate) fn write_until_snapshot(nodes: &TestNodes, via: usize) {
    for batch in 0..60_u16 {
        let consensus = nodes.consensus(via);
        let proposals =
            (0..50).map(|number| consensus.propose(vec![rotation(batch * 50 + number)]));
        let all = futures_util::future::join_all(proposals);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        for outcomes in runtime.expect("build the runtime").block_on(all) {
            outcomes.expect("commit the entry").pop().unwrap().expect("apply the command");
        }
    }
    let path = nodes.directory(via).join("snapshot/snapshot");
    wait_until("there is a snapshot", || path.exists());
}

#[test]
fn a_new_member_gets_the_snapshot_and_the_rest_of_the_log() {
    let mut nodes = TestNodes::started(2);
    nodes.bootstrap(0);
    for service in 0..300 {
        nodes.create(0, service);
    }
    write_until_snapshot(&nodes, 0);
    nodes.create(0, 300);
    nodes.change_voters(0, 0..2).expect("the voters changed");
    let state = nodes.await_agreement(0..2);
    assert!(missing(&state, 0..301).is_empty());
    assert!(nodes.directory(1).join("snapshot/snapshot").exists(), "a snapshot was installed");
    // Both nodes can restart from their stored state.
    nodes.create(1, 301);
    for node in 0..2 {
        nodes.kill(node);
    }
    for node in 0..2 {
        nodes.start(node);
    }
    nodes.await_leader();
    assert!(missing(&nodes.await_agreement(0..2), 0..302).is_empty());
}

/// moby/moby#52441: managers that joined a large cluster received corrupt state.
#[test]
fn a_manager_that_joins_a_cluster_with_megabytes_of_state_gets_every_byte() {
    let nodes = TestNodes::started(2);
    nodes.bootstrap(0);
    for number in 1..=6_u8 {
        let content: Vec<u8> = (number..=251).cycle().take(limits::CONFIG_BYTES).collect();
        let spec = Box::new(SecretOrConfigSpec {
            kind: SecretOrConfigKind::Config,
            name: format!("large-{number}"),
            labels: Default::default(),
            content: content.into(),
            has_templates: false,
        });
        let id = SecretOrConfigId::from_random(number.into());
        let outcome = nodes.propose(0, Command::CreateSecretOrConfig { id, spec });
        outcome.expect("commit the entry").expect("apply the command");
    }
    write_until_snapshot(&nodes, 0);
    nodes.change_voters(0, 0..2).expect("the voters changed");
    nodes.await_agreement(0..2);
    let snapshot = std::fs::metadata(nodes.directory(1).join("snapshot/snapshot"));
    assert!(snapshot.expect("a snapshot was installed").len() > 6_000_000);
    assert_eq!(nodes.state(1).secrets_and_configs(), nodes.state(0).secrets_and_configs());
}

#[test]
fn a_corrupt_snapshot_stops_the_node() {
    let mut nodes = TestNodes::started(1);
    nodes.bootstrap(0);
    write_until_snapshot(&nodes, 0);
    nodes.kill(0);
    let path = nodes.directory(0).join("snapshot/snapshot");
    let mut bytes = std::fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, &bytes).expect("write succeeds");
    let refused = nodes.try_start(0).expect_err("corruption is an error");
    assert_eq!(refused.to_string(), "cannot open the Raft snapshot");
}

#[test]
fn a_missing_snapshot_is_corruption_rather_than_a_transient_error() {
    let mut nodes = TestNodes::started(1);
    nodes.bootstrap(0);
    write_until_snapshot(&nodes, 0);
    nodes.shut_down(0);
    std::fs::remove_dir_all(nodes.directory(0).join("snapshot")).unwrap();
    let refused = nodes.try_start(0).expect_err("the log cannot replace the snapshot");
    assert!(refused.is_corruption(), "{refused}");
}
