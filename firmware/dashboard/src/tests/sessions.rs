//! Signing in, changing the password and issuing credentials.

use bramble_api::fixture::World;
use serde_json::json;

use super::TestClient;

const CHANGE: &str = "POST /api/dashboard/password";
const NEW: &str = "new=open+barley&again=open+barley";
const ISSUE: &str = "POST /api/bramble/accesses";
const JSON: &str = "Content-Type: application/json\r\n";

async fn issue(client: &TestClient, token: &str, is_read_only: bool) -> String {
    let request = json!({"name": "laptop", "is_read_only": is_read_only, "days": 1});
    client.call(token, ISSUE, JSON, &request.to_string()).await.field("token")
}

async fn status(client: &TestClient, token: &str) -> u16 {
    client.call(token, "GET /api/services", "", "").await.status
}

#[tokio::test]
async fn one_request_sets_the_password_and_opens_a_recognizable_session() {
    let world = World::new(2);
    let client = TestClient::start(&world, 2).await;
    assert_eq!(client.post("/sign-in", "password=open+sesame&again=typo").await.status, 400);
    assert!(world.state().admin_password().is_none());
    let agent = "User-Agent: Mozilla/5.0 (Android 14; Mobile) Gecko/128.0 Firefox/128.0\r\n";
    let form = "password=open+sesame&again=open+sesame";
    let token = client.call("", "POST /sign-in", agent, form).await.field("token");
    let listed = client.call(&token, "GET /api/bramble/accesses", "", "").await.json();
    let expected = json!({"browser": "Firefox", "system": "Android", "address": "127.0.0.1"});
    assert_eq!(listed[0]["session"], expected);
    let own = client.call(&token, "GET /api/dashboard/session", "", "").await.json();
    assert_eq!(own["id"], listed[0]["id"]);
    assert_eq!(client.get("/api/dashboard/session").await.status, 401);
    assert_eq!(client.post("/sign-in", "password=open+barley&again=open+barley").await.status, 409);
}

#[tokio::test]
async fn a_password_change_signs_out_other_browsers_only_on_request() {
    let world = World::new(2);
    let client = TestClient::start(&world, 2).await;
    let own = client.set_up().await;
    let other = client.post("/sign-in", "password=open+sesame").await.field("token");
    let laptop = issue(&client, &own, false).await;
    let form = format!("password=open+sesame&{NEW}&sign-out-others=false");
    assert_eq!(client.call(&own, CHANGE, "", &form).await.status, 204);
    assert_eq!(status(&client, &other).await, 200);
    assert_eq!(client.post("/sign-in", "password=open+sesame").await.status, 403);

    let form = "password=open+barley&new=open+millet&again=open+millet&sign-out-others=true";
    assert_eq!(client.call(&own, CHANGE, "", form).await.status, 204);
    assert_eq!(status(&client, &other).await, 401);
    assert_eq!(status(&client, &own).await, 200);
    assert_eq!(status(&client, &laptop).await, 200);
}

#[tokio::test]
async fn a_password_change_needs_full_access_and_the_current_password() {
    let world = World::new(1);
    let client = TestClient::start(&world, 1).await;
    let own = client.set_up().await;
    let reader = issue(&client, &own, true).await;
    let before = world.state().admin_password().cloned();
    let correct = format!("password=open+sesame&{NEW}");
    assert_eq!(client.call("invalid", CHANGE, "", &correct).await.status, 401);
    assert_eq!(client.call(&reader, CHANGE, "", &correct).await.status, 403);
    for invalid in ["new=short&again=short", "new=open+barley&again=open+millet"] {
        let form = format!("password=open+sesame&{invalid}");
        assert_eq!(client.call(&own, CHANGE, "", &form).await.status, 400);
    }
    let incorrect = format!("password=guess&{NEW}");
    for _ in 0..5 {
        assert_eq!(client.call(&own, CHANGE, "", &incorrect).await.status, 403);
    }
    assert_eq!(client.call(&own, CHANGE, "", &correct).await.status, 429);
    assert_eq!(world.state().admin_password().cloned(), before);
}

#[tokio::test]
async fn the_hash_in_the_configuration_does_not_undo_a_change() {
    let world = World::new(1);
    let (client, control) = (TestClient::start(&world, 1).await, world.control(1));
    let hash = bramble_control::admin::set_password(&control, "open sesame").await.unwrap();
    let own = client.post("/sign-in", "password=open+sesame").await.field("token");
    let form = format!("password=open+sesame&{NEW}");
    assert_eq!(client.call(&own, CHANGE, "", &form).await.status, 204);
    bramble_control::admin::set_password(&control, &hash).await.unwrap();
    assert_eq!(client.post("/sign-in", "password=open+barley").await.status, 200);
}

#[tokio::test]
async fn credentials_can_be_issued_as_an_archive() {
    let world = World::new(2);
    let client = TestClient::start(&world, 2).await;
    let own = client.set_up().await;
    let headers = format!("{JSON}Accept: application/x-tar\r\n");
    let (target, body) = ("POST /api/bramble/metrics/credentials", r#"{"name":"m","days":1}"#);
    let issued = client.call(&own, target, &headers, body).await;
    let mut archive = tar::Archive::new(&issued.body[..]);
    let mut files = archive.entries().unwrap().map(Result::unwrap);
    let file = files.find(|file| file.path().unwrap().ends_with("token")).unwrap();
    let token = std::io::read_to_string(file).unwrap();
    assert_eq!(client.call(&token, "GET /api/metrics", "", "").await.status, 200);
    assert_eq!(status(&client, &token).await, 403);
    let duplicate = client.call(&own, target, &headers, body).await;
    assert!(duplicate.field("message").contains("already"), "{}", duplicate.text());
}

#[tokio::test]
async fn attempts_during_an_outage_do_not_count_as_failures() {
    let world = World::new(3);
    let client = TestClient::start(&world, 2).await;
    client.set_up().await;
    world.set_leader(None);
    for _ in 0..6 {
        assert_eq!(client.post("/sign-in", "password=open+sesame").await.status, 503);
    }
    world.set_leader(Some(1));
    assert_eq!(client.post("/sign-in", "password=open+sesame").await.status, 200);
}
