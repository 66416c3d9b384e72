use bramble_cluster::{Command, DesiredState, NodeState, Version};
use serde_json::json;

use crate::fixture::{World, create, node_id, with};

#[tokio::test]
async fn tasks_are_counted_and_filtered() {
    let world = World::new(2);
    let node = world.node(1);
    let id = create(&node, &with("/Labels", json!({"com.docker.stack.namespace": "shop"}))).await;
    let first = world.run_task(id, 1, 1);
    world.run_task(id, 2, 2);
    let services = node.get("/services?status=true").await.json();
    assert_eq!(
        services[0]["ServiceStatus"],
        json!({"RunningTasks": 2, "DesiredTasks": 2, "CompletedTasks": 0})
    );
    assert!(node.get("/services").await.json()[0].get("ServiceStatus").is_none());
    let count = async |filters: &str| {
        let filters = filters.replace('"', "%22").replace('{', "%7B").replace('}', "%7D");
        node.get(&format!("/tasks?filters={filters}")).await.json().as_array().map_or(0, Vec::len)
    };
    assert_eq!(count(r#"{"service":["web"]}"#).await, 2);
    assert_eq!(count(r#"{"node":["board2"]}"#).await, 1);
    assert_eq!(count(r#"{"name":["web.1"]}"#).await, 1);
    assert_eq!(count(r#"{"_up-to-date":["true"]}"#).await, 2);
    assert_eq!(count(r#"{"label":["com.docker.stack.namespace=shop"]}"#).await, 2);
    assert_eq!(count(r#"{"label":["com.docker.stack.namespace=other"]}"#).await, 0);
    assert_eq!(count(r#"{"desired-state":["shutdown"]}"#).await, 0);
    world.apply(vec![Command::SetDesiredState { id: first, desired: DesiredState::Shutdown }]);
    assert_eq!(count(r#"{"desired-state":["shutdown"]}"#).await, 1);
    let task = node.get(&format!("/tasks/{first}")).await.json();
    assert_eq!((&task["Slot"], &task["Status"]["State"]), (&json!(1), &json!("running")));
    assert_eq!(task["Status"]["ContainerStatus"]["PID"], 42);
    assert_eq!(node.get("/tasks/nobody").await.message(), "task nobody not found");
    world.apply(vec![Command::SetNodeState {
        id: node_id(2),
        version: Version(0),
        state: NodeState::Down,
        message: String::new(),
    }]);
    let services = node.get("/services?status=true").await.json();
    assert_eq!(
        services[0]["ServiceStatus"]["RunningTasks"], 0,
        "one is stopping, one is on a lost node"
    );
}

#[tokio::test]
async fn a_job_task_reports_its_iteration() {
    let world = World::new(1);
    let node = world.node(1);
    let job = json!({"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}});
    let id = create(&node, &with("/Mode", job)).await;
    let task = world.run_task(id, 1, 1);
    let service = node.get("/services/web").await.json();
    let task = node.get(&format!("/tasks/{task}")).await.json();
    // `docker service create` waits only for the tasks of this job iteration.
    assert!(task["JobIteration"]["Index"].is_u64(), "{task}");
    assert_eq!(task["JobIteration"], service["JobStatus"]["JobIteration"]);
}

#[tokio::test]
async fn a_task_that_an_update_never_reached_is_up_to_date_after_rollback() {
    let world = World::new(1);
    let node = world.node(1);
    let mut spec = with("/Labels", json!({}));
    let id = create(&node, &spec).await;
    world.run_task(id, 1, 1);
    let count = async || {
        let filters = "%7B%22_up-to-date%22:%5B%22true%22%5D%7D";
        node.get(&format!("/tasks?filters={filters}")).await.json().as_array().map_or(0, Vec::len)
    };
    spec["TaskTemplate"]["ContainerSpec"]["Env"] = json!(["A=1"]);
    for (query, expected) in [("", 0), ("&rollback=previous", 1)] {
        let version = node.get("/services/web").await.json()["Version"]["Index"].clone();
        let path = format!("/services/web/update?version={version}{query}");
        assert_eq!(node.post(&path, &spec).await.status, 200);
        assert_eq!(count().await, expected, "{query}");
    }
}

#[tokio::test]
async fn a_task_is_inspected_by_name() {
    let world = World::new(2);
    let node = world.node(2);
    let task = world.run_task(create(&node, &with("/Name", json!("web"))).await, 1, 1);
    for name in ["web.1".to_owned(), format!("web.1.{task}")] {
        assert_eq!(node.get(&format!("/tasks/{name}")).await.json()["ID"], task.to_string());
    }
    assert_eq!(node.get(&format!("/tasks/web.2.{task}")).await.status, 404);
}
