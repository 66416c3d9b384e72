use std::collections::BTreeSet;

use bramble_agent::LocalContainer;
use bramble_cluster::{NetworkId, TaskId, Timestamp};
use serde_json::json;

use super::listed::Listed;
use crate::fixture::{
    FakeBoard, World,
    containers::{ended, running},
};

#[tokio::test]
async fn containers_are_those_of_the_board() {
    let world = World::new(1);
    let containers = vec![running(), ended()];
    world.add_board(1, FakeBoard { containers, ..FakeBoard::new(1) });
    let board = world.board(1);
    let shown = board.get("/containers/json").await.json();
    assert_eq!(shown.as_array().map(Vec::len), Some(1));
    let name = format!("/web.1.{}", TaskId::from_random(1));
    assert_eq!((&shown[0]["Names"][0], &shown[0]["State"]), (&json!(name), &json!("running")));
    assert_eq!(shown[0]["Labels"]["com.docker.swarm.service.name"], "web");
    let places = json!({"ingress": {
        "NetworkID": NetworkId::from_random(7).to_string(),
        "EndpointID": TaskId::from_random(1).to_string(),
        "Aliases": [],
        "IPAddress": "10.0.4.9",
        "IPPrefixLen": 16,
    }});
    assert_eq!(shown[0]["NetworkSettings"]["Networks"], places);
    let all = board.get("/containers/json?all=1").await.json();
    assert_eq!(all.as_array().map(Vec::len), Some(2));
    let info = board.get("/info").await.json();
    assert_eq!((&info["ContainersRunning"], &info["ContainersStopped"]), (&json!(1), &json!(1)));
}

#[test]
fn a_container_says_for_how_long_it_is_what_it_is() {
    let status = |container: LocalContainer, now| {
        Listed::of_task(&Default::default(), container).to_json(Timestamp::from_millis(now))["Status"].clone()
    };
    assert_eq!(status(running(), 15_000), "Up 5 seconds");
    assert_eq!(status(running(), 5_000), "Up Less than a second", "clocks may jump");
    assert_eq!(status(ended(), 100_000), "Exited (3) About a minute ago");
}

#[test]
fn a_task_shows_the_ports_that_its_image_names_while_it_runs() {
    let ports = |container: LocalContainer| {
        let exposed = BTreeSet::from(["80/tcp".to_owned()]);
        let listed = Listed::of_task(&Default::default(), container).exposing(&exposed);
        listed.to_json(Timestamp::from_millis(15_000))["Ports"].clone()
    };
    assert_eq!(ports(running()), json!([{"PrivatePort": 80, "Type": "tcp"}]));
    assert_eq!(ports(ended()), json!([]));
}
