use std::sync::Arc;

use bramble_cluster::{Command, format::SchemaCapabilities};
use serde_json::{Value, json};

use crate::fixture::{World, admission, create, with};

const SETTINGS: &str = "/bramble/ingress/settings";

fn updated() -> Arc<World> {
    let world = World::new(2);
    for mut node in [1, 2].map(admission) {
        node.description.capabilities = SchemaCapabilities::own().clone();
        world.apply(vec![Command::AdmitNode(Box::new(node))]);
    }
    world
}

fn routed(name: &str) -> Value {
    let mut spec = with("/Labels", json!({"bramble.ingress": "Photos.local:2283"}));
    spec["Name"] = json!(name);
    spec
}

#[tokio::test]
async fn a_route_is_listed_and_a_second_claim_is_refused_even_with_older_nodes() {
    for (world, state) in [(updated(), "starting"), (World::new(2), "blocked")] {
        let node = world.node(2);
        create(&node, &routed("photos")).await;
        let refusal = node.post("/services/create", &routed("other")).await;
        assert!(refusal.message().contains("already routed to service photos"));
        let status = node.get("/bramble/ingress").await.json();
        assert_eq!(status["Routes"][0]["Url"], "http://photos.local");
        assert_eq!(status["Routes"][0]["State"], state);
        let why = node.get("/bramble/why?of=photos").await.json().to_string();
        assert!(why.contains("http://photos.local") && why.contains(state), "{why}");
    }
}

#[tokio::test]
async fn settings_change_one_at_a_time_and_invalid_ones_change_nothing() {
    let world = updated();
    let node = world.node(2);
    for valid in [json!({"HttpPort": 8080}), json!({"TrustedSubnets": ["192.168.1.1"]})] {
        assert_eq!(node.post(SETTINGS, &valid).await.status, 200);
    }
    for invalid in [
        json!({"HttpsPort": 8080}),
        json!({"HttpPort": 70_000}),
        json!({"HttpPort": 81, "TrustedSubnets": ["lan"]}),
        json!({"Image": "not an image"}),
        json!({"Port": 81}),
        json!({"TrustedProxies": ["0.0.0.0/0"]}),
    ] {
        assert_eq!(node.post(SETTINGS, &invalid).await.status, 400, "{invalid}");
    }
    let expected = json!({
        "Image": "caddy:2.11.2", "HttpPort": 8080, "HttpsPort": 443, "TrustedSubnets": ["192.168.1.1/32"],
    });
    assert_eq!(node.get(SETTINGS).await.json(), expected);
}
