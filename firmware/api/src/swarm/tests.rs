use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bramble_api_types::swarm::SwarmSpec;
use bramble_cluster::{
    ClusterSpec, Command, JoinSecrets, NodeDescription, Role, UnlockKey, limits,
};
use bramble_control::swarm::offer_floating_ip;
use serde_json::{Value, json};

use crate::fixture::{Client, FakeNode, World, node_id};

#[tokio::test]
async fn the_swarm_shows_and_replaces_its_tokens() {
    let world = World::new(2);
    let node = world.node(2);
    let swarm = node.get("/swarm").await.json();
    let spec = swarm["Spec"].clone();
    assert_eq!(spec["Orchestration"]["TaskHistoryRetentionLimit"], limits::TASK_HISTORY_DEFAULT);
    let authority = swarm["TLSInfo"]["TrustRoot"].as_str().expect("a certificate");
    assert!(authority.starts_with("-----BEGIN CERTIFICATE-----"), "`docker swarm ca` prints it");
    let tokens = swarm["JoinTokens"].clone();
    let update = |more: &str| format!("/swarm/update?version={}{more}", swarm["Version"]["Index"]);
    let path = update("&rotateWorkerToken=true&rotateManagerToken=false");
    assert_eq!(node.post(&path, &spec).await.status, 200);
    let rotated = node.get("/swarm").await.json()["JoinTokens"].clone();
    assert_ne!(rotated["Worker"], tokens["Worker"]);
    assert_eq!(rotated["Manager"], tokens["Manager"]);
    assert_eq!(node.post(&update(""), &spec).await.status, 409, "the version is old");
}

/// The swarm's specification, and the path for updating it.
async fn specification(node: &Client) -> (Value, String) {
    let swarm = node.get("/swarm").await.json();
    (swarm["Spec"].clone(), format!("/swarm/update?version={}", swarm["Version"]["Index"]))
}

#[tokio::test]
async fn ca_rotation_reports_its_progress() {
    let world = World::new(2);
    let node = world.node(2);
    let before = node.get("/swarm").await.json()["TLSInfo"].clone();
    let (mut spec, path) = specification(&node).await;
    spec["CAConfig"]["ForceRotate"] = json!(1);
    assert_eq!(node.post(&path, &spec).await.status, 200);
    let swarm = node.get("/swarm").await.json();
    assert_eq!(swarm["Spec"]["CAConfig"]["ForceRotate"], 1);
    assert_eq!(swarm["RootRotationInProgress"], true);
    for part in ["TrustRoot", "CertIssuerSubject", "CertIssuerPublicKey"] {
        assert_ne!(swarm["TLSInfo"][part], before[part], "{part}");
    }
    let infos = async || {
        let nodes = node.get("/nodes").await.json();
        [0, 1].map(|index| nodes[index]["Description"]["TLSInfo"].clone())
    };
    assert_eq!(infos().await, [before.clone(), before.clone()]);
    let digest = world.state().cluster().and_then(|cluster| cluster.authority_digest());
    let id = node_id(1);
    let description = world.state().node(id).expect("a node").description.clone();
    let description = NodeDescription { authority: digest, ..description };
    world.apply(vec![Command::DescribeNode { id, description }]);
    assert_eq!(infos().await, [swarm["TLSInfo"].clone(), before]);
    // An unrelated update leaves the CA unchanged.
    let (spec, path) = specification(&node).await;
    assert_eq!(node.post(&path, &spec).await.status, 200);
    assert_eq!(node.get("/swarm").await.json()["TLSInfo"], swarm["TLSInfo"]);
    let (mut spec, path) = specification(&node).await;
    spec["CAConfig"]["SigningCACert"] = json!("-----BEGIN CERTIFICATE-----");
    let refused = node.post(&path, &spec).await;
    assert_eq!(refused.status, 400);
    assert!(refused.message().contains("a custom CA is not supported"));
}

#[tokio::test]
async fn the_unlock_key_can_be_read_and_rotated() {
    let world = World::new(2);
    let node = world.node(2);
    let key = async || node.get("/swarm/unlockkey").await.json()["UnlockKey"].clone();
    assert_eq!(key().await, "");
    let (mut spec, path) = specification(&node).await;
    assert_eq!(spec["EncryptionConfig"]["AutoLockManagers"], false);
    spec["EncryptionConfig"]["AutoLockManagers"] = json!(true);
    assert_eq!(node.post(&path, &spec).await.status, 200);
    let first = key().await;
    assert!(first.as_str().is_some_and(|key| key.starts_with("SWMKEY-1-")), "{first}");
    let (spec, path) = specification(&node).await;
    assert_eq!(spec["EncryptionConfig"]["AutoLockManagers"], true);
    assert_eq!(node.post(&path, &spec).await.status, 200);
    assert_eq!(key().await, first, "the key is unchanged");
    let (spec, path) = specification(&node).await;
    assert_eq!(node.post(&(path + "&rotateManagerUnlockKey=true"), &spec).await.status, 200);
    assert_ne!(key().await, first);
    let (mut spec, path) = specification(&node).await;
    spec["EncryptionConfig"]["AutoLockManagers"] = json!(false);
    assert_eq!(node.post(&path, &spec).await.status, 200);
    assert_eq!(key().await, "");
}

#[tokio::test]
async fn a_locked_manager_serves_only_local_routes_until_unlocked() {
    let world = World::new(2);
    let locked_with = Mutex::new(Some(UnlockKey([7; 32])));
    world.add_node(2, FakeNode { locked_with, ..FakeNode::new(2) });
    let node = world.node(2);
    for path in ["/nodes", "/services", "/swarm", "/swarm/unlockkey"] {
        let refused = node.get(path).await;
        assert_eq!(refused.status, 503, "{path}");
        assert!(refused.message().starts_with("Swarm is encrypted and needs to be unlocked"));
    }
    assert_eq!(node.get("/containers/json").await.status, 200);
    assert_eq!(node.get("/info").await.json()["Swarm"]["LocalNodeState"], "locked");
    let refused = node.post("/swarm/leave", &Value::Null).await;
    assert!(refused.message().starts_with("Swarm is encrypted and locked."));
    let unlock = async |key: &str| {
        let response = node.post("/swarm/unlock", &json!({"UnlockKey": key})).await;
        (response.status, if response.status == 200 { String::new() } else { response.message() })
    };
    assert_eq!(unlock("SWMKEY").await, (400, "invalid key string".to_owned()));
    let wrong = "swarm could not be unlocked: invalid key provided".to_owned();
    let other = "SWMKEY-1-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    assert_eq!(unlock(other).await, (401, wrong));
    let right = "SWMKEY-1-BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc";
    assert_eq!(unlock(right).await, (200, String::new()));
    assert_eq!(unlock(right).await, (409, "swarm is not locked".to_owned()));
    assert_eq!(node.get("/nodes").await.status, 200);
}

#[tokio::test]
async fn unlock_key_rotation_waits_for_a_quorum_to_persist_it() {
    let world = World::new(3);
    let slow: Vec<Arc<AtomicBool>> = (1..=3).map(|_| Arc::default()).collect();
    for (number, slow) in (1..).zip(&slow) {
        let is_slow_to_lock = Arc::clone(slow);
        world.add_node(number, FakeNode { is_slow_to_lock, ..FakeNode::new(number) });
    }
    let node = world.node(2);
    let (mut spec, path) = specification(&node).await;
    spec["EncryptionConfig"]["AutoLockManagers"] = json!(true);
    assert_eq!(node.post(&path, &spec).await.status, 200);
    slow.iter().for_each(|slow| slow.store(true, Ordering::Relaxed));
    let (spec, path) = specification(&node).await;
    let rotated = path + "&rotateManagerUnlockKey=true";
    let response = node.post(&rotated, &spec);
    let managers = async {
        for slow in &slow[1..] {
            tokio::time::sleep(Duration::from_millis(100)).await;
            slow.store(false, Ordering::Relaxed);
        }
        Instant::now()
    };
    let responded = async { (response.await.status, Instant::now()) };
    let ((status, responded), stored) = tokio::join!(responded, managers);
    assert_eq!(status, 200);
    assert!(responded >= stored, "one of three is not a quorum");
}

#[tokio::test]
async fn the_swarm_reports_its_address_pools() {
    let world = World::new(1);
    let node = world.node(1);
    let swarm = node.get("/swarm").await.json();
    assert_eq!(swarm["DefaultAddrPool"], json!(["10.0.0.0/8"]));
    assert_eq!((&swarm["SubnetSize"], &swarm["DataPathPort"]), (&json!(24), &json!(7420)));
    let mut spec = swarm["Spec"].clone();
    let path = format!("/swarm/update?version={}", swarm["Version"]["Index"]);
    spec["DefaultAddrPool"] = json!(["10.20.0.0"]);
    let refused = node.post(&path, &spec).await;
    assert_eq!(refused.status, 400);
    assert!(refused.message().contains("invalid subnet `10.20.0.0`"), "{}", refused.message());
    spec["DefaultAddrPool"] = json!(["10.20.0.0/16"]);
    spec["SubnetSize"] = json!(26);
    assert_eq!(node.post(&path, &spec).await.status, 200);
    let info = node.get("/info").await.json();
    let cluster = &info["Swarm"]["Cluster"];
    assert_eq!(cluster["DefaultAddrPool"], json!(["10.20.0.0/16"]));
    assert_eq!(cluster["SubnetSize"], 26);
}

#[tokio::test]
async fn a_manager_leaves_only_by_force() {
    let world = World::new(3);
    let refused = world.node(2).post("/swarm/leave", &Value::Null).await;
    assert_eq!(refused.status, 503);
    assert!(refused.message().contains("participating as a manager"), "{}", refused.message());
    assert!(refused.message().contains("Use `--force`"), "{}", refused.message());
    assert!(!has_left(&world, 2));
    world.apply(vec![Command::SetNodeRole { id: node_id(2), role: Role::Worker }]);
    assert_eq!(world.node(2).post("/swarm/leave", &Value::Null).await.status, 200);
    assert!(has_left(&world, 2), "a node that has left stays listed");
    let again = world.node(2).post("/swarm/leave?force=1", &Value::Null).await;
    assert_eq!((again.status, again.message().as_str()), (503, "This node is not part of a swarm"));
    let world = World::new(1);
    let refused = world.node(1).post("/swarm/leave", &Value::Null).await;
    assert!(refused.message().contains("Removing the last manager"), "{}", refused.message());
    assert_eq!(world.node(1).post("/swarm/leave?force=1", &Value::Null).await.status, 200);
}

#[tokio::test]
async fn a_forced_leave_needs_no_quorum() {
    let world = World::new(3);
    world.set_leader(None);
    assert_eq!(world.node(2).post("/swarm/leave?force=1", &Value::Null).await.status, 200);
    assert!(!has_left(&world, 2), "the cluster was not notified");
}

fn has_left(world: &World, number: u8) -> bool {
    world.state().node(node_id(number)).is_some_and(|node| node.has_left)
}

fn standalone(number: u8) -> FakeNode {
    FakeNode { number, ..FakeNode::default() }
}

#[tokio::test]
async fn a_standalone_node_serves_local_routes_and_bootstraps_a_cluster() {
    let world = World::new(2);
    world.add_node(2, standalone(2));
    let node = world.node(2);
    for path in ["/nodes", "/services", "/tasks", "/swarm"] {
        let response = node.get(path).await;
        assert_eq!(response.status, 503, "{path}");
        assert!(response.message().starts_with("This node is not a swarm manager. Use"), "{path}");
    }
    for path in ["/images/json", "/containers/json", "/networks", "/volumes", "/version"] {
        assert_eq!(node.get(path).await.status, 200, "{path}");
    }
    assert_eq!(node.get("/networks/host").await.status, 200);
    // Clients look a network up before creating it.
    let unknown = node.get("/networks/app_default").await;
    assert_eq!(
        (unknown.status, unknown.message().as_str()),
        (404, "network app_default not found")
    );
    let swarm = node.get("/info").await.json()["Swarm"].clone();
    assert_eq!((&swarm["LocalNodeState"], &swarm["NodeID"]), (&json!("inactive"), &json!("")));
    let initialized = node.post("/swarm/init", &json!({"AdvertiseAddr": "eth0"})).await;
    assert_eq!((initialized.status, initialized.json()), (200, json!(node_id(2).to_string())));
    assert_eq!(node.get("/info").await.json()["Swarm"]["LocalNodeState"], "active");
}

#[tokio::test]
async fn an_automatically_formed_cluster_is_claimed_once() {
    let world = World::new(3);
    let settings = json!({
        "Spec": {"Orchestration": {"TaskHistoryRetentionLimit": 2}, "Raft": {"SnapshotInterval": 5}},
        "DefaultAddrPool": ["10.30.0.0/16"], "SubnetSize": 25,
    });
    let initialized = world.node(2).post("/swarm/init", &settings).await;
    assert_eq!((initialized.status, initialized.json()), (200, json!(node_id(2).to_string())));
    let state = world.state();
    let cluster = state.cluster().expect("a cluster");
    assert!(cluster.spec.is_manually_initialized && cluster.spec.task_history_limit == 2);
    assert_eq!(state.node(node_id(2)).and_then(|node| node.spec.role), Some(Role::Manager));
    let swarm = world.node(3).get("/swarm").await.json();
    assert_eq!(swarm["Spec"]["Raft"]["SnapshotInterval"], 5);
    assert_eq!(
        (&swarm["DefaultAddrPool"][0], &swarm["SubnetSize"]),
        (&json!("10.30.0.0/16"), &json!(25))
    );
    let again = world.node(3).post("/swarm/init", &json!({})).await;
    assert_eq!(again.status, 503);
    assert!(
        again.message().starts_with("This node is already part of a swarm."),
        "{}",
        again.message()
    );
}

#[tokio::test]
async fn a_join_token_sets_an_existing_members_role_once() {
    let world = World::new(3);
    let tokens = world.node(1).get("/swarm").await.json()["JoinTokens"].clone();
    let join = |token: &Value| json!({"RemoteAddrs": ["10.0.0.1:2377"], "JoinToken": token});
    let node = world.node(3);
    assert_eq!(node.post("/swarm/join", &join(&tokens["Worker"])).await.status, 200);
    let role = world.state().node(node_id(3)).and_then(|node| node.spec.role);
    assert_eq!(role, Some(Role::Worker));
    let info = node.get("/info").await.json();
    assert_eq!(info["Swarm"]["ControlAvailable"], false, "`docker swarm join` reports this");
    assert_eq!(node.get("/nodes").await.status, 200, "it still accepts cluster commands");
    let again = node.post("/swarm/join", &join(&tokens["Manager"])).await;
    assert!(
        again.message().starts_with("This node is already part of a swarm."),
        "{}",
        again.message()
    );
}

#[tokio::test]
async fn an_invalid_token_is_rejected_with_a_reason() {
    let world = World::new(2);
    let node = world.node(2);
    let join = |token: &str| json!({"RemoteAddrs": ["10.0.0.1"], "JoinToken": token});
    for (token, expected) in
        [("", "it is empty"), ("SWMTKN-1-a-b", "a Docker Engine swarm"), ("x", "BRMTKN")]
    {
        let refused = node.post("/swarm/join", &join(token)).await;
        assert_eq!(refused.status, 400);
        assert!(refused.message().starts_with("invalid join token: "), "{}", refused.message());
        assert!(refused.message().contains(expected), "{}", refused.message());
    }
    let old = node.get("/swarm").await.json()["JoinTokens"]["Worker"].clone();
    let secrets = JoinSecrets { worker: [8; 16], manager: [9; 16] };
    world.apply(vec![Command::RotateJoinSecrets { secrets }]);
    let refused = node.post("/swarm/join", &join(old.as_str().expect("a string"))).await;
    assert_eq!(refused.status, 400);
    assert!(
        refused.message().starts_with("A valid join token is necessary"),
        "{}",
        refused.message()
    );
}

#[test]
fn settings_survive_an_update_that_does_not_name_them() {
    let pools = vec!["10.20.0.0/16".parse().expect("a valid subnet")];
    let spec = ClusterSpec {
        task_history_limit: 9,
        address_pools: pools,
        subnet_prefix: 26,
        floating_ip: Some([192, 168, 1, 50].into()),
        is_manually_initialized: true,
        holds_updates: true,
        ..ClusterSpec::default()
    };
    assert_eq!(SwarmSpec::from_cluster(&spec).into_cluster(&spec), Ok(spec.clone()));
    // Docker's client drops Bramble's extension fields.
    let by_docker =
        SwarmSpec { floating_ip: None, hold_updates: None, ..SwarmSpec::from_cluster(&spec) };
    assert_eq!(by_docker.into_cluster(&spec), Ok(spec.clone()));
    let removing = SwarmSpec { floating_ip: Some(String::new()), ..SwarmSpec::default() };
    assert_eq!(removing.into_cluster(&spec).map(|spec| spec.floating_ip), Ok(None));
    let mut wrong = SwarmSpec::default();
    wrong.orchestration.task_history_retention_limit = Some(-1);
    assert!(wrong.into_cluster(&ClusterSpec::default()).is_err());
}

#[tokio::test]
async fn node_settings_supply_a_missing_floating_ip() {
    let world = World::new(2);
    let control = world.control(2);
    for (address, reason) in [
        ([10, 0, 0, 1], "already used by node board1"),
        ([192, 168, 7, 50], "no node is on the same subnet"),
    ] {
        let refused = offer_floating_ip(&control, address.into()).await.unwrap_err().to_string();
        assert!(refused.contains(reason), "{refused}");
    }
    let shared = Ok("172.31.5.50".to_owned());
    assert_eq!(offer_floating_ip(&control, [172, 31, 5, 50].into()).await, shared);
    assert_eq!(
        offer_floating_ip(&control, [172, 31, 5, 60].into()).await,
        shared,
        "the first IP stays"
    );
    let known = world.state().cluster().and_then(|cluster| cluster.spec.floating_ip);
    assert_eq!(known, Some([172, 31, 5, 50].into()));
}
