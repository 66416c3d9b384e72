use bramble_api_types::credential::Bundle;
use bramble_control::peer::READ_ONLY;
use serde_json::json;

use crate::fixture::{World, create, web};

#[tokio::test]
async fn credentials_are_issued_listed_and_revoked_on_any_node() {
    let world = World::new(3);
    let node = world.node(2);
    let body = json!({"name": "laptop", "is_read_only": true, "days": 7});
    let bundle = node.post("/bramble/accesses", &body).await;
    assert_eq!(bundle.status, 200);
    let bundle = bundle.json();
    for (part, prefix) in [
        ("ca", "-----BEGIN CERTIFICATE-----\n"),
        ("certificate", "-----BEGIN CERTIFICATE-----\n"),
        ("key", "-----BEGIN PRIVATE KEY-----\n"),
    ] {
        assert!(bundle[part].as_str().is_some_and(|text| text.starts_with(prefix)), "{part}");
    }
    let again = node.post("/bramble/accesses", &body).await;
    assert_eq!(again.status, 409, "{}", again.message());
    let listed = world.node(3).get("/bramble/accesses").await.json();
    assert_eq!((&listed[0]["name"], &listed[0]["is_read_only"]), (&json!("laptop"), &json!(true)));
    assert_eq!(listed[0]["expires_at"], "2026-01-08T00:00:00Z");
    assert_eq!(world.node(3).delete("/bramble/accesses/laptop").await.status, 204);
    assert_eq!(world.node(1).delete("/bramble/accesses/laptop").await.status, 404);
    assert!(world.state().credentials().is_empty());
}

#[tokio::test]
async fn credentials_need_a_valid_name_and_lifetime() {
    let world = World::new(1);
    for (name, days) in [("", 7), ("my laptop", 7), ("laptop", 0), ("laptop", 100_000)] {
        let body = json!({"name": name, "is_read_only": false, "days": days});
        assert_eq!(world.node(1).post("/bramble/accesses", &body).await.status, 400, "{name}");
    }
}

#[tokio::test]
async fn any_node_issues_a_bundle() {
    let world = World::new(3);
    for number in [1, 3] {
        let name = format!("laptop-{number}");
        let bundle = json!({"name": name, "is_read_only": false, "days": 30});
        let bundle = world.node(number).post("/bramble/accesses", &bundle).await.json();
        let bundle: Bundle = serde_json::from_value(bundle).expect("a bundle");
        assert!(!format!("{bundle:?}").contains("PRIVATE"));
        assert!(world.state().credential_by_name(&name).is_some());
    }
}

#[tokio::test]
async fn read_only_clients_cannot_make_changes() {
    let world = World::new(3);
    create(&world.node(1), &web()).await;
    for number in 1..=3 {
        let send = async |method: &str, path: &str| {
            let request = axum::http::Request::builder().method(method).uri(path);
            let request = request.header(READ_ONLY, "1").header("Content-Type", "application/json");
            let request = request.body(axum::body::Body::from("{}")).expect("a valid request");
            world.node(number).request(request).await
        };
        assert_eq!(send("GET", "/services/web").await.status, 200);
        let swarm = send("GET", "/swarm").await;
        assert_eq!(swarm.status, 200);
        assert!(
            !String::from_utf8_lossy(&swarm.body).contains("BRMTKN"),
            "a read-only client must not get a join token"
        );
        for (method, path) in [
            ("DELETE", "/services/web"),
            ("POST", "/services/create"),
            ("POST", "/bramble/accesses"),
            ("POST", "/bramble/certificate"),
            ("POST", "/swarm/leave"),
        ] {
            let refused = send(method, path).await;
            assert_eq!(refused.status, 403, "{method} {path}");
            assert!(
                refused.message().contains("this client credential is read-only"),
                "{}",
                refused.message()
            );
        }
    }
    assert_eq!(world.state().services().len(), 1);
}

#[tokio::test]
async fn metrics_credentials_match_nothing_that_an_older_node_checks() {
    let world = World::new(2);
    let request = json!({"name": "prometheus", "days": 1});
    let bundle = world.node(2).post("/bramble/metrics/credentials", &request).await.json();
    let (state, token) = (world.state(), bundle["token"].as_str().expect("a token"));
    let credential = bramble_cluster::ClientCredential::clone(
        state.credential_by_name("prometheus").expect("the credential exists"),
    );
    assert_eq!((credential.key, credential.token), (bramble_cluster::Digest::default(), None));
    let all = [(credential.id, credential.clone())].into();
    let is_valid =
        |token, at| bramble_control::credentials::find_for_metrics(&all, token, at).is_some();
    assert!(is_valid(token, credential.created_at));
    assert!(!is_valid(token, credential.expires_at) && !is_valid("other", credential.created_at));
}
