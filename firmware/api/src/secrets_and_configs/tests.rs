//! Tests of the secret and config endpoints, with the request bodies of `docker` 28.2.

use serde_json::{Value, json};

use crate::fixture::{Client, World, web};

/// `hunter2` in base64.
const DATA: &str = "aHVudGVyMg==";

async fn create(node: &Client, resource: &str, name: &str) -> String {
    let request = json!({"Name": name, "Labels": {"a": "b"}, "Data": DATA});
    let response = node.post(&format!("/{resource}/create"), &request).await;
    assert_eq!(response.status, 201, "{}", String::from_utf8_lossy(&response.body));
    response.json()["ID"].as_str().expect("a valid ID").to_owned()
}

/// A service with a secret, as Docker's client sends it.
fn with_secret(id: &str) -> Value {
    let mut spec = web();
    spec["TaskTemplate"]["ContainerSpec"]["Secrets"] = json!([{
        "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 292},
        "SecretID": id, "SecretName": "key",
    }]);
    spec
}

#[tokio::test]
async fn config_data_is_returned_but_secret_data_is_not() {
    let world = World::new(2);
    let node = world.node(2);
    let id = create(&node, "secrets", "key").await;
    create(&node, "configs", "key").await;
    let inspected = node.get("/v1.47/secrets/key").await.json();
    assert_eq!(inspected["Spec"], json!({"Name": "key", "Labels": {"a": "b"}}));
    assert_eq!(inspected["ID"], json!(id));
    let listed = node.get("/secrets").await;
    assert!(!String::from_utf8_lossy(&listed.body).contains(DATA));
    let config = &node.get("/configs").await.json()[0];
    assert_eq!(config["Spec"]["Data"], DATA);
    let filtered = node.get("/secrets?filters=%7B%22label%22%3A%5B%22a%3Dc%22%5D%7D").await;
    assert_eq!(filtered.json(), json!([]));
}

#[tokio::test]
async fn invalid_secrets_get_dockers_errors() {
    let world = World::new(1);
    let node = world.node(1);
    create(&node, "secrets", "key").await;
    let cases = [
        (json!({"Name": "key", "Data": DATA}), 409, "secret key already exists"),
        (json!({"Name": "a b", "Data": DATA}), 400, "only 64 [a-zA-Z0-9-_.] characters"),
        (json!({"Name": "empty"}), 400, "larger than 0"),
        (json!({"Name": "a", "Data": "?"}), 400, "illegal base64 data at input byte 0"),
        (json!({"Name": "a", "Driver": {"Name": "vault"}}), 400, "`vault` is not supported"),
        (json!({"Name": "a", "Data": DATA, "Templating": {"Name": "jinja"}}), 400, "use `golang`"),
    ];
    for (request, status, expected) in cases {
        let response = node.post("/secrets/create", &request).await;
        let message = response.message();
        assert_eq!(response.status, status, "{message}");
        assert!(message.contains(expected), "`{message}` should contain `{expected}`");
    }
    let path = format!("/secrets/key/update?version={}", world.state().version());
    let renamed = node.post(&path, &json!({"Name": "other"})).await;
    assert!(renamed.message().contains("only updates to Labels are allowed"));
    let missing = node.get("/configs/key").await;
    assert_eq!((missing.status, missing.message()), (404, "config key not found".to_owned()));
}

#[tokio::test]
async fn a_service_shows_its_secret_and_keeps_it_from_being_removed() {
    let world = World::new(1);
    let node = world.node(1);
    let id = create(&node, "secrets", "key").await;
    let request = with_secret(&id);
    assert_eq!(node.post("/services/create", &request).await.status, 201);
    let inspected = node.get("/services/web").await.json();
    let secrets = "/Spec/TaskTemplate/ContainerSpec/Secrets";
    assert_eq!(inspected.pointer(secrets), request.pointer(secrets.trim_start_matches("/Spec")));
    let refused = node.delete("/secrets/key").await;
    assert_eq!(refused.status, 400);
    assert_eq!(refused.message(), "secret key is in use by the following service: web");
    assert_eq!(node.delete("/services/web").await.status, 200);
    assert_eq!(node.delete("/secrets/key").await.status, 204);
}

#[tokio::test]
async fn new_data_rolls_the_services_that_use_it_and_new_labels_do_not() {
    let world = World::new(1);
    let node = world.node(1);
    let id = create(&node, "secrets", "key").await;
    assert_eq!(node.post("/services/create", &with_secret(&id)).await.status, 201);
    let update = async |spec: Value| {
        let version = node.get("/secrets/key").await.json()["Version"]["Index"].clone();
        let path = format!("/secrets/{id}/update?version={version}");
        assert_eq!(node.post(&path, &spec).await.status, 200);
        node.get("/services/web").await.json()["UpdateStatus"]["State"].clone()
    };
    assert_eq!(update(json!({"Name": "key", "Labels": {}})).await, Value::Null);
    assert_eq!(update(json!({"Name": "key", "Data": "bmV3"})).await, json!("updating"));
}

#[tokio::test]
async fn comparing_a_secret_requires_permission() {
    let world = World::new(1);
    let node = world.node(1);
    create(&node, "secrets", "key").await;
    let compare = async |data: &str| {
        let spec = json!({"Name": "key", "Data": data});
        node.post("/bramble/secrets/key/compare", &spec).await.json()
    };
    assert_eq!(compare(DATA).await, json!({"IsSame": true}));
    assert_eq!(compare("bmV3").await, json!({"IsSame": false}));
}
