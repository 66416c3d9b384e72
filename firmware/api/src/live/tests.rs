use std::{sync::Arc, time::Duration};

use bramble_control::live;
use serde_json::{Value, json};

use crate::fixture::{World, node_id};

#[tokio::test]
async fn a_viewer_gets_a_snapshot_and_then_changes() {
    let world = World::new(2);
    // A follower proxies the leader's stream.
    let mut lines = world.node(2).follow("/bramble/live").await;
    let first: Value =
        serde_json::from_str(&lines.line().await.expect("read a line")).expect("valid JSON");
    let node = format!("board {}", node_id(1));
    assert_eq!(first["put"][&node]["role"], "leader", "{first}");
    let spec = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "whoami"}}});
    let created = world.node(1).post("/services/create", &spec).await;
    assert_eq!(created.status, 201, "{}", created.json());
    let service_name = async {
        loop {
            let line: Value = serde_json::from_str(&lines.line().await.expect("read a line"))
                .expect("valid JSON");
            let put = line["put"].as_object().expect("a JSON object").clone();
            assert!(!put.contains_key(&node), "an unchanged node was resent: {line}");
            if let Some((_, service)) = put.iter().find(|(key, _)| key.starts_with("service ")) {
                return service["name"].clone();
            }
        }
    };
    let name = tokio::time::timeout(Duration::from_secs(30), service_name)
        .await
        .expect("the service is reported");
    assert_eq!(name, "web");
}

#[tokio::test]
async fn rendering_stops_without_viewers() {
    let world = World::new(1);
    let control = world.control(1);
    let idle = Arc::strong_count(&control);
    let viewers = [live::follow(&control), live::follow(&control)];
    assert_eq!(Arc::strong_count(&control), idle + 1, "one task renders for both");
    drop(viewers);
    let stopped = async {
        while Arc::strong_count(&control) > idle {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), stopped).await.expect("the render task stops");
}

#[tokio::test]
async fn an_idle_live_view_sends_heartbeats() {
    let world = World::new(1);
    let mut lines = world.node(1).follow("/bramble/live").await;
    let heartbeat =
        async { while !lines.line().await.expect("read a line").contains(r#""put":{}"#) {} };
    tokio::time::timeout(Duration::from_secs(30), heartbeat).await.expect("a heartbeat");
}
