//! Tests of the service endpoints.

use std::sync::Arc;

use axum::{body::Body, http::Request};
use bramble_cluster::{Command, ServiceId, UpdateState, UpdateStatus, Version};
use bramble_images::Credentials;
use serde_json::{Value, json};

use crate::fixture::{World, create, web, whoami, with};

#[tokio::test]
async fn a_service_is_created_with_its_image_pinned() {
    let world = World::new(3);
    let id = create(&world.node(2), &web()).await;
    let state = world.state();
    let spec = &state.service(id).expect("the service exists").spec;
    assert_eq!(spec.task.container.image.name, "whoami:latest");
    assert_eq!(spec.task.container.image.digest, Some(whoami()));
    assert_eq!(spec.task.networks[0].target, "host");
    let inspected = world.node(3).get("/v1.47/services/web?insertDefaults=true").await.json();
    assert_eq!(inspected["ID"], id.to_string());
    assert_eq!(
        inspected["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"],
        format!("whoami:latest@{}", whoami())
    );
    let distribution = world.node(3).get("/distribution/whoami:latest/json").await.json();
    assert_eq!(distribution["Descriptor"]["digest"], whoami().to_string());
    let unnamed = create(&world.node(1), &with("/Name", json!(""))).await;
    let name = &world.state().service(unnamed).expect("the service exists").spec.name.clone();
    assert!(!name.is_empty(), "Docker also generates a name");
}

#[tokio::test]
async fn invalid_services_are_rejected_without_changes() {
    let world = World::new(1);
    let node = world.node(1);
    create(&node, &web()).await;
    let version = world.state().version();
    let container = "/TaskTemplate/ContainerSpec";
    let cases: Vec<(Value, u16, &str)> = vec![
        (web(), 409, "service web already exists"),
        (with("/Name", json!("bad name!")), 400, "bad name!"),
        (
            with("/EndpointSpec", json!({"Ports": [{"TargetPort": 80, "PublishedPort": 99_999}]})),
            400,
            "99999 is out of range: expected a port from 1 to 65535",
        ),
        (
            with("/TaskTemplate/Placement", json!({"Constraints": ["node.colour==red"]})),
            400,
            "node.colour",
        ),
        (with("/Mode/Replicated/Replicas", json!(100_000)), 400, "limit of 1000"),
        (
            with(&format!("{container}/Secrets"), json!([{"SecretName": "key"}])),
            404,
            "secret key not found",
        ),
        (
            with("/TaskTemplate/Networks", json!([{"Target": "mine"}])),
            404,
            "network mine not found",
        ),
        (with("/TaskTemplate/Networks", json!([{"Target": "ingress"}])), 400, "publishing a port"),
        (with(&format!("{container}/Image"), json!(7)), 400, "invalid type"),
        (
            with("/Mode", json!({"ReplicatedJob": {}, "Global": {}})),
            400,
            "only one service mode can be set",
        ),
    ];
    for (mut spec, status, expected) in cases {
        if status != 409 && spec["Name"] == "web" {
            spec["Name"] = json!("other");
        }
        let response = node.post("/services/create", &spec).await;
        let message = response.message();
        assert_eq!(response.status, status, "{message}");
        assert!(message.contains(expected), "`{message}` should contain `{expected}`");
    }
    assert_eq!(world.state().services().len(), 1);
    assert_eq!(world.state().version(), version, "no command was proposed");
}

#[tokio::test]
async fn a_service_waits_for_an_image_whose_registry_is_unreachable() {
    let world = World::new(1);
    let requested = with("/TaskTemplate/ContainerSpec/Image", json!("localhost:1/nginx"));
    let response = world.node(1).post("/services/create", &requested).await;
    assert_eq!(response.status, 201, "{}", String::from_utf8_lossy(&response.body));
    let warnings = response.json()["Warnings"].to_string();
    assert!(warnings.contains("registry localhost:1 cannot be reached"), "{warnings}");
    let inspected = world.node(1).get("/services/web").await.json();
    assert_eq!(
        inspected["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"],
        "localhost:1/nginx:latest"
    );
}

#[tokio::test]
async fn ignored_options_cause_warnings() {
    let world = World::new(1);
    let mut spec = web();
    spec["TaskTemplate"]["Resources"] = json!({"SwapBytes": 5});
    spec["EndpointSpec"] = json!({"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]});
    let response = world.node(1).post("/services/create", &spec).await.json();
    let warnings = response["Warnings"].to_string();
    assert!(warnings.contains("TaskTemplate.Resources.SwapBytes: it is ignored"), "{warnings}");
    assert!(warnings.contains("port 8080 is not mapped to 80"), "{warnings}");
    assert!(
        world
            .node(1)
            .post("/services/create", &with("/Name", json!("b")))
            .await
            .json()
            .get("Warnings")
            .is_none()
    );
}

#[tokio::test]
async fn a_service_is_updated_rolled_back_and_removed() {
    let world = World::new(1);
    let node = world.node(1);
    let id = create(&node, &web()).await;
    let inspected = node.get("/services/web").await.json();
    let mut spec = inspected["Spec"].clone();
    spec["Mode"]["Replicated"]["Replicas"] = json!(4);
    let path = format!("/services/{id}/update?version={}", inspected["Version"]["Index"]);
    assert_eq!(node.post(&path, &spec).await.status, 200);
    let stale = node.post(&path, &spec).await;
    assert_eq!(stale.status, 409);
    assert!(stale.message().contains("update out of sequence"), "{}", stale.message());
    let inspected = node.get("/services/web").await.json();
    assert_eq!(inspected["Spec"]["Mode"]["Replicated"]["Replicas"], 4);
    assert_eq!(inspected["PreviousSpec"]["Mode"]["Replicated"]["Replicas"], 2);
    let path = format!("/services/{id}/update?version={}", inspected["Version"]["Index"]);
    let renamed = node.post(&path, &with("/Name", json!("other"))).await;
    assert!(renamed.message().contains("cannot be renamed"), "{}", renamed.message());
    assert_eq!(node.post(&(path + "&rollback=previous"), &spec).await.status, 200);
    let inspected = node.get("/services/web").await.json();
    assert_eq!(inspected["Spec"]["Mode"]["Replicated"]["Replicas"], 2);
    assert_eq!(node.delete("/services/web").await.status, 200);
    let gone = node.delete("/services/web").await;
    assert_eq!((gone.status, &*gone.message()), (404, "service web not found"));
}

#[tokio::test]
async fn only_a_changed_specification_makes_a_version_stale() {
    let world = World::new(1);
    let node = world.node(1);
    let id = create(&node, &web()).await;
    let current = || world.state().service(id).unwrap().clone();
    let complete = || {
        let service = current();
        let status = service.update_status.clone().unwrap();
        let status = UpdateStatus { state: UpdateState::Completed, ..status };
        world.apply(vec![Command::SetUpdateStatus { id, version: service.version, status }]);
        assert!(current().version > service.version);
    };
    let update = async |version: Version, query: &str, spec: &Value| {
        node.post(&format!("/services/web/update?version={}{query}", version.0), spec).await.status
    };
    let [first, second] =
        ["A=1", "A=2"].map(|it| with("/TaskTemplate/ContainerSpec/Env", json!([it])));

    let created = current().version;
    assert_eq!(update(created, "", &first).await, 200);
    let updating = current().version;
    complete();
    assert_eq!(update(created, "", &second).await, 409);
    assert_eq!(update(Version(u64::MAX), "", &second).await, 409);
    assert_eq!(update(updating, "", &second).await, 200);

    let updating = current().version;
    complete();
    assert_eq!(update(updating, "&rollback=previous", &second).await, 200);
    assert_eq!(update(updating, "&rollback=previous", &second).await, 409);

    // Scaling does not replace the tasks, and must not be overwritten either.
    let rolling_back = current().version;
    let mut scaled = first.clone();
    scaled["Mode"]["Replicated"]["Replicas"] = json!(7);
    assert_eq!(update(rolling_back, "", &scaled).await, 200);
    assert_eq!(update(rolling_back, "", &second).await, 409);
}

#[tokio::test]
async fn the_service_list_is_never_stale() {
    let world = World::new(1);
    let node = world.node(1);
    create(&node, &with("/Name", json!("other"))).await;
    let id = create(&node, &web()).await;
    for replicas in [3, 4, 5] {
        let list = node.get("/services").await.json();
        let list = list.as_array().expect("a JSON array");
        assert_eq!(list.len(), 2);
        for service in list {
            let path = format!("/services/{}", service["ID"].as_str().expect("a valid ID"));
            assert_eq!(*service, node.get(&path).await.json());
        }
        let counted = node.get("/services?status=true&filters={%22name%22:[%22web%22]}").await;
        let counted = counted.json();
        assert_eq!(counted[0]["ID"], id.to_string());
        let replica_count = &counted[0]["Spec"]["Mode"]["Replicated"]["Replicas"];
        assert_eq!(counted[0]["ServiceStatus"]["DesiredTasks"], *replica_count);
        let path = format!("/services/{id}/update?version={}", counted[0]["Version"]["Index"]);
        let spec = with("/Mode/Replicated/Replicas", json!(replicas));
        assert_eq!(node.post(&path, &spec).await.status, 200);
    }
    assert_eq!(node.delete("/services/other").await.status, 200);
    assert_eq!(node.get("/services").await.json().as_array().map(Vec::len), Some(1));
}

#[tokio::test]
async fn rollback_none_is_an_ordinary_update() {
    let world = World::new(1);
    let node = world.node(1);
    let id = create(&node, &web()).await;
    let version = world.state().service(id).expect("the service exists").version;
    let spec = with("/Mode/Replicated/Replicas", json!(4));
    for (rollback, status, replicas) in [("next", 400, 2), ("none", 200, 4)] {
        let path = format!("/services/{id}/update?version={version}&rollback={rollback}");
        assert_eq!(node.post(&path, &spec).await.status, status);
        let inspected = node.get("/services/web").await.json();
        assert_eq!(inspected["Spec"]["Mode"]["Replicated"]["Replicas"], replicas);
    }
}

#[tokio::test]
async fn rollback_needs_a_previous_spec() {
    let world = World::new(1);
    let node = world.node(1);
    let id = create(&node, &web()).await;
    let version = world.state().service(id).expect("the service exists").version;
    let path = format!("/services/{id}/update?version={version}&rollback=previous");
    let response = node.post(&path, &web()).await;
    assert_eq!(response.status, 400);
    assert!(response.message().contains("no previous specification"), "{}", response.message());
}

/// Before networks had IDs, services referred to them by name.
#[tokio::test]
async fn a_legacy_network_reference_by_name_is_readable_and_preserved() {
    let world = World::new(1);
    let node = world.node(1);
    let id = create(&node, &web()).await;
    let mut spec = world.state().service(id).expect("the service exists").spec.clone();
    "old".clone_into(&mut spec.name);
    "ingress".clone_into(&mut Arc::make_mut(&mut spec.task).networks[0].target);
    let old = ServiceId::from_random(5);
    world.apply(vec![Command::CreateService { id: old, spec: Box::new(spec) }]);
    let before = Arc::clone(&world.state().services()[&old]);
    let inspected = node.get("/services/old").await.json();
    let target =
        inspected["Spec"]["TaskTemplate"]["Networks"][0]["Target"].as_str().expect("a valid name");
    let network = node.get(&format!("/networks/{target}?scope=swarm")).await.json();
    assert_eq!((&network["Name"], &network["Ingress"]), (&json!("ingress"), &json!(true)));
    let mut spec = inspected["Spec"].clone();
    spec["Mode"]["Replicated"]["Replicas"] = json!(3);
    let path = format!("/services/old/update?version={}", inspected["Version"]["Index"]);
    let updated = node.post(&path, &spec).await;
    assert_eq!(updated.status, 200, "{}", String::from_utf8_lossy(&updated.body));
    let after = Arc::clone(&world.state().services()[&old]);
    assert_ne!(after.version, before.version);
    assert_eq!(after.spec_version, before.spec_version, "its tasks keep running");
}

#[tokio::test]
async fn registry_credentials_are_stored_but_never_returned() {
    let world = World::new(3);
    // {"username":"me","password":"hunter2"}
    let login = "eyJ1c2VybmFtZSI6Im1lIiwicGFzc3dvcmQiOiJodW50ZXIyIn0";
    let request = |path: &str, login: &str, spec: &Value| {
        let request = Request::post(path).header("Content-Type", "application/json");
        let request = request.header("X-Registry-Auth", login);
        request.body(Body::from(spec.to_string())).expect("a valid request")
    };
    // A follower forwards the credentials.
    let node = world.node(2);
    let created = node.request(request("/services/create", login, &web())).await;
    assert_eq!(created.status, 201, "{}", created.message());
    let stored_password = || {
        let state = world.state();
        let service = state.service_by_name("web").expect("the service exists");
        Credentials::read(&service.spec.registry_login).map(|it| it.password)
    };
    assert_eq!(stored_password().as_deref(), Some("hunter2"));
    let inspected = node.get("/services/web").await;
    assert!(!String::from_utf8_lossy(&inspected.body).contains("hunter2"));
    assert!(!format!("{:?}", world.state()).contains("hunter2"));
    let path = format!("/services/web/update?version={}", inspected.json()["Version"]["Index"]);
    assert_eq!(node.post(&path, &with("/Mode/Replicated/Replicas", json!(5))).await.status, 200);
    assert_eq!(stored_password().as_deref(), Some("hunter2"), "an update without one keeps it");
    let inspected = node.get("/services/web").await;
    let path = format!("/services/web/update?version={}", inspected.json()["Version"]["Index"]);
    let moved = with("/TaskTemplate/ContainerSpec/Image", json!("127.0.0.1:1/web"));
    assert_eq!(node.post(&path, &moved).await.status, 200);
    assert_eq!(stored_password(), None, "another registry does not get the password");
}

#[tokio::test]
async fn defaults_are_inserted_on_request() {
    let world = World::new(1);
    let node = world.node(1);
    create(&node, &web()).await;
    let period = "/Spec/TaskTemplate/ContainerSpec/StopGracePeriod";
    let plain = node.get("/services/web?insertDefaults=false").await.json();
    assert_eq!(plain.pointer(period), None);
    let filled = node.get("/services/web?insertDefaults=true").await.json();
    assert_eq!(filled.pointer(period), Some(&json!(10_000_000_000_u64)));
}
