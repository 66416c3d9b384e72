//! Tests of stack deployments from the dashboard.

mod editing;
mod layout;

use serde_json::{Value, json};

use crate::{
    fixture::{Client, TestResponse, World, unique},
    routes::Permission,
};

const COMPOSE: &str = "
services:
  web:
    image: whoami
    secrets: [key]
    environment: {SIZE: \"${SIZE:-small}\"}
    volumes: [./data:/data]
    deploy:
      replicas: 2
  extra: {image: whoami, profiles: [more]}
secrets:
  key: {file: ./secrets/key.txt}
";

/// A request as the dashboard sends it; the secret is `hunter2`.
fn request(compose: &str) -> Value {
    json!({"Compose": compose, "Files": {"secrets/key.txt": "aHVudGVyMg=="}})
}

/// `action kind name` of each change in a response.
fn changes(response: &TestResponse) -> Vec<String> {
    assert_eq!(response.status, 200, "{}", String::from_utf8_lossy(&response.body));
    let response = response.json();
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let line = |it: &Value| [&it["Action"], &it["Kind"], &it["Name"]].map(text).join(" ");
    response["Changes"].as_array().expect("a JSON array").iter().map(line).collect()
}

async fn services(node: &Client) -> usize {
    node.get("/services").await.json().as_array().map_or(0, Vec::len)
}

#[tokio::test]
async fn a_stack_is_planned_deployed_changed_and_removed_on_any_node() {
    let world = World::new(2);
    let node = world.node(2);
    let all = [
        unique("create network shop_default"),
        unique("create secret shop_key"),
        unique("create service shop_web"),
    ];
    let planned = node.post(unique("/bramble/stacks/shop?dry-run=1"), &request(COMPOSE)).await;
    assert_eq!(changes(&planned), all);
    assert_eq!(services(&node).await, 0, "a plan changes nothing");

    let deployed = node.post(unique("/v1.47/bramble/stacks/shop"), &request(COMPOSE)).await;
    assert_eq!(changes(&deployed), all);
    let web = node.get(unique("/services/shop_web")).await.json();
    let container = &web["Spec"]["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["Env"], json!(["SIZE=small"]));
    assert_eq!(container["Mounts"][0]["Source"], unique("shop.data"));
    let listed = node.get("/bramble/stacks").await.json();
    assert_eq!(
        listed,
        json!([{"Name": unique("shop"), "Services": 1, "Revision": 1, "Stopped": false, "Owner": "user"}])
    );

    let mut next = request(&COMPOSE.replace("replicas: 2", "replicas: 3"));
    next["Environment"] = json!({"SIZE": "large"});
    let changed = node.post(unique("/bramble/stacks/shop"), &next).await;
    assert_eq!(changes(&changed), [unique("change service shop_web")]);
    let differences = json!([
        {"Field": "deploy.replicas", "Old": "2", "New": "3"},
        {"Field": "environment.SIZE", "Old": "small", "New": "large"},
    ]);
    assert_eq!(changed.json()["Changes"][0]["Differences"], differences);
    let version =
        || async { node.get(unique("/services/shop_web")).await.json()["Version"].clone() };
    let before = version().await;
    assert!(changes(&node.post(unique("/bramble/stacks/shop"), &next).await).is_empty());
    assert_eq!(version().await, before, "unchanged objects are left alone");

    next["Profiles"] = json!(["more"]);
    let more = node.post(unique("/bramble/stacks/shop"), &next).await;
    assert_eq!(changes(&more), [unique("create service shop_extra")]);
    next["Profiles"] = json!([]);
    let fewer = node.post(unique("/bramble/stacks/shop?prune=1"), &next).await;
    assert_eq!(changes(&fewer), [unique("remove service shop_extra")]);

    let removed = node.delete(unique("/bramble/stacks/shop")).await;
    let parts =
        [unique("service shop_web"), unique("secret shop_key"), unique("network shop_default")];
    assert_eq!(changes(&removed), parts.map(|part| format!("remove {part}")));
    assert_eq!(services(&node).await, 0);
    assert_eq!(node.delete(unique("/bramble/stacks/shop")).await.status, 404);
}

#[tokio::test]
async fn an_invalid_stack_is_rejected_without_changes() {
    let world = World::new(1);
    let node = world.node(1);
    let no_number = COMPOSE.replace("replicas: 2", "replicas: two");
    let too_small = COMPOSE.replace("replicas: 2", "resources: {limits: {memory: 1k}}");
    let mut without_files = request(COMPOSE);
    without_files["Files"] = json!({});
    let cases = [
        (request(&no_number), "compose.yaml:9: services.web.deploy.replicas: "),
        (request(&too_small), "compose.yaml:3: services.web: "),
        (without_files, "compose.yaml:12: secrets.key: "),
        (json!({"Compose": COMPOSE, "Files": {"/key": ""}}), "invalid Files./key: "),
        (json!({"Compose": COMPOSE, "Files": {"key": "?"}}), "invalid Files.key: "),
        (json!({"Compose": COMPOSE, "Variables": {}}), "unknown field `Variables`"),
        (json!({}), "missing field `Compose`"),
    ];
    for (request, expected) in cases {
        let response = node.post(unique("/bramble/stacks/shop"), &request).await;
        let message = response.message();
        assert_eq!(response.status, 400, "{message}");
        assert!(message.contains(expected), "`{message}` should contain `{expected}`");
    }
    let response = node.post("/bramble/stacks/My%20Shop", &request(COMPOSE)).await;
    assert!(response.message().contains("such as `myshop`"), "{}", response.message());
    let large =
        node.send("POST", unique("/bramble/stacks/shop"), vec![b' '; super::BYTES + 1]).await;
    assert!(large.message().contains("longer than"), "{}", large.message());
    assert_eq!(services(&node).await, 0);
    let nothing = json!([]);
    assert_eq!(node.get("/secrets").await.json(), nothing);
}

#[test]
fn read_only_credentials_cannot_change_stacks() {
    let permissions: Vec<_> =
        super::routes().routes.into_iter().map(|it| (it.path, it.permission)).collect();
    let expected = [
        ("/bramble/stacks/{name}/trial-plan", Permission::Change),
        ("/bramble/stacks/{name}/trial", Permission::Change),
        ("/bramble/stack-updates", Permission::Read),
        ("/bramble/stacks/{name}/checkpoint", Permission::Read),
        ("/bramble/stacks/{name}/checkpoint", Permission::Change),
        ("/bramble/stacks/{name}/checkpoint/rollback-plan", Permission::Change),
        ("/bramble/stacks/{name}/checkpoint/rollback", Permission::Change),
        ("/bramble/stacks/{name}/auto-update", Permission::Read),
        ("/bramble/stacks/{name}/auto-update", Permission::Change),
        ("/bramble/stacks/{name}/check", Permission::Read),
        ("/bramble/stacks/{name}/apply", Permission::Change),
        ("/bramble/stacks/{name}", Permission::Change),
        ("/bramble/stack-files/{digest}", Permission::Change),
        ("/bramble/volume-survey", Permission::Change),
        ("/bramble/stacks", Permission::Read),
        ("/bramble/stacks/{name}/history", Permission::Read),
        ("/bramble/stacks/{name}/export", Permission::Change),
        ("/bramble/stacks/{name}/rollback", Permission::Change),
        ("/bramble/stacks/{name}/restore", Permission::Change),
        ("/bramble/stacks/{name}/restore-plan", Permission::Change),
        ("/bramble/stacks/{name}/stop", Permission::Change),
        ("/bramble/stacks/{name}/start", Permission::Change),
        ("/bramble/stacks/{name}/restart", Permission::Change),
        ("/bramble/stacks/{name}/layout", Permission::Read),
        ("/bramble/stacks/{name}/data-plan", Permission::Read),
        ("/bramble/stacks/{name}/skipped-files", Permission::Read),
        ("/bramble/stacks/{name}/spec", Permission::Change),
        ("/bramble/stacks/{name}/rollback-plan", Permission::Change),
        ("/bramble/stacks/{name}/updates", Permission::Read),
        ("/bramble/stacks/{name}/update", Permission::Change),
    ];
    assert_eq!(permissions, expected);
}
