use std::fs;

use serde_json::{Value, json};

use crate::fixture::{TestResponse, World, create, unique};

const MOUNTS: &str = "/Spec/TaskTemplate/ContainerSpec/Mounts";

fn web(volumes: &str) -> String {
    format!("services:\n  web: {{image: whoami, volumes: [{volumes}]}}\n")
}

async fn send(world: &World, query: &str, compose: &str, files: &[&str]) -> TestResponse {
    let files: Value = files.iter().map(|path| (*path, "eA==")).collect();
    let body = json!({"Compose": compose, "Files": files});
    world.node(1).post(unique(&format!("/bramble/stacks/shop{query}")), &body).await
}

async fn accepted(world: &World, query: &str, compose: &str, files: &[&str]) -> Value {
    let response = send(world, query, compose, files).await;
    assert_eq!(response.status, 200, "{}", response.message());
    response.json()
}

/// The plan for a Compose file, or the reason for its refusal.
async fn assert_plan(world: &World, compose: &str, status: u16, expected: &str) {
    let response = send(world, "?dry-run=1", compose, &[]).await;
    let text = response.json().to_string();
    assert!(response.status == status && text.contains(expected), "{compose}: {text}");
}

/// `VOLUME:SUBPATH` for each mount of `shop_web`.
async fn mounts(world: &World) -> Vec<String> {
    let service = world.node(1).get(unique("/services/shop_web")).await.json();
    let describe = |mount: &Value| {
        let parts = [&mount["Source"], &mount["VolumeOptions"]["Labels"]["bramble.subpath"]];
        parts.map(|part| part.as_str().unwrap_or_default()).join(":")
    };
    service.pointer(MOUNTS).and_then(Value::as_array).into_iter().flatten().map(describe).collect()
}

/// A service as `docker stack deploy` sends it.
fn from_docker(kind: &str, source: &str) -> Value {
    let mounts = json!([{"Type": kind, "Source": source, "Target": "/data"}]);
    json!({
        "Name": unique("shop_web"), "Labels": {"com.docker.stack.namespace": unique("shop")},
        "TaskTemplate": {"ContainerSpec": {"Image": "whoami", "Mounts": mounts}},
    })
}

async fn update(world: &World, spec: &Value) -> TestResponse {
    let service = world.node(1).get(unique("/services/shop_web")).await.json();
    let path =
        format!("/services/{}/update?version={}", unique("shop_web"), service["Version"]["Index"]);
    world.node(1).post(&path, spec).await
}

fn leave_data(world: &World, node: u8, path: &str) {
    let directory = world.control(node).engine.supervisor().layout().paths().join(path);
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("row"), "1").unwrap();
}

#[tokio::test]
async fn nested_paths_share_a_volume_across_deployments() {
    let world = World::new(1);
    let compose = web("./data/sub:/a, ./data:/b, data:/c") + "volumes: {data: {}}";
    accepted(&world, "", &compose, &[]).await;
    assert_eq!(
        mounts(&world).await,
        [unique("shop.data:sub"), unique("shop.data:"), unique("shop_data:")]
    );
    accepted(&world, "", &web("./data/x/y:/a"), &[]).await;
    assert_eq!(mounts(&world).await, [unique("shop.data:x/y")]);
    assert_plan(&world, &web("./:/all"), 400, "contains ./data, whose data is in volume").await;
    assert_plan(&world, &web("../:/all, ./new:/a"), 400, "would be separate volumes").await;
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn only_writable_content_gets_a_volume() {
    let world = World::new(1);
    let compose = web("./html:/html:ro, ../shared.conf:/conf:ro, ./state:/state");
    let files = ["html/a/index.html", "../shared.conf", "state"];
    let mut plan = accepted(&world, "?dry-run=1", &compose, &files).await;
    // Only a dry run lists the volumes to which data can be supplied.
    let data = plan.as_object_mut().unwrap().remove("Data").unwrap();
    assert_eq!(data[0]["Volume"], json!(unique("shop.state")));
    assert!(world.control(1).images.list().is_empty(), "a dry run uploads nothing");
    assert_eq!(accepted(&world, "", &compose, &files).await, plan);
    assert_eq!(mounts(&world).await, [":", unique("shop.state:state")]);
    for files in [&files[..], &["../shared.conf"]] {
        assert_eq!(accepted(&world, "", &compose, files).await["Changes"], json!([]));
    }
    assert_plan(&world, &compose, 400, "../shared.conf was not found").await;
    let changed = send(&world, "", &compose, &["../shared.conf", "state/a"]).await;
    assert!(changed.message().contains("holds a file"), "{}", changed.message());
}

#[tokio::test]
async fn the_directory_of_a_removed_stack_is_adopted_only_if_it_is_certain() {
    let (world, compose) = (World::new(2), web("./data:/data"));
    leave_data(&world, 1, "stacks/other/data");
    assert_plan(&world, &compose, 200, "starts as an empty directory").await;
    leave_data(&world, 2, unique("laptop/project/data"));
    assert_plan(&world, &compose, 400, unique("/laptop/project/data on ")).await;
    leave_data(&world, 2, unique("stacks/shop/data"));
    assert_plan(&world, &compose, 200, unique("volume shop.data adopts the data in")).await;
    leave_data(&world, 1, unique("stacks/shop/data"));
    assert_plan(&world, &compose, 400, unique("bramble volume create shop.data --node NODE")).await;
}

#[tokio::test]
async fn a_stack_does_not_start_empty_while_a_node_cannot_be_searched() {
    let (world, compose) = (World::new(2), web("./data:/data"));
    leave_data(&world, 2, unique("stacks/shop/data"));
    world.disconnect(2);
    assert_plan(
        &world,
        &compose,
        400,
        unique("start empty with `bramble volume create shop.data`"),
    )
    .await;
    world
        .control(1)
        .engine
        .volumes()
        .create(unique("shop.data"), [].into(), [].into())
        .await
        .unwrap();
    accepted(&world, "", &compose, &[]).await;
    assert_plan(&world, &web("./data:/data, ./cache:/cache"), 200, "was not searched").await;
}

#[tokio::test]
async fn the_directory_that_a_task_runs_on_is_adopted() {
    let (world, compose) = (World::new(2), web("./data:/data"));
    let service = create(&world.node(1), &from_docker("bind", unique("/laptop/data"))).await;
    leave_data(&world, 1, unique("laptop/data"));
    leave_data(&world, 2, unique("laptop/data"));
    assert_plan(&world, &compose, 400, "may have data from an earlier deployment").await;
    world.run_task(service, 1, 2);
    let location =
        world.control(2).engine.supervisor().layout().paths().join(unique("laptop/data"));
    assert_plan(&world, &compose, 200, &format!("adopts the data in {}", location.display())).await;
    world.disconnect(2);
    assert_plan(&world, &compose, 400, "that is unavailable").await;
}

#[tokio::test]
async fn another_client_cannot_separate_a_service_from_its_data() {
    let world = World::new(1);
    accepted(&world, "", &web("./data:/data, /cache"), &[]).await;
    let anonymous = mounts(&world).await.remove(1);
    assert!(anonymous.starts_with(unique("shop_web.cache--")), "{anonymous}");
    let mut spec = from_docker("bind", unique("/laptop/data"));
    assert!(update(&world, &spec).await.message().contains(unique("is in shop.data")));
    spec["Labels"]["bramble.new-bind"] = unique("/laptop/data").into();
    assert_eq!(update(&world, &spec).await.status, 200);
    assert_eq!(mounts(&world).await, [unique("/laptop/data:"), &anonymous]);
    let moved = update(&world, &from_docker("bind", unique("/desktop/data"))).await;
    assert!(moved.message().contains(unique("is in /laptop/data")));
}

#[tokio::test]
async fn external_volumes_and_driver_options_are_checked_on_all_nodes() {
    let world = World::new(2);
    let with = |volume: &str| format!("{}volumes: {{nas: {{name: nas, {volume}}}}}", web("nas:/a"));
    assert_plan(&world, &with("external: true"), 400, "external volume nas not found").await;
    let refused = world.node(1).post("/services/create", &from_docker("volume", "nas")).await;
    assert!(refused.message().contains("external volume nas not found"));
    let options = |size| json!({"type": "tmpfs", "device": "tmpfs", "o": size});
    let stored = serde_json::from_value(options("size=2m")).unwrap();
    world.control(2).engine.volumes().create("nas", [].into(), stored).await.unwrap();
    accepted(&world, "", &with("external: true"), &[]).await;
    accepted(&world, "", &with(&format!("driver_opts: {}", options("size=2m"))), &[]).await;
    let larger = with(&format!("driver_opts: {}", options("size=8m")));
    for compose in [&larger, &with("labels: {}")] {
        assert_plan(&world, compose, 400, "different driver options").await;
    }
    let mut spec = from_docker("volume", "nas");
    spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"] =
        json!({"DriverConfig": {"Options": options("size=8m")}});
    assert_eq!(update(&world, &spec).await.status, 409);
    world.node(1).delete(unique("/bramble/stacks/shop")).await;
    accepted(&world, "", &larger, &[]).await;
}

#[tokio::test]
async fn the_plan_orders_connected_services_and_warns() {
    let compose = "
services:
  a: {image: whoami, volumes: [./one:/one], labels: {bramble.backup: '@daily'}}
  b: {image: whoami, volumes: [./one:/one, ./two:/two]}
  c: {image: whoami, volumes: [./two:/two], deploy: {placement: {constraints: [node.role==manager]}}}
  d: {image: whoami, volumes: [./own:/own, 'slot:/slot'], deploy: {replicas: 2}}
volumes: {slot: {name: 'db-{{.Task.Slot}}'}}
";
    let plan = accepted(&World::new(1), "", compose, &[]).await;
    let names: Vec<_> = plan["Changes"].as_array().unwrap().iter().map(|it| &it["Name"]).collect();
    assert_eq!(
        names,
        [
            unique("shop_default"),
            unique("shop_c"),
            unique("shop_b"),
            unique("shop_a"),
            unique("shop_d")
        ]
    );
    let warnings = plan["Warnings"].to_string();
    assert!(warnings.contains(unique("shop_d: the service gets one copy per node of shop.own:")));
    assert!(
        warnings.contains(unique("shop_a: label `bramble.backup` has no effect on a container"))
    );
}
