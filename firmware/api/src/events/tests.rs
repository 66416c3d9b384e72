use bramble_cluster::{Command, NodeState, Version};
use serde_json::{Value, json};

use crate::fixture::{StreamingResponse, World, create, node_id, web};

async fn next(events: &mut StreamingResponse) -> Value {
    let line = events.line().await.expect("the stream continues");
    serde_json::from_str(&line).expect("valid JSON")
}

#[tokio::test]
async fn new_events_are_streamed() {
    let world = World::new(2);
    let past = world.node(1).get("/events?until=1000").await;
    assert!(past.body.is_empty(), "no history is kept");
    let mut events = world.node(1).follow("/events").await;
    let id = create(&world.node(1), &web()).await;
    let created = next(&mut events).await;
    assert_eq!((&created["Type"], &created["Action"]), (&json!("service"), &json!("create")));
    assert_eq!(created["Actor"], json!({"ID": id.to_string(), "Attributes": {"name": "web"}}));
    world.apply(vec![Command::SetNodeState {
        id: node_id(2),
        version: Version(0),
        state: NodeState::Down,
        message: "cable".to_owned(),
    }]);
    let lost = next(&mut events).await;
    assert_eq!((&lost["Type"], &lost["Action"]), (&json!("node"), &json!("update")));
    assert_eq!(
        lost["Actor"]["Attributes"],
        json!({"name": "board2", "state.old": "ready", "state.new": "down"})
    );
    world.apply(vec![Command::RemoveService { id }]);
    assert_eq!(next(&mut events).await["Action"], "remove");
}

#[tokio::test]
async fn events_are_filtered_by_type_and_name() {
    let world = World::new(1);
    let filters = "%7B%22type%22:[%22service%22],%22service%22:[%22other%22]%7D";
    let mut events = world.node(1).follow(&format!("/events?filters={filters}")).await;
    create(&world.node(1), &web()).await;
    let mut other = web();
    other["Name"] = json!("other");
    let id = create(&world.node(1), &other).await;
    assert_eq!(next(&mut events).await["Actor"]["ID"], id.to_string());
}

#[tokio::test]
async fn past_events_are_returned_when_until_has_passed() {
    let world = World::new(1);
    let node = world.node(1);
    assert_eq!(node.post("/networks/create", &json!({"Name": "home"})).await.status, 201);
    let now = jiff::Timestamp::now();
    let until = format!("{}.{:09}", now.as_second(), now.subsec_nanosecond());
    let event = node.get(&format!("/events?since=1&until={until}")).await.json();
    assert_eq!((&event["Type"], &event["Action"]), (&json!("network"), &json!("create")));
}
