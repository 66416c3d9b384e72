use std::collections::{BTreeMap, BTreeSet};

use bramble_api_types::node::NodeSpec;
use bramble_cluster::{
    Availability, ClusterState, Command, Digest, NodeDescription, NodeId, NodeState, NodeStatus,
    Platform, Role, Timestamp, Version,
};
use bramble_control::nodes::describe;
use bramble_manager::Leadership;
use serde_json::{Value, json};

use crate::fixture::{World, node, node_id};

#[tokio::test]
async fn nodes_are_listed_filtered_and_named() {
    let world = World::new(3);
    let node = world.node(1);
    let nodes = node.get("/nodes").await.json();
    assert_eq!(nodes.as_array().map(Vec::len), Some(3));
    assert_eq!(nodes[0]["ManagerStatus"]["Leader"], true);
    assert_eq!(nodes[1]["ManagerStatus"]["Reachability"], "reachable");
    let count = async |filters: Value| {
        let filters =
            filters.to_string().replace('"', "%22").replace('{', "%7B").replace('}', "%7D");
        let nodes = node.get(&format!("/nodes?filters={filters}")).await;
        assert_eq!(nodes.status, 200, "{}", String::from_utf8_lossy(&nodes.body));
        nodes.json().as_array().map_or(0, Vec::len)
    };
    assert_eq!(count(json!({"name": {"board2": true}})).await, 1);
    assert_eq!(count(json!({"role": ["manager"]})).await, 3);
    assert_eq!(count(json!({"node.label": {"room": true}})).await, 0);
    assert_eq!(node.get("/nodes/board3").await.json()["ID"], node_id(3).to_string());
    assert_eq!(node.get(&format!("/nodes/{}", node_id(3))).await.status, 200);
    let missing = node.get("/nodes/nobody").await;
    assert_eq!((missing.status, &*missing.message()), (404, "node nobody not found"));
    let ambiguous = node.get("/nodes/00000").await;
    assert_eq!(ambiguous.status, 400);
    assert!(ambiguous.message().contains("ambiguous: 3 match"), "{}", ambiguous.message());
}

#[tokio::test]
async fn a_node_is_changed_pinned_and_removed() {
    let world = World::new(3);
    let client = world.node(1);
    let inspected = client.get("/nodes/board3").await.json();
    let mut spec = inspected["Spec"].clone();
    spec["Labels"]["room"] = json!("attic");
    let path = format!("/nodes/board3/update?version={}", inspected["Version"]["Index"]);
    assert_eq!(client.post(&path, &spec).await.status, 200);
    assert_eq!(node(&world.state(), 3).spec.labels["room"], "attic");
    assert_eq!(node(&world.state(), 3).spec.role, None, "an unchanged role is not pinned");
    let stale = client.post(&path, &json!({"Availability": "drain"})).await;
    assert_eq!(stale.status, 409);
    assert!(stale.message().starts_with("update out of sequence: node"), "{}", stale.message());
    let inspected = client.get("/nodes/board3").await.json();
    spec["Role"] = json!("worker");
    let path = format!("/nodes/board3/update?version={}", inspected["Version"]["Index"]);
    assert_eq!(client.post(&path, &spec).await.status, 200);
    assert_eq!(node(&world.state(), 3).spec.role, Some(Role::Worker));
    assert_eq!(client.post("/nodes/board3/update", &spec).await.status, 400, "no version");
    let bad = client.post(&path, &json!({"Availability": "away"})).await;
    assert!(bad.message().contains("not one of active, pause, drain"), "{}", bad.message());
    let refused = client.delete("/nodes/board3").await;
    assert_eq!(refused.status, 400);
    assert!(refused.message().contains("board3"), "{}", refused.message());
    world.apply(vec![
        Command::SetNodeRole { id: node_id(3), role: Role::Worker },
        Command::SetNodeState {
            id: node_id(3),
            version: Version(0),
            state: NodeState::Down,
            message: "cable".to_owned(),
        },
    ]);
    assert_eq!(client.delete("/nodes/board3").await.status, 200);
    assert_eq!(world.state().nodes().len(), 2);
}

#[tokio::test]
async fn the_last_manager_cannot_be_demoted() {
    let world = World::new(1);
    let inspected = world.node(1).get("/nodes/board1").await.json();
    let mut spec = inspected["Spec"].clone();
    spec["Role"] = json!("worker");
    let path = format!("/nodes/board1/update?version={}", inspected["Version"]["Index"]);
    let refused = world.node(1).post(&path, &spec).await;
    assert_eq!(
        (refused.status, &*refused.message()),
        (400, "attempting to demote the last manager of the swarm")
    );
}

fn some_node(pinned: Option<Role>) -> bramble_cluster::Node {
    bramble_cluster::Node {
        id: NodeId::from_random(7),
        key: Digest::default(),
        number: 7,
        has_left: false,
        configured_name: String::new(),
        spec_changed: Version::default(),
        version: Version(3),
        created_at: Timestamp::from_millis(1_700_000_000_123),
        updated_at: Timestamp::from_millis(1_700_000_000_000),
        spec: bramble_cluster::NodeSpec {
            labels: BTreeMap::from([("room".to_owned(), "attic".to_owned())]),
            availability: Availability::Active,
            role: pinned,
            name: String::new(),
        },
        description: NodeDescription {
            hostname: "pi-7".to_owned(),
            addresses: vec!["10.0.0.7:7420".parse().expect("a valid address")],
            platform: Platform { os: "linux".to_owned(), architecture: "arm64".to_owned() },
            ..NodeDescription::default()
        },
        role: Role::Worker,
        status: NodeStatus { state: NodeState::Ready, ..NodeStatus::default() },
    }
}

#[test]
fn only_a_role_change_pins_the_role() {
    for (pinned, requested, expected) in [
        (None, "worker", None),
        (None, "", None),
        (None, "manager", Some(Role::Manager)),
        (Some(Role::Manager), "manager", Some(Role::Manager)),
        (Some(Role::Manager), "worker", Some(Role::Worker)),
        (Some(Role::Worker), "worker", Some(Role::Worker)),
    ] {
        let spec = NodeSpec { role: requested.to_owned(), ..NodeSpec::default() };
        let spec = spec.into_cluster(&some_node(pinned)).expect("valid input");
        assert_eq!(spec.role, expected, "{pinned:?} {requested}");
    }
}

#[test]
fn a_node_uses_the_docker_format() {
    let node = some_node(None);
    let leadership = Leadership {
        leader: Some(node.id),
        reachable: BTreeSet::from([node.id]),
        ..Leadership::default()
    };
    let json = serde_json::to_value(describe(&ClusterState::default(), &node, &leadership));
    assert_eq!(
        json.expect("serialize to JSON"),
        json!({
            "ID": "0000000000000000000000007",
            "Version": {"Index": 3},
            "CreatedAt": "2023-11-14T22:13:20.123Z",
            "UpdatedAt": "2023-11-14T22:13:20Z",
            "Spec": {"Labels": {"room": "attic"}, "Role": "worker", "Availability": "active"},
            "Description": {
                "Hostname": "pi-7",
                "Platform": {"Architecture": "aarch64", "OS": "linux"},
                "Resources": {"NanoCPUs": 0, "MemoryBytes": 0},
                "Engine": {"EngineVersion": "", "Plugins": [
                    {"Type": "Network", "Name": "bridge"}, {"Type": "Network", "Name": "host"},
                    {"Type": "Network", "Name": "ipvlan"}, {"Type": "Network", "Name": "macvlan"},
                    {"Type": "Network", "Name": "null"}, {"Type": "Network", "Name": "overlay"},
                    {"Type": "Volume", "Name": "local"},
                ]},
            },
            "Status": {"State": "ready", "Addr": "10.0.0.7"},
            "ManagerStatus": {
                "Leader": true, "Reachability": "reachable", "Addr": "10.0.0.7:7420",
            },
        })
    );
}

#[tokio::test]
async fn a_drain_plan_keeps_the_quorum_and_changes_nothing() {
    use crate::fixture::{create, with};

    for (nodes, outcome, other) in [(2, "moves", "waits"), (1, "waits", "moves")] {
        let world = World::new(nodes);
        let service = create(&world.node(1), &with("/Mode/Replicated/Replicas", json!(1))).await;
        world.run_task(service, 1, 1);
        let before = world.state();
        let plan = world.node(nodes).get("/bramble/nodes/board1/drain-plan").await.json();
        assert_eq!(plan[outcome][0]["task"], "web.1", "{plan}");
        assert_eq!(plan[other], json!([]), "{plan}");
        assert_eq!(world.node(1).get("/bramble/nodes/board9/drain-plan").await.status, 404);
        assert_eq!(*world.state(), *before);
    }
}
