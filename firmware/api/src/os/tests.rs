use bramble_api_types::os::{OsProgress, OsStatus};

use crate::fixture::{World, node_id};

fn lines(body: &[u8]) -> Vec<OsProgress> {
    let text = String::from_utf8_lossy(body);
    let lines = text.lines().filter(|line| !line.is_empty());
    lines.map(|line| serde_json::from_str(line).expect("a line")).collect()
}

#[tokio::test]
async fn os_status_is_available_through_any_node() {
    let world = World::new(3);
    let own: OsStatus =
        serde_json::from_value(world.board(1).get("/bramble/os").await.json()).expect("a status");
    assert_eq!(own.version, "0.1.0");
    let path = format!("/bramble/os?node={}", node_id(2));
    assert_eq!(world.board(1).get(&path).await.json()["version"], "0.2.0");
    assert_eq!(world.board(2).get(&path).await.json()["version"], "0.2.0", "its own name");
    world.cut(2);
    let answer = world.board(1).get(&path).await;
    assert_eq!((answer.status, answer.message()), (503, "node board2 is not available".to_owned()));
    assert_eq!(world.board(1).get("/bramble/os?node=none").await.status, 404);
}

#[tokio::test]
async fn an_update_is_streamed_to_its_node_with_progress() {
    let world = World::new(2);
    for (board, path, version) in [
        (1, "/bramble/os".to_owned(), "9.1.0"),
        (1, format!("/bramble/os?node={}", node_id(2)), "9.2.0"),
    ] {
        let answer = world.board(board).send("POST", &path, b"an update".to_vec()).await;
        assert_eq!(answer.status, 200);
        let staged = OsProgress::Staged { version: version.to_owned() };
        assert_eq!(lines(&answer.body), [OsProgress::Written { bytes: 9, total: 9 }, staged]);
    }
    let answer = world.board(1).send("POST", "/bramble/os", b"a poem".to_vec()).await;
    let failed = OsProgress::Failed("this is not an update".to_owned());
    assert_eq!(lines(&answer.body).last(), Some(&failed));
}

#[tokio::test]
async fn a_refused_trial_returns_the_nodes_error() {
    let world = World::new(2);
    let answer = world.board(1).send("POST", "/bramble/os/try", Vec::new()).await;
    assert_eq!((answer.status, answer.message()), (409, "there is nothing to try".to_owned()));
    let path = format!("/bramble/os/commit?node={}", node_id(2));
    assert_eq!(world.board(1).send("POST", &path, Vec::new()).await.status, 200);
}

#[tokio::test]
async fn a_linux_host_reports_that_it_is_not_an_appliance() {
    let world = World::new(3);
    let answer = world.board(3).send("POST", "/bramble/os", b"an update".to_vec()).await;
    assert_eq!(
        (answer.status, answer.message()),
        (501, "this board is not an appliance".to_owned())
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

#[tokio::test]
async fn an_offered_update_is_staged_without_revealing_its_url() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let world = World::new(2);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}/os.bup?token=hidden", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        for status in ["200 OK", "404 Not Found"] {
            let (mut stream, _) = listener.accept().await.expect("a client");
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.expect("a request"));
            }
            let response = format!("HTTP/1.1 {status}\r\nContent-Length: 9\r\n\r\nan update");
            stream.write_all(response.as_bytes()).await.expect("the client waits");
        }
    });
    world.control(1).os_offer.send_modify(|offer| {
        offer.url = url;
        offer.versions.insert(node_id(2), "9.2.0".to_owned());
    });
    let (client, id) = (world.board(2), node_id(2).to_string());
    assert_eq!(client.get("/bramble/os/offers").await.json(), serde_json::json!({id: "9.2.0"}));
    let refused = client.send("POST", "/bramble/os/offers/board1/stage", Vec::new()).await;
    assert_eq!(refused.status, 409);
    let staged = client.send("POST", "/bramble/os/offers/board2/stage", Vec::new()).await;
    assert_eq!(lines(&staged.body), [OsProgress::Staged { version: "9.2.0".to_owned() }]);
    let failed = client.send("POST", "/bramble/os/offers/board2/stage", Vec::new()).await;
    let text = String::from_utf8_lossy(&failed.body);
    assert!(text.contains("failed to download") && !text.contains("hidden"), "{text}");
}
