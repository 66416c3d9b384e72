//! Tests of node descriptions, including in mixed-version clusters.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::{
    ClusterState, Command, Image, NodeDescription, NodeState, Timestamp,
    format::{SchemaCapabilities, decode, encode},
    ingress::IngressCommand,
};
use bramble_peering::session::{LeaderMessage, NodeMessage};

use super::{start_leader, start_leader_of};
use crate::{
    consensus::ProposeError,
    consensus_handle::in_memory::{IMAGE, InMemoryConsensus, description, id},
};

/// The schema capabilities of firmware that predates a node's key, device and CA fields.
fn older_capabilities() -> SchemaCapabilities {
    let mut types: BTreeMap<u32, u16> = decode(&encode(SchemaCapabilities::own())).unwrap();
    // Types are identified by a hash of their name.
    let number = "NodeDescription\0"
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    // The fields before `tunnel_key`.
    *types.get_mut(&number).expect("the type exists") = 8;
    decode(&encode(&types)).expect("valid schema capabilities")
}

#[tokio::test]
async fn unsupported_fields_are_deferred_until_older_nodes_are_updated() {
    let fixture = start_leader(2);
    let old_description = NodeDescription { capabilities: older_capabilities(), ..description(2) };
    let mut old = fixture.connect(2, 2, old_description).await;
    let has_joined = |state: &Arc<ClusterState>| {
        let node = state.node(id(2)).unwrap();
        node.status.state == NodeState::Ready && !node.description.capabilities.is_empty()
    };
    fixture.cluster.until("an older node has joined", has_joined).await;
    let full =
        NodeDescription { hostname: "new".to_owned(), tunnel_key: Some([1; 32]), ..description(1) };
    let _new = fixture.connect(1, 1, full.clone()).await;
    let short = NodeDescription { tunnel_key: None, ..full.clone() };
    let has_description = |expected: NodeDescription| {
        move |state: &Arc<ClusterState>| {
            state.node(id(1)).is_some_and(|node| node.description == expected)
        }
    };
    fixture.cluster.until("described without its key", has_description(short)).await;
    old.send(NodeMessage::Describe(description(2))).await;
    fixture.cluster.until("described", has_description(full)).await;
}

#[tokio::test]
async fn gateways_enter_the_log_only_once_ingress_is_enabled() {
    let fixture = start_leader(1);
    let (hostname, gateways) = ("new".to_owned(), vec![[10, 0, 0, 1].into()]);
    let _session =
        fixture.connect(1, 1, NodeDescription { hostname, gateways, ..description(1) }).await;
    let has_gateways = |count: usize| {
        move |state: &Arc<ClusterState>| {
            let description = &state.node(id(1)).unwrap().description;
            description.hostname == "new" && description.gateways.len() == count
        }
    };
    fixture.cluster.until("described without gateways", has_gateways(0)).await;
    fixture.cluster.apply(vec![Command::Ingress(IngressCommand::Enable(Box::default()))]);
    fixture.cluster.until("described with gateways", has_gateways(1)).await;
}

#[tokio::test]
async fn an_unchanged_description_and_image_list_are_committed_once() {
    let fixture = start_leader(1);
    let mut node = fixture
        .connect(1, 1, NodeDescription { hostname: "new".to_owned(), ..description(1) })
        .await;
    let renamed = |state: &Arc<ClusterState>| {
        // The leader also commits the node's ready state.
        state.node(id(1)).is_some_and(|node| {
            node.description.hostname == "new" && node.status.state == NodeState::Ready
        })
    };
    fixture.cluster.until("described", renamed).await;
    let image = Image {
        digest: IMAGE,
        names: ["docker.io/library/whoami:2".to_owned()].into(),
        size: 1,
        holders: [].into(),
        named_at: Timestamp::from_millis(5),
    };
    node.send(NodeMessage::Images { sequence: 7, images: vec![image.clone()] }).await;
    while node.receive().await != (LeaderMessage::ImagesTaken { sequence: 7 }) {}
    let is_named =
        |state: &Arc<ClusterState>| state.image_by_name("docker.io/library/whoami:2").is_some();
    fixture.cluster.until("reported", is_named).await;
    let before = fixture.cluster.entries().len();
    node.send(NodeMessage::Images { sequence: 8, images: vec![image] }).await;
    while node.receive().await != (LeaderMessage::ImagesTaken { sequence: 8 }) {}
    let same = NodeDescription { hostname: "new".to_owned(), ..description(1) };
    node.send(NodeMessage::Describe(same)).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(fixture.cluster.entries()[before..], []);
}

/// After a reboot, a node's hello lacks the disk that it mounts a moment later.
#[tokio::test]
async fn a_description_that_changes_back_before_its_commit_is_recorded() {
    let fixture = start_leader(1);
    let booting = NodeDescription { hostname: "booting".to_owned(), ..description(1) };
    let mut node = fixture.connect(1, 1, booting).await;
    node.send(NodeMessage::Describe(description(1))).await;
    node.send(NodeMessage::Reports { sequence: 1, reports: Vec::new() }).await;
    node.next_ack().await;
    assert_eq!(fixture.cluster.state().node(id(1)).unwrap().description, description(1));
}

#[tokio::test]
async fn an_image_list_that_changes_back_before_its_commit_is_recorded() {
    let fixture = start_leader(1);
    let mut node = fixture.session(1).await;
    let image = Image::clone(&fixture.cluster.state().images()[&IMAGE]);
    node.send(NodeMessage::Images { sequence: 1, images: Vec::new() }).await;
    node.send(NodeMessage::Images { sequence: 2, images: vec![image] }).await;
    node.send(NodeMessage::Reports { sequence: 1, reports: Vec::new() }).await;
    node.next_ack().await;
    let state = fixture.cluster.state();
    assert!(state.images().get(&IMAGE).is_some_and(|image| image.holders.contains(&id(1))));
}

#[tokio::test]
async fn a_description_and_an_image_list_are_recorded_after_a_failed_proposal() {
    let mut cluster = InMemoryConsensus::new(1);
    let propose = Arc::clone(&cluster.consensus.propose);
    let recovery = Instant::now() + Duration::from_secs(2);
    cluster.consensus.propose = Arc::new(move |commands| match Instant::now() < recovery {
        true => Box::pin(async { Err(ProposeError::Uncertain) }),
        false => propose(commands),
    });
    let fixture = start_leader_of(cluster);
    let renamed = NodeDescription { hostname: "new".to_owned(), ..description(1) };
    let mut node = fixture.connect(1, 1, renamed.clone()).await;
    node.send(NodeMessage::Images { sequence: 1, images: Vec::new() }).await;
    for number in 1..=32 {
        tokio::time::sleep(Duration::from_millis(250)).await;
        node.send(NodeMessage::Heartbeat { number, sensor_readings: None }).await;
    }
    while node.receive().await != (LeaderMessage::ImagesTaken { sequence: 1 }) {}
    let state = fixture.cluster.state();
    assert_eq!(state.node(id(1)).unwrap().description, renamed);
    assert!(state.images().values().all(|image| image.holders.is_empty()));
}
