use bramble_cluster::TaskState;
use serde_json::json;

use crate::fixture::{World, create, node_id, web};

#[tokio::test]
async fn the_overview_includes_all_nodes_and_their_sensor_readings() {
    let world = World::new(3);
    let id = create(&world.node(1), &web()).await;
    let task = world.run_task(id, 1, 2);
    let overview = world.node(3).get("/bramble/cluster").await.json();
    assert_eq!(overview["consensus"]["leader"], node_id(1).to_string());
    assert_eq!(overview["consensus"]["term"], 3);
    assert_eq!(overview["nodes"][0]["role"], "leader");
    assert_eq!(overview["nodes"][0]["vitals"]["temperature_celsius"], 48.3);
    assert_eq!(overview["nodes"][1]["tasks_running"], 1);
    assert_eq!(
        overview["services"][0],
        json!({
            "id": id.to_string(), "name": "web", "running": 1, "desired": 2,
        })
    );
    let readings = world.node(2).get("/bramble/vitals").await.json();
    assert_eq!(readings[node_id(1).to_string()]["temperature_celsius"], 48.3);
    let state = world.node(2).get("/bramble/state").await.json();
    assert_eq!(state["tasks"][0]["ID"], task.to_string());
    assert_eq!(state["images"][0]["Holders"], json!([node_id(1).to_string()]));
    world.report(task, 2, TaskState::Failed);
    let overview = world.node(3).get("/bramble/cluster").await.json();
    assert_eq!(overview["nodes"][1]["tasks_running"], 0);
}
