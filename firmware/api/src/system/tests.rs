use serde_json::json;

use crate::fixture::{World, node_id};

#[tokio::test]
async fn ping_returns_dockers_headers() {
    let world = World::new(1);
    let response = world.node(1).send("HEAD", "/_ping", Vec::new()).await;
    assert_eq!(response.status, 200);
    assert_eq!(response.headers["Api-Version"], "1.47");
    assert_eq!(response.headers["Ostype"], "linux");
    assert_eq!(response.headers["Swarm"], "active/manager");
    assert_eq!(world.node(1).get("/_ping").await.body, b"OK");
}

#[tokio::test]
async fn info_reports_cluster_totals() {
    let world = World::new(3);
    let info = world.node(2).get("/info").await.json();
    assert_eq!(info["Name"], "board2");
    assert_eq!(info["Swarm"]["NodeID"], node_id(2).to_string());
    assert_eq!(info["Swarm"]["LocalNodeState"], "active");
    assert_eq!(info["Swarm"]["ControlAvailable"], true);
    assert_eq!((&info["Swarm"]["Nodes"], &info["Swarm"]["Managers"]), (&json!(3), &json!(3)));
    assert_eq!(info["Swarm"]["Cluster"]["Spec"]["Raft"]["HeartbeatTick"], 1);
    assert!(info["Swarm"]["Cluster"].get("JoinTokens").is_none(), "tokens are secrets");
    let version = world.node(2).get("/version").await.json();
    assert_eq!((&version["ApiVersion"], &version["Arch"]), (&json!("1.47"), &json!("arm64")));
    assert_eq!(version["Platform"]["Name"], "Bramble");
}
