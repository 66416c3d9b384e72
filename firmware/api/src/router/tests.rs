//! Behaviour common to all routes, with and without a leader.

use bramble_control::peer::JSON_BYTES;
use serde_json::{Value, json};

use crate::fixture::{FakeNode, World, create, web};

#[tokio::test]
async fn any_node_forwards_to_the_leader() {
    let world = World::new(3);
    create(&world.node(3), &web()).await;
    world.set_leader(Some(2));
    let inspected = world.node(3).get("/services/web").await;
    assert_eq!(inspected.status, 200);
    assert!(!inspected.headers.contains_key("Bramble-State-Age"));
    let request = axum::http::Request::get("/services")
        .header("Bramble-Forwarded-By", "x")
        .body(axum::body::Body::empty())
        .expect("a valid request");
    assert_eq!(world.node(3).request(request).await.status, 421, "no request is forwarded twice");
    let request = axum::http::Request::post("/services/create")
        .header("Bramble-Forwarded-By", "x")
        .body(axum::body::Body::from(vec![b' '; JSON_BYTES + 1]))
        .expect("a valid request");
    assert_eq!(world.node(3).request(request).await.status, 421, "the body is not read");
}

#[tokio::test]
async fn web_sites_cannot_use_the_api() {
    let world = World::new(1);
    create(&world.node(1), &web()).await;
    for (method, path) in [("POST", "/bramble/power/off"), ("DELETE", "/services/web")] {
        let request = axum::http::Request::builder().method(method).uri(path);
        let request = request.header("Origin", "https://example.org");
        let request = request.body(axum::body::Body::empty()).expect("a valid request");
        assert_eq!(world.node(1).request(request).await.status, 403, "{method} {path}");
    }
    assert_eq!(world.node(1).get("/services/web").await.status, 200);
    // Non-browser WebSocket clients also send an origin.
    for (origin, status) in [("http://localhost", 404), ("http://localhost:8000", 403)] {
        let request = axum::http::Request::get("/containers/none/attach/ws");
        let request = request.header("Origin", origin).header("Upgrade", "websocket");
        let request = request.body(axum::body::Body::empty()).expect("a valid request");
        assert_eq!(world.node(1).request(request).await.status, status, "{origin}");
    }
}

#[tokio::test]
async fn without_a_quorum_reads_report_their_age_and_writes_fail_immediately() {
    let world = World::new(3);
    create(&world.node(1), &web()).await;
    world.set_leader(None);
    let lookups = world.leader_lookups();
    let listed = world.node(2).get("/services").await;
    assert_eq!(listed.status, 503, "task placement is unknown");
    let read = world.node(2).get("/services/web").await;
    assert_eq!((read.status, &read.json()["Spec"]["Name"]), (200, &json!("web")));
    let age = read.headers["Bramble-State-Age"].to_str().expect("valid UTF-8");
    assert!(age.parse::<u64>().is_ok_and(|age| age < 60), "{age}");
    let refused = world.node(2).delete("/services/web").await;
    assert_eq!(refused.status, 503);
    let message = refused.message();
    assert!(message.starts_with("The swarm does not have a leader."), "{message}");
    assert!(message.contains("no quorum: 1 of 3 managers reachable"), "{message}");
    assert_eq!(world.leader_lookups(), lookups + 3, "no request waited for a leader");
    let own = world.node(2).get("/bramble/board").await.json();
    assert_eq!((&own["leader"], &own["consensus"]["has_quorum"]), (&Value::Null, &json!(false)));
    assert_eq!(own["problems"], json!(["there is no network cable"]));
    assert_eq!((&own["profile"], &own["boot"]["kernel_ms"]), (&json!("rpi4"), &json!(900)));
}

#[tokio::test]
async fn a_removed_node_refuses_requests_before_it_notices_the_loss_of_its_leader() {
    let world = World::new(2);
    create(&world.node(1), &web()).await;
    world.add_node(2, FakeNode { is_removed: true, ..FakeNode::new(2) });
    world.disconnect(1);
    let node = world.node(2);
    let responses =
        [node.get("/nodes").await, node.get("/services").await, node.delete("/services/web").await];
    for response in responses {
        assert_eq!(response.status, 503);
        assert!(
            response.message().contains("docker swarm leave --force"),
            "{}",
            response.message()
        );
    }
}

#[tokio::test]
async fn a_change_waits_for_the_next_leader_when_the_old_one_is_lost() {
    let world = World::new(3);
    world.disconnect(1);
    let client = world.node(2);
    let election = async {
        world.wait_for_failed_dial().await;
        world.set_leader(Some(3));
    };
    let spec = web();
    let (created, ()) = tokio::join!(client.post("/services/create", &spec), election);
    assert_eq!(created.status, 201);
}

#[tokio::test]
async fn oversized_and_invalid_json_bodies_are_rejected() {
    let world = World::new(1);
    let node = world.node(1);
    let large = node.send("POST", "/services/create", vec![b' '; JSON_BYTES + 1]).await;
    assert_eq!(large.status, 400);
    assert!(large.message().contains("longer than"), "{}", large.message());
    let broken = node.send("POST", "/services/create", b"{\"Name\":".to_vec()).await;
    assert!(
        broken.message().starts_with("invalid JSON in the request body"),
        "{}",
        broken.message()
    );
    let request = axum::http::Request::post("/services/create")
        .header("Content-Type", "text/plain")
        .body(axum::body::Body::from("{}"))
        .expect("a valid request");
    assert_eq!(node.request(request).await.status, 400);
}

#[tokio::test]
async fn unsupported_docker_endpoints_return_501() {
    let world = World::new(1);
    let response = world.node(1).post("/plugins/pull", &json!({})).await;
    assert_eq!(response.status, 501);
    assert!(response.message().contains("does not support"), "{}", response.message());
    let response = world.node(1).get("/bogus").await;
    assert_eq!((response.status, &*response.message()), (404, "page not found: GET /bogus"));
    assert_eq!(world.node(1).get("/volumes").await.json()["Volumes"], json!([]));
}
