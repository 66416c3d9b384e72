use serde_json::json;

use crate::fixture::{World, create, with};

#[tokio::test]
async fn a_loss_is_rehearsed_and_changes_nothing() {
    let world = World::new(3);
    let service = create(&world.node(1), &with("/Name", json!("web"))).await;
    world.run_task(service, 1, 1);
    world.run_task(service, 2, 2);
    let before = world.state();
    let ask = |query: &'static str| {
        let node = world.node(2);
        async move { node.get(&format!("/bramble/rehearsal{query}")).await }
    };
    let answer = ask("?lose=board2").await;
    assert_eq!(answer.status, 200, "{}", String::from_utf8_lossy(&answer.body));
    let told = answer.json();
    assert_eq!(told["moves"], json!([{"task": "web.2", "from": "board2", "to": "board3"}]));
    assert_eq!(
        told["answer"],
        "Without board2 1 task would be rescheduled. 2 of 3 managers would be left, which is \
         enough for a quorum."
    );
    let told = ask("?lose=board2&lose=board3").await.json();
    assert_eq!((&told["has_quorum"], &told["is_fine"]), (&json!(false), &json!(false)), "{told}");
    assert_eq!(ask("").await.status, 400);
    assert_eq!(ask("?lose=board9").await.status, 404);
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
