use serde_json::json;

use crate::fixture::{World, create, with};

#[tokio::test]
async fn a_loss_is_rehearsed_and_changes_nothing() {
    let world = World::new(3);
    let service = create(&world.node(1), &with("/Name", json!("web"))).await;
    world.run_task(service, 1, 1);
    world.run_task(service, 2, 2);
    let before = world.state();
    let send = |query: &'static str| {
        let node = world.node(2);
        async move { node.get(&format!("/bramble/rehearsal{query}")).await }
    };
    let response = send("?lose=board2").await;
    assert_eq!(response.status, 200, "{}", String::from_utf8_lossy(&response.body));
    let body = response.json();
    assert_eq!(body["moves"], json!([{"task": "web.2", "from": "board2", "to": "board3"}]));
    assert_eq!(
        body["answer"],
        "Without board2 1 task would be rescheduled. 2 of 3 managers would be left, which is \
         enough for a quorum."
    );
    let body = send("?lose=board2&lose=board3").await.json();
    assert_eq!((&body["has_quorum"], &body["is_fine"]), (&json!(false), &json!(false)), "{body}");
    assert_eq!(send("").await.status, 400);
    assert_eq!(send("?lose=board9").await.status, 404);
    assert_eq!(*world.state(), *before);
}

#[tokio::test]
async fn no_service_survives_the_loss_of_the_only_node() {
    let world = World::new(1);
    let service = create(&world.node(1), &with("/Name", json!("web"))).await;
    world.run_task(service, 1, 1);
    let reason = "Without board1, no node is left to run it.";
    assert_eq!(
        world.node(1).get("/bramble/survival").await.json(),
        json!([{"service": service.to_string(), "verdict": "stops", "reason": reason}])
    );
}
