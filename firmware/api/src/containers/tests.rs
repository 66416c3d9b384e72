use std::collections::BTreeSet;

use bramble_agent::LocalContainer;
use bramble_cluster::{NetworkId, TaskId, Timestamp};
use bramble_containers::anonymous_name;
use bramble_control::containers::Subject;
use bramble_images::ImageConfig;
use bramble_workload::EffectiveSpec;
use serde_json::json;

use super::listed::ListedContainer;
use crate::fixture::{
    FakeNode, World,
    containers::{exited, running},
    create, web,
};

#[tokio::test]
async fn the_list_shows_local_containers() {
    let world = World::new(1);
    let containers = vec![running(), exited()];
    world.add_node(1, FakeNode { containers, ..FakeNode::new(1) });
    let node = world.node(1);
    let inspected = node.get("/containers/json").await.json();
    assert_eq!(inspected.as_array().map(Vec::len), Some(1));
    let name = format!("/web.1.{}", TaskId::from_random(1));
    assert_eq!(
        (&inspected[0]["Names"][0], &inspected[0]["State"]),
        (&json!(name), &json!("running"))
    );
    assert_eq!(inspected[0]["Labels"]["com.docker.swarm.service.name"], "web");
    let endpoints = json!({"ingress": {
        "NetworkID": NetworkId::from_random(7).to_string(),
        "EndpointID": TaskId::from_random(1).to_string(),
        "Aliases": [],
        "IPAddress": "10.0.4.9",
        "IPPrefixLen": 16,
    }});
    assert_eq!(inspected[0]["NetworkSettings"]["Networks"], endpoints);
    let all = node.get("/containers/json?all=1").await.json();
    assert_eq!(all.as_array().map(Vec::len), Some(2));
    let info = node.get("/info").await.json();
    assert_eq!((&info["ContainersRunning"], &info["ContainersStopped"]), (&json!(1), &json!(1)));
}

#[tokio::test]
async fn the_status_includes_its_duration() {
    let control = World::new(1).control(1);
    let status = |container: LocalContainer, now| {
        let subject = Subject::task(control.engine.supervisor().layout(), container);
        ListedContainer::new(&control, &subject, crate::view::View::Node)
            .to_json(Timestamp::from_millis(now))["Status"]
            .clone()
    };
    assert_eq!(status(running(), 15_000), "Up 5 seconds");
    assert_eq!(status(running(), 5_000), "Up Less than a second", "clocks may jump");
    assert_eq!(status(exited(), 100_000), "Exited (3) About a minute ago");
}

#[tokio::test]
async fn a_task_shows_its_effective_spec() {
    let world = World::new(1);
    world.add_node(1, FakeNode { containers: vec![running(), exited()], ..FakeNode::new(1) });
    let (node, control) = (world.node(1), world.control(1));
    let image = ImageConfig {
        env: vec!["A=image".to_owned()],
        exposed_ports: BTreeSet::from(["80/tcp".to_owned()]),
        volumes: BTreeSet::from(["/data".to_owned()]),
        ..ImageConfig::default()
    };
    let spec = EffectiveSpec::default().with_image(image).unwrap();
    let layout = control.engine.supervisor().layout();
    for id in [running().status.id, exited().status.id] {
        std::fs::create_dir_all(layout.bundle(id)).unwrap();
        spec.save(layout, id).unwrap();
    }
    let listed = node.get("/containers/json?all=1").await.json();
    assert_eq!((&listed[0]["State"], &listed[0]["Ports"]), (&json!("exited"), &json!([])));
    assert_eq!(listed[1]["Ports"], json!([{"PrivatePort": 80, "Type": "tcp"}]));
    let inspected = node.get(&format!("/containers/{}/json", running().id)).await.json();
    assert_eq!(inspected["Config"]["Env"], json!(["A=image"]));
    assert_eq!(inspected["Config"]["Labels"]["com.docker.swarm.service.name"], "web");
    assert_eq!(inspected["Mounts"][0]["Name"], anonymous_name(running().status.id, 0));
}

#[tokio::test]
async fn a_slot_names_its_current_container_on_any_node() {
    let world = World::new(2);
    world.add_node(1, FakeNode { containers: vec![exited()], ..FakeNode::new(1) });
    world.add_node(2, FakeNode { containers: vec![running(), exited()], ..FakeNode::new(2) });
    world.run_task(create(&world.node(1), &web()).await, 1, 2);
    for node in [1, 2] {
        let inspected = world.node(node).get("/containers/web.1/json").await.json();
        assert_eq!(inspected["Id"], running().id.to_string());
        assert_eq!(world.node(node).get("/containers/web.2/json").await.status, 404);
    }
}
