//! Nodes of different releases in one cluster.
//!
//! A node of an earlier release is simulated by the reduced capabilities that it reports. A command of a
//! later release is simulated by changing the variant number of an encoded command. The encoding of
//! new fields is tested in `cluster`, and real releases in `tests/fleet/releases`.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_cluster::{
    Command, Digest, NodeAdmission, NodeDescription, NodeSpec, NodeState, Rejection, Version,
    format::{SchemaCapabilities, decode, encode},
};
use bramble_manager::DiskKey;

use crate::test_node::{TestNodes, create_command, missing, node};

/// The largest variant number that is encoded in one byte. No release has that many commands.
const UNKNOWN_VARIANT: u8 = 0x7f;

/// Gives `command`, if `bytes` contain it, a variant that this build does not know.
pub fn make_unknown(bytes: &mut [u8], command: &Command) -> bool {
    let encoded = encode(command);
    let start = bytes.windows(encoded.len()).position(|window| window == encoded);
    start.inspect(|start| bytes[*start] = UNKNOWN_VARIANT).is_some()
}

/// The schema capabilities of a release without the type `ServiceSpec`.
fn capabilities_without_services() -> SchemaCapabilities {
    let mut types: BTreeMap<u32, u16> = decode(&encode(SchemaCapabilities::own())).unwrap();
    let fnv_1a = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    types.remove(&"ServiceSpec\0".bytes().fold(0x811c_9dc5, fnv_1a)).expect("a known type");
    decode(&encode(&types)).unwrap()
}

fn description(number: usize, capabilities: SchemaCapabilities) -> NodeDescription {
    NodeDescription { hostname: format!("board-{number}"), capabilities, ..Default::default() }
}

fn commit(cluster: &TestNodes, command: Command) {
    cluster.propose(0, command).unwrap().unwrap();
}

fn set_state(cluster: &TestNodes, number: usize, state: NodeState) {
    let (id, version, message) = (node(number), Version(0), String::new());
    commit(cluster, Command::SetNodeState { id, version, state, message });
}

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(contents(&path));
        } else {
            files.insert(path.clone(), fs::read(&path).unwrap());
        }
    }
    files
}

/// Applies [`make_unknown`] to a log segment's frames, keeping them encrypted and checksummed.
fn make_unknown_in_log(path: &Path, key: &DiskKey, command: &Command) {
    let name = path.file_stem().and_then(|name| name.to_str()).expect("a file name");
    let segment = u64::from_str_radix(name, 16).expect("a segment number");
    let mut bytes = fs::read(path).unwrap();
    let (mut offset, mut is_changed) = (0, false);
    while let length @ 1.. = u32::from_le_bytes(bytes[offset..][..4].try_into().unwrap()) as usize {
        let position = (u128::from(segment) << 64 | offset as u128).to_le_bytes();
        let mut body = key.open(&position, &bytes[offset + 8..][..length]).expect("a valid frame");
        is_changed |= make_unknown(&mut body, command);
        let sealed = key.seal(&position, &body);
        let header = [segment, offset as u64, length as u64].map(u64::to_le_bytes).concat();
        let checksum = crc32fast::hash(&[header, sealed.clone()].concat());
        bytes[offset + 4..][..4].copy_from_slice(&checksum.to_le_bytes());
        bytes[offset + 8..][..length].copy_from_slice(&sealed);
        offset += 8 + length;
    }
    assert!(is_changed, "the command is not in {}", path.display());
    fs::write(path, bytes).expect("the segment is written");
}

#[test]
fn a_command_is_rejected_until_every_ready_node_supports_it() {
    let cluster = TestNodes::with_managers(3);
    let (manager, worker) = (2, 3);
    for number in [manager, worker] {
        let admission = NodeAdmission {
            id: node(number),
            spec: NodeSpec::default(),
            description: description(number, capabilities_without_services()),
            key: Digest::from_bytes([u8::try_from(number).unwrap(); 32]),
        };
        commit(&cluster, Command::AdmitNode(Box::new(admission)));
        set_state(&cluster, number, NodeState::Ready);
    }
    let assert_blocked_by = |number: usize| {
        let rejection = cluster.propose(1, create_command(1)).unwrap().unwrap_err();
        let message = rejection.to_string();
        assert!(message.starts_with(&format!("update node board-{number} first")), "{message}");
    };
    assert_blocked_by(manager);

    let description = description(manager, SchemaCapabilities::own().clone());
    commit(&cluster, Command::DescribeNode { id: node(manager), description });
    assert_blocked_by(worker);

    set_state(&cluster, worker, NodeState::Down);
    cluster.create(1, 1);
    cluster.await_all(0..3, "the service exists", |state, _| missing(state, [1]).is_empty());
}

#[test]
fn a_node_leaves_a_log_with_an_unknown_command_unchanged_and_rejoins_after_an_update() {
    let mut cluster = TestNodes::with_managers(3);
    cluster.create(0, 1);
    cluster.await_agreement(0..3);
    cluster.shut_down(2);
    let original = contents(&cluster.directory(2));
    let is_segment = |path: &&PathBuf| path.extension().is_some_and(|extension| extension == "log");
    let segment = original.keys().rfind(is_segment).expect("a log segment");
    make_unknown_in_log(segment, &DiskKey::derive(&2_usize.to_le_bytes()), &create_command(1));
    let newer = contents(&cluster.directory(2));

    cluster.start(2);
    let reason = cluster.consensus(2).outdated().expect("the log is rejected");
    assert!(reason.contains("newer version"), "{reason}");
    cluster.create(0, 2);
    assert!(cluster.state(2).services().is_empty(), "the node is not a Raft member");
    cluster.kill(2);
    assert!(contents(&cluster.directory(2)) == newer, "the node changed its files");

    // After an update, the node knows the command.
    fs::write(segment, &original[segment]).expect("the segment is restored");
    cluster.start(2);
    assert_eq!(missing(&cluster.await_agreement(0..3), [1, 2]), [].into());
}

#[test]
fn a_follower_applies_nothing_after_an_unknown_command_until_it_is_updated() {
    let cluster = TestNodes::with_managers(3);
    cluster.fabric.set_unknown_command(node(2), Some(create_command(1)));
    cluster.create(0, 1);
    cluster.create(0, 2);
    std::thread::sleep(Duration::from_millis(500));
    assert_eq!(missing(&cluster.state(2), [1, 2]), [1, 2].into());

    cluster.fabric.set_unknown_command(node(2), None);
    assert_eq!(missing(&cluster.await_agreement(0..3), [1, 2]), [].into());
}

#[test]
fn a_leader_rejects_a_forwarded_command_that_it_does_not_know() {
    let cluster = TestNodes::with_managers(3);
    cluster.fabric.set_unknown_command(node(0), Some(create_command(1)));
    let outcome = cluster.propose(1, create_command(1)).unwrap();
    assert!(matches!(&outcome, Err(Rejection::Outdated { board, .. }) if board == "board-0"));
    cluster.create(1, 2);
    assert_eq!(missing(&cluster.await_agreement(0..3), [1, 2]), [1].into());
}
