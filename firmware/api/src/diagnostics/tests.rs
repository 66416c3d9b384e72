use axum::{body::Body, http::Request};
use bramble_control::peer::READ_ONLY;

use super::*;
use crate::fixture::{World, node_id};

#[tokio::test]
async fn the_named_node_responds_without_a_leader() {
    let world = World::new(3);
    world.set_leader(None);
    let path = "/bramble/node/logs?node=board3&source=kernel&follow=1&tail=7&since=1.5";
    let line = world.node(1).get(path).await.json();
    let (source, since) = (NodeLogSource::Kernel, Duration::from_millis(1_500));
    let query = NodeLogQuery { source, follow: true, tail: Some(7), since };
    assert_eq!(line, serde_json::json!({"time": "3", "text": format!("{query:?}")}));

    let path = format!("/bramble/node/diagnostics?node={}", node_id(2));
    let report: NodeReport = serde_json::from_slice(&world.node(1).get(&path).await.body).unwrap();
    assert_eq!(report.hostname, "board2");
    assert!(report.metrics.contains("node_load1") && !report.metrics.contains("container_label"));
}

#[tokio::test]
async fn invalid_queries_name_the_parameter() {
    let node = World::new(1).node(1);
    for (query, status, message) in [
        ("source=syslog", 400, "invalid source: expected daemon, kernel or panic"),
        ("tail=-1", 400, "invalid tail: expected a number or all"),
        ("since=noon", 400, "invalid since `noon`: expected a Unix timestamp"),
        ("node=pi-9", 404, "node pi-9 not found"),
        ("node=", 404, "node  not found"),
    ] {
        let response = node.get(&format!("/bramble/node/logs?{query}")).await;
        assert_eq!((response.status, response.message().as_str()), (status, message));
    }
}

#[tokio::test]
async fn read_only_credentials_are_refused() {
    let node = World::new(1).node(1);
    for path in ["/bramble/node/logs", "/bramble/node/diagnostics"] {
        let request = Request::get(path).header(READ_ONLY, "1").body(Body::empty()).unwrap();
        assert_eq!(node.request(request).await.status, 403, "{path}");
    }
}
