use bramble_api_types::os::{OsProgress, OsStatus};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::fixture::{FakeNode, World, node_id};

fn lines(body: &[u8]) -> Vec<OsProgress> {
    let text = String::from_utf8_lossy(body);
    let lines = text.lines().filter(|line| !line.is_empty());
    lines.map(|line| serde_json::from_str(line).expect("read a line")).collect()
}

#[tokio::test]
async fn os_status_is_available_through_any_node() {
    let world = World::new(3);
    let own: OsStatus =
        serde_json::from_value(world.node(1).get("/bramble/os").await.json()).expect("a status");
    assert_eq!(own.version, "0.1.0");
    let path = format!("/bramble/os?node={}", node_id(2));
    assert_eq!(world.node(1).get(&path).await.json()["version"], "0.2.0");
    assert_eq!(
        world.node(2).get(&path).await.json()["version"],
        "0.2.0",
        "a node accepts its own ID"
    );
    world.disconnect(2);
    let response = world.node(1).get(&path).await;
    assert_eq!(
        (response.status, response.message()),
        (503, "node board2 is not available".to_owned())
    );
    assert_eq!(world.node(1).get("/bramble/os?node=none").await.status, 404);
}

#[tokio::test]
async fn an_update_is_streamed_to_its_node_with_progress() {
    let world = World::new(2);
    for (node, path, version) in [
        (1, "/bramble/os".to_owned(), "9.1.0"),
        (1, format!("/bramble/os?node={}", node_id(2)), "9.2.0"),
    ] {
        let response = world.node(node).send("POST", &path, b"an update".to_vec()).await;
        assert_eq!(response.status, 200);
        let staged = OsProgress::Staged { version: version.to_owned() };
        assert_eq!(lines(&response.body), [OsProgress::Written { bytes: 9, total: 9 }, staged]);
    }
    let response = world.node(1).send("POST", "/bramble/os", b"a poem".to_vec()).await;
    let failed = OsProgress::Failed("this is not an update".to_owned());
    assert_eq!(lines(&response.body).last(), Some(&failed));
}

#[tokio::test]
async fn a_refused_trial_returns_the_nodes_error() {
    let world = World::new(2);
    let response = world.node(1).send("POST", "/bramble/os/try", Vec::new()).await;
    assert_eq!((response.status, response.message()), (409, "no update is staged".to_owned()));
    let path = format!("/bramble/os/commit?node={}", node_id(2));
    assert_eq!(world.node(1).send("POST", &path, Vec::new()).await.status, 200);
}

#[tokio::test]
async fn a_linux_host_reports_that_it_is_not_an_appliance() {
    let world = World::new(3);
    let response = world.node(3).send("POST", "/bramble/os", b"an update".to_vec()).await;
    assert_eq!(
        (response.status, response.message()),
        (501, "this node is not an appliance".to_owned())
    );
}

#[tokio::test]
async fn staging_on_a_linux_host_is_refused_from_any_node() {
    let world = World::new(3);
    for number in [1, 3] {
        let file = Box::new(&b"an update"[..]);
        let staged = bramble_control::os::stage(&world.control(number), node_id(3), file).await;
        assert_eq!(staged.expect_err("not an appliance").status(), 501, "from node {number}");
    }
}

/// An index whose only file is `an update`.
fn index(version: &str, key: &minisign::SecretKey) -> String {
    let sha256 = "10dfa417e061a847d0d827644647b50176b24f5da06b4474ad3895e8f16b599d";
    let entry = json!({"file": "os.bup", "content": {"bytes": 9, "sha256": sha256}});
    let index = json!({"version": version, "notes": "Fixes", "boards": {"rpi": entry}});
    let index: bramble_update::Index = serde_json::from_value(index).unwrap();
    let sign = |bytes: &[u8]| {
        Ok(minisign::sign(None, key, std::io::Cursor::new(bytes), None, None)
            .unwrap()
            .into_string())
    };
    index.write(sign).unwrap()
}

/// Responds to each request with the next file if it names that file, and returns the index's URL.
async fn serve(files: Vec<(&'static str, String)>) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/os/index?token=hidden", listener.local_addr().unwrap());
    tokio::spawn(async move {
        for (name, body) in files {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            assert!(head.starts_with(format!("GET /os/{name}?token=hidden ").as_bytes()));
            let response =
                format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    url
}

#[tokio::test]
async fn only_a_signed_newer_and_intact_update_is_staged() {
    let [own, other] = [(); 2].map(|()| {
        minisign::KeyPair::generate_unencrypted_keypair(minisign::KeyAlgorithm::Ed25519).unwrap()
    });
    let (world, trusted_keys) = (World::new(3), vec![own.pk.to_box().unwrap().into_string()]);
    world.add_node(2, FakeNode { trusted_keys, ..FakeNode::new(2) });
    world.set_leader(Some(1));
    let url = serve(vec![
        ("index", index("9.2.0", &other.sk)),
        ("index", index("9.2.0", &other.sk)),
        ("index", index("0.1.5", &own.sk)),
        ("index", index("9.2.0", &own.sk)),
        ("os.bup", "an update".to_owned()),
        ("os.bup", "an Update".to_owned()),
    ])
    .await;
    world.control(1).os_offer.send_modify(|offer| offer.configured_url = Some(url));
    let (client, [first, second]) = (world.node(2), [1, 2].map(|it| node_id(it).to_string()));
    let check = async || client.send("POST", "/bramble/os/updates/check", Vec::new()).await.json();
    let stage = async || client.send("POST", "/bramble/os/offers/board2/stage", Vec::new()).await;

    assert!(check().await["error"].to_string().contains("not signed"));
    assert_eq!(stage().await.status, 409);
    assert_eq!(check().await["nodes"], json!([first]));
    assert_eq!(stage().await.status, 409, "board2 runs 0.2.0");
    assert_eq!(check().await["notes"], "Fixes");
    assert_eq!(
        client.get("/bramble/os/offers").await.json(),
        json!({first: "9.2.0", second: "9.2.0"})
    );
    assert_eq!(lines(&stage().await.body), [OsProgress::Staged { version: "9.2.0".to_owned() }]);
    assert!(String::from_utf8_lossy(&stage().await.body).contains("does not match the hash"));

    let offline = check().await;
    assert!(offline["error"].is_string() && offline["checked_at"].is_string(), "{offline}");
    assert!(!offline.to_string().contains("hidden"), "{offline}");
}
