use serde_json::{Value, json};

use crate::fixture::{World, create, node_id, with};

async fn why(world: &std::sync::Arc<World>, name: &str) -> Value {
    let response = world.node(2).get(&format!("/bramble/why?of={name}")).await;
    assert_eq!(response.status, 200, "{}", String::from_utf8_lossy(&response.body));
    response.json()
}

#[tokio::test]
async fn services_tasks_and_nodes_are_explained_by_name_or_id() {
    let world = World::new(2);
    let service = create(&world.node(1), &with("/Name", json!("web"))).await;
    let task = world.run_task(service, 1, 1);
    for (name, kind, id) in [
        ("web".to_owned(), "service", service.to_string()),
        (service.to_string(), "service", service.to_string()),
        ("web.1".to_owned(), "task", task.to_string()),
        (task.to_string(), "task", task.to_string()),
        (format!("web.1.{task}"), "task", task.to_string()),
        ("board2".to_owned(), "board", node_id(2).to_string()),
        (node_id(2).to_string(), "board", node_id(2).to_string()),
    ] {
        let body = why(&world, &name).await;
        assert_eq!((&body["kind"], &body["id"]), (&json!(kind), &json!(id)), "{name}: {body}");
        assert!(body["answer"].as_str().is_some_and(|response| response.ends_with('.')), "{body}");
    }
    for (path, status) in [("?of=wbe", 404), ("", 200), ("?of=", 200)] {
        let response = world.node(1).get(&format!("/bramble/why{path}")).await;
        assert_eq!(response.status, status, "{path}");
    }
}

#[tokio::test]
async fn quorum_loss_is_reported_first() {
    let world = World::new(3);
    create(&world.node(1), &with("/Name", json!("web"))).await;
    world.set_leader(None);
    let body = why(&world, "web").await;
    assert_eq!((&body["is_fine"], &body["facts"][0]["about"]), (&json!(false), &json!("cluster")));
}

#[tokio::test]
async fn a_stack_is_explained_by_its_services() {
    let world = World::new(2);
    create(&world.node(1), &with("/Labels", json!({"com.docker.stack.namespace": "shop"}))).await;
    let stack = why(&world, "shop").await;
    assert_eq!(stack["answer"], "Stack shop has 0 of 1 services in the desired state.");
    assert_eq!((&stack["kind"], &stack["facts"][0]["about"]), (&json!("stack"), &json!("web")));
}
