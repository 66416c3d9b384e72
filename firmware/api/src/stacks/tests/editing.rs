//! Tests of the editor's endpoints: error locations, conflicts, rollback plans and image updates.

use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_cluster::{Command, Digest, Image, Timestamp};
use serde_json::{Value, json};

use super::changes;
use crate::fixture::{TestResponse, World, image, node, unique, whoami};

const WEB: &str = "services:\n  web:\n    image: whoami\n";

/// All requests go to the second node, which forwards them to the leader.
async fn post(world: &World, rest: &str, body: &Value) -> TestResponse {
    world.node(2).post(unique(&format!("/bramble/stacks/shop{rest}")), body).await
}

async fn get(world: &World, rest: &str) -> TestResponse {
    world.node(2).get(unique(&format!("/bramble/stacks/shop{rest}"))).await
}

fn web_with(more: &str) -> Value {
    json!({"Compose": format!("{WEB}{more}")})
}

#[tokio::test]
async fn a_change_that_was_prepared_for_another_revision_is_refused() {
    let world = World::new(2);
    let (first, second) = (web_with(""), web_with("    hostname: second"));
    assert!(post(&world, "?base=1", &first).await.message().contains("was removed"));
    assert_eq!(post(&world, "?base=new", &first).await.status, 200);
    assert!(post(&world, "?base=new", &second).await.message().contains("already exists"));
    assert_eq!(post(&world, "?base=1", &second).await.status, 200);
    for rest in ["?base=1", "?base=0", "?base=1&dry-run=1", "/rollback?base=1"] {
        assert_eq!(post(&world, rest, &first).await.status, 412, "{rest}");
    }
    let late =
        json!({"Spec": get(&world, "/spec?revision=1").await.json(), "Base": {"Revision": 1}});
    assert_eq!(post(&world, "/apply", &late).await.status, 412);
    assert_eq!(post(&world, "?base=latest", &first).await.status, 400);
    assert_eq!(get(&world, "/export").await.json()["Compose"], second["Compose"]);
}

#[tokio::test]
async fn an_edit_of_a_stack_that_was_created_again_is_refused() {
    let world = World::new(2);
    let base =
        |history: Value| format!("?base=1&base-time={}", history[0]["CreatedAt"].as_str().unwrap());
    let (first, second) = (web_with(""), web_with("    hostname: second"));
    post(&world, "", &first).await;
    let old = base(get(&world, "/history").await.json());
    let id = world.state().service_by_name(unique("shop_web")).unwrap().id;
    world.apply(vec![Command::RemoveService { id }]);
    assert_eq!(post(&world, "?base=new", &second).await.status, 200);
    assert_eq!(post(&world, &old, &first).await.status, 412);
    assert_eq!(get(&world, "/export").await.json()["Compose"], second["Compose"]);
    let current = base(get(&world, "/history").await.json());
    assert_eq!(post(&world, &current, &first).await.status, 200);
}

#[tokio::test]
async fn the_plan_names_a_directory_that_is_too_large_to_store() {
    let world = World::new(2);
    let mut request = web_with("    volumes: ['./site:/site:ro']");
    request["Files"] = json!({"site/video": BASE64_STANDARD.encode(vec![0_u8; 1 << 20])});
    let plan = post(&world, "?base=new&dry-run=1", &request).await.json();
    assert!(plan["Warnings"].to_string().contains("site is deployed, but too large"), "{plan}");
}

#[tokio::test]
async fn errors_have_their_file_and_line_and_name_missing_files() {
    let world = World::new(2);
    let port = "    hostname: web\n    ports: ['8080:80']";
    assert_eq!(world.node(1).post("/bramble/stacks/other", &web_with(port)).await.status, 200);
    let file = |path: &str, content: &[u8]| {
        let mut files = json!({"compose.yaml": BASE64_STANDARD.encode(WEB)});
        files[path] = json!(BASE64_STANDARD.encode(content));
        json!({"Compose": "", "Files": files})
    };
    let secret = "    secrets: [key]\nsecrets:\n  key:\n    file: ./keys/key.txt";
    let mounts = "    volumes:\n      - ./data:/data\n      - ./conf/a.conf:/a.conf:ro";
    let cases = [
        (web_with("    ports: [x]"), json!([400, "compose.yaml", 4, null])),
        (web_with(port), json!([409, "compose.yaml", 5, null])),
        (web_with(secret), json!([400, "compose.yaml", 7, "keys/key.txt"])),
        (web_with(mounts), json!([400, "compose.yaml", 6, "conf/a.conf"])),
        (web_with("    env_file: ./web.env"), json!([400, "compose.yaml", 4, "web.env"])),
        (web_with("include: [db.yaml]"), json!([400, "compose.yaml", 4, "db.yaml"])),
        (file(".env", b"A=1\nB='open"), json!([400, ".env", 2, null])),
        (file("compose.yaml", b"\n\nname: caf\xe9"), json!([400, "compose.yaml", 3, null])),
    ];
    for (request, expected) in cases {
        let response = post(&world, "", &request).await;
        let (status, body) = (response.status, response.json());
        let at = &body["location"];
        assert_eq!(json!([status, at["file"], at["line"], at["missing"]]), expected, "{body}");
    }
    let unused = post(&world, "", &file("notes.txt", b"x")).await.json();
    assert!(unused["Warnings"].to_string().contains("not stored: notes.txt"), "{unused}");
}

#[tokio::test]
async fn the_plan_of_a_rollback_names_removals_and_changes_nothing() {
    let world = World::new(2);
    post(&world, "", &web_with("")).await;
    post(&world, "", &web_with("    hostname: second\n  db: {image: whoami}")).await;
    let version = world.state().version();
    let planned = changes(&get(&world, "/rollback-plan").await);
    assert_eq!(planned, [unique("change service shop_web"), unique("remove service shop_db")]);
    assert_eq!(get(&world, "/rollback-plan?revision=9").await.status, 404);
    assert_eq!(world.state().version(), version);
    assert_eq!(post(&world, "/rollback?base=2", &Value::Null).await.status, 200);
    assert!(changes(&get(&world, "/rollback-plan?revision=1").await).is_empty());
}

async fn image_states(world: &World) -> Vec<Value> {
    let updates = get(world, "/updates").await.json();
    updates.as_array().unwrap().iter().map(|update| update["State"].clone()).collect()
}

#[tokio::test]
async fn an_image_update_is_a_revision_that_can_be_rolled_back() {
    let world = World::new(2);
    assert_eq!(get(&world, "/updates").await.status, 404);
    let more = format!("  db: {{image: whoami}}\n  fixed: {{image: 'whoami@{}'}}", whoami());
    post(&world, "", &web_with(&more)).await;
    assert_eq!(image_states(&world).await, ["current", "pinned", "current"]);
    let (digest, named_at) = (Digest::from_bytes([0xbb; 32]), Timestamp::from_millis(2));
    let images = vec![image(), Image { digest, named_at, ..image() }];
    world.apply(vec![Command::ReportImages { node: node(&world.state(), 1).id, images }]);
    assert_eq!(image_states(&world).await, ["outdated", "pinned", "outdated"]);

    post(&world, "/stop", &Value::Null).await;
    assert_eq!(post(&world, "/update", &Value::Null).await.status, 409);
    post(&world, "/start", &Value::Null).await;
    assert_eq!(post(&world, "/update?service=other", &Value::Null).await.status, 404);
    assert_eq!(post(&world, "/update?service=shop_web", &Value::Null).await.status, 200);
    assert_eq!(image_states(&world).await, ["outdated", "pinned", "current"]);
    assert_eq!(post(&world, "/rollback?base=2", &Value::Null).await.status, 200);
    assert_eq!(image_states(&world).await, ["outdated", "pinned", "outdated"]);
}
