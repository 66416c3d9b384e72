use axum::{body::Body, http::Request};
use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_api_types::escape_component;
use bramble_control::peer::READ_ONLY;
use serde_json::{Value, json};

use crate::fixture::{TestResponse, World, unique};

const GENERATED: &str = "Ab2cdefghkmnpqrstABCDEFG";
/// An application as the catalogue stores it, with one generated and one answered password.
const APPLICATION: &str = r#"
include: [catalog.yaml]
services:
  web:
    image: whoami
    command: [serve, "--password=${STACK_LOGIN}"]
    environment:
      LOGIN: "${STACK_LOGIN}"
      URL: "db://app:${STACK_DATABASE}@db"
      THEME: light
    labels: {note: "${STACK_DATABASE}"}
    deploy:
      replicas: 2
      labels: {bramble.app.id: notes}
"#;
const RECORD: &str = "
x-bramble-catalog:
  base: {services: {}}
  variables:
    DATABASE: {is_secret: true}
    LOGIN: {is_secret: true}
";
const WITH_FILES: &str = r#"
services:
  web:
    image: whoami
    configs: [site]
    volumes: ["./key.pem:/key.pem:ro", "./certs:/certs:ro"]
configs:
  site: {file: ./site.conf}
"#;

async fn deploy(world: &World, compose: &str, files: Value) {
    let body = json!({"Compose": compose, "Files": files});
    let response = world.node(1).post(unique("/bramble/stacks/shop"), &body).await;
    assert_eq!(response.status, 200, "{}", text(&response));
}

async fn read_only(world: &World, node: u8, path: &str) -> TestResponse {
    let request = Request::get(path).header(READ_ONLY, "1").body(Body::empty()).unwrap();
    world.node(node).request(request).await
}

fn text(response: &TestResponse) -> String {
    String::from_utf8_lossy(&response.body).into_owned()
}

fn encode(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

#[tokio::test]
async fn read_only_clients_see_no_current_or_previous_password() {
    let world = World::new(2);
    for (slot, login) in (1..).zip(["hunter2", "swordfish"]) {
        let variables = format!("STACK_DATABASE={GENERATED}\nSTACK_LOGIN={login}\n");
        let files = json!({"catalog.yaml": encode(RECORD), ".env": encode(&variables)});
        deploy(&world, APPLICATION, files).await;
        let service = world.state().service_by_name(unique("shop_web")).unwrap().id;
        world.run_task(service, slot, 1);
    }
    for node in 1..=2 {
        for path in ["/services", unique("/services/shop_web"), "/tasks", "/bramble/state"] {
            let full = text(&world.node(node).get(path).await);
            let redacted = text(&read_only(&world, node, path).await);
            for password in [GENERATED, "hunter2", "swordfish"] {
                assert!(full.contains(password), "{path}: {full}");
                assert!(!redacted.contains(password), "{path}: {redacted}");
            }
            assert!(redacted.contains("THEME=light"), "{path}: {redacted}");
            assert!(redacted.contains("URL=db://app:********@db"), "{path}: {redacted}");
        }
        assert_eq!(read_only(&world, node, "/bramble/confidential").await.status, 403);
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn read_only_clients_see_declared_configs_but_no_mounted_files() {
    let world = World::new(2);
    let key = encode("private key");
    let files = json!({"key.pem": key, "certs/key.pem": key, "site.conf": encode("listen 80")});
    deploy(&world, WITH_FILES, files).await;
    assert!(text(&world.node(2).get("/configs").await).contains(&key));
    let configs = text(&read_only(&world, 2, "/configs").await);
    assert!(configs.contains(&encode("listen 80")) && !configs.contains(&key), "{configs}");

    let digest = world.control(1).images.list()[0].digest.to_string();
    let selection = escape_component(&format!("{{\"{digest}\":[]}}"));
    for path in [
        format!("/images/{digest}/get"),
        format!("/images/get?names={digest}"),
        format!("/bramble/images/archive?images={selection}"),
    ] {
        assert!(text(&world.node(2).get(&path).await).contains("private key"), "{path}");
        let refused = read_only(&world, 2, &path).await;
        assert_eq!(refused.status, 403, "{path}");
        assert!(refused.message().contains("holds a stack's files"), "{}", refused.message());
    }
}
