//! Tests of traces to reachable and unreachable services.

use std::{io, net::SocketAddr};

use bramble_cluster::TaskState;
use serde_json::{Value, json};

use crate::fixture::{Client, FakeNode, World, create, with};

/// `web` with a network of its own and a published port.
fn published() -> Value {
    let mut web = with("/TaskTemplate/Networks", json!([]));
    web["EndpointSpec"] = json!({"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]});
    web
}

async fn trace(node: &Client, to: &str) -> (Value, String, bool) {
    let response = node.get(&format!("/bramble/network/trace?to={to}")).await;
    assert_eq!(response.status, 200, "{}", String::from_utf8_lossy(&response.body));
    let trace = response.json();
    let verdict = trace["verdict"].as_str().expect("a verdict").to_owned();
    let is_working = trace["is_working"].as_bool().expect("a boolean");
    (trace, verdict, is_working)
}

fn refusing(addresses: Vec<SocketAddr>) -> FakeNode {
    let kind = io::ErrorKind::ConnectionRefused;
    let refused = addresses.into_iter().map(|address| (address, kind)).collect();
    FakeNode { unreachable: refused, ..FakeNode::new(2) }
}

#[tokio::test]
async fn a_trace_succeeds_by_service_and_by_port() {
    let world = World::new(2);
    let service = create(&world.node(1), &published()).await;
    world.run_task(service, 1, 1);
    world.run_task(service, 2, 2);
    for to in ["web", "8080", "8080/tcp"] {
        let (trace, verdict, is_working) = trace(&world.node(2), to).await;
        assert_eq!((verdict.as_str(), is_working), ("Requests for web succeed.", true));
        assert_eq!(trace["board"], "board2");
        let steps = trace["steps"].as_array().expect("a JSON array").iter();
        let parts: Vec<&str> = steps.filter_map(|step| step["part"].as_str()).collect();
        assert_eq!(parts, ["service", "name", "task", "task", "port"], "{trace}");
    }
}

#[tokio::test]
async fn a_task_that_does_not_listen_is_reported_with_its_node() {
    let world = World::new(2);
    let service = create(&world.node(1), &published()).await;
    world.run_task(service, 1, 1);
    let second = world.run_task(service, 2, 2);
    let ip = world.state().tasks()[&second].addresses[0].ip;
    world.add_node(2, refusing(vec![SocketAddr::new(ip, 80)]));
    let (_, verdict, is_working) = trace(&world.node(2), "web").await;
    assert_eq!(
        verdict,
        "Some requests fail: node board2: web.2 does not accept connections on port 80: check \
         that the program listens on that port, and not only on 127.0.0.1"
    );
    assert!(!is_working);
    // A trace from the other node, selected by ID, succeeds.
    let from = format!("web&node={}", crate::fixture::node_id(1));
    let (trace, _, is_working) = trace(&world.node(2), &from).await;
    assert_eq!((&trace["board"], is_working), (&json!("board1"), true));
}

#[tokio::test]
async fn a_pending_task_is_reported_with_its_reason() {
    let world = World::new(1);
    let service = create(&world.node(1), &published()).await;
    let (_, verdict, is_working) = trace(&world.node(1), "web").await;
    assert!(verdict.starts_with("Requests fail: service web has no tasks"), "{verdict}");
    assert!(!is_working);
    let task = world.run_task(service, 1, 1);
    world.report(task, 1, TaskState::Failed);
    let (_, verdict, _) = trace(&world.node(1), "web").await;
    assert!(verdict.contains("web.1 on node board1 is not running: failed"), "{verdict}");
}

#[tokio::test]
async fn unknown_targets_are_reported() {
    let world = World::new(1);
    create(&world.node(1), &published()).await;
    for (to, expected) in [
        ("wbe", "Requests fail: service wbe not found; available services: web"),
        ("81", "Requests fail: no service publishes port 81: "),
        ("8080/udp", "Requests fail: no service publishes port 8080/udp: "),
    ] {
        let (_, verdict, is_working) = trace(&world.node(1), to).await;
        assert!(verdict.starts_with(expected) && !is_working, "{verdict}");
    }
    assert_eq!(world.node(1).get("/bramble/network/trace").await.status, 400);
}
