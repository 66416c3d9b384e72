use serde_json::json;

use crate::fixture::{FakeNode, World, containers::running, create, node_id, with};

async fn text(world: &std::sync::Arc<World>, number: u8, path: &str) -> String {
    let response = world.node(number).get(path).await;
    assert_eq!(response.status, 200, "{path}");
    String::from_utf8(response.body.to_vec()).expect("valid UTF-8")
}

#[tokio::test]
async fn nodes_export_their_metrics_and_the_leader_adds_the_clusters() {
    let world = World::new(2);
    world.add_node(2, FakeNode { containers: vec![running()], ..FakeNode::new(2) });
    create(&world.node(1), &with("/Name", json!("web"))).await;
    let (leader, other) = (text(&world, 1, "/metrics").await, text(&world, 2, "/metrics").await);
    assert!(leader.contains("\nswarm_manager_leader 1\n"), "{leader}");
    assert!(leader.contains("\nbramble_service_tasks_desired{service_name=\"web\"} 2\n"));
    assert!(other.contains("\nswarm_manager_leader 0\n") && !other.contains("swarm_manager_nodes"));
    assert!(other.contains("\ncontainer_last_seen{id=\"/docker/"), "{other}");
    assert!(other.contains("container_label_com_docker_swarm_service_name=\"web\""), "{other}");
    assert_eq!(
        text(&world, 1, "/metrics?node=board2").await.lines().count(),
        other.lines().count()
    );
}

#[tokio::test]
async fn nodes_can_be_scraped_together_or_discovered() {
    let world = World::new(3);
    let all = text(&world, 2, "/metrics/cluster").await;
    for node in ["board1", "board2", "board3"] {
        let line = format!("\nnode_load1{{instance=\"{node}\"}} ");
        assert!(all.contains(&line), "{node}: {all}");
    }
    assert_eq!(all.matches("# TYPE node_load1 gauge").count(), 1);
    let targets = world.node(1).get("/metrics/targets").await.json();
    assert_eq!(targets.as_array().map(Vec::len), Some(3));
    assert_eq!(
        targets[1],
        json!({
            "targets": ["10.0.0.2:2376"],
            "labels": {
                "instance": "board2",
                "__metrics_path__": "/metrics",
                "__meta_bramble_node_id": node_id(2).to_string(),
            },
        })
    );
}
