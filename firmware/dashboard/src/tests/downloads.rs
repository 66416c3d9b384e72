//! Streaming downloads and uploads.

use std::io;

use axum::{
    Router,
    body::Body,
    routing::{get, post},
};
use bramble_api::fixture::World;
use bramble_cluster::Command;
use futures_util::{StreamExt, stream};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::{HOST, TestClient};

const DOWNLOAD: &str = "Bramble-Download: caf%C3%A9%22%0D%0A.tar\r\n";

fn api() -> Router {
    let endless = || async {
        let first = stream::iter([Ok::<_, io::Error>("first chunk")]);
        Body::from_stream(first.chain(stream::pending()))
    };
    Router::new()
        .route("/echo", post(|body: Body| async move { body }))
        .route("/backup", post(|| async { "contents" }))
        .route("/endless", get(endless))
}

fn revoke_all(world: &World) {
    let state = world.state();
    world.apply(
        state.credentials().keys().map(|id| Command::RemoveCredential { id: *id }).collect(),
    );
}

async fn read_first_chunk(stream: &mut (impl AsyncRead + Unpin)) {
    let mut received = Vec::new();
    while !received.ends_with(b"first chunk") {
        received.push(stream.read_u8().await.expect("the response continues"));
    }
}

#[tokio::test]
async fn a_download_link_works_once_and_only_while_its_session_lasts() {
    let world = World::new(1);
    let client = TestClient::with_api(&world, 1, api()).await;
    let token = client.set_up().await;
    assert_eq!(client.call("invalid", "POST /api/backup", DOWNLOAD, "").await.status, 401);
    assert_eq!(client.call(&token, "POST /api/missing", DOWNLOAD, "").await.status, 404);
    let long = format!("Bramble-Download: {}\r\n", "x".repeat(256));
    assert_eq!(client.call(&token, "POST /api/backup", &long, "").await.status, 400);

    let link = client.call(&token, "POST /api/backup", DOWNLOAD, "").await.field("url");
    assert!(!link.contains(&token));
    assert_eq!(client.call("", &format!("HEAD {link}"), "", "").await.status, 405);
    let file = client.get(&link).await;
    assert_eq!(file.text(), "contents");
    assert!(file.head.contains("filename*=UTF-8''caf%C3%A9%22%0D%0A%2Etar"), "{}", file.head);
    assert_eq!(client.get(&link).await.status, 410);

    let link = client.call(&token, "POST /api/backup", DOWNLOAD, "").await.field("url");
    revoke_all(&world);
    assert_eq!(client.get(&link).await.status, 410);
}

#[tokio::test]
async fn a_download_streams_and_is_incomplete_after_a_revocation() {
    let world = World::new(1);
    let client = TestClient::with_api(&world, 1, api()).await;
    let token = client.set_up().await;
    let link = client.call(&token, "GET /api/endless", DOWNLOAD, "").await.field("url");
    let request = format!("GET {link} HTTP/1.1\r\nHost: {HOST}\r\nConnection: close\r\n\r\n");
    let mut stream = client.open(&request).await;
    read_first_chunk(&mut stream).await;
    revoke_all(&world);
    let mut rest = Vec::new();
    // The connection is aborted.
    let _ = stream.read_to_end(&mut rest).await;
    assert!(!rest.ends_with(b"0\r\n\r\n"), "the final chunk marks a complete response");
}

#[tokio::test]
async fn a_large_upload_reaches_the_api_before_it_is_complete() {
    let world = World::new(1);
    let client = TestClient::with_api(&world, 1, api()).await;
    let token = client.set_up().await;
    let request = format!(
        "POST /api/echo HTTP/1.1\r\nHost: {HOST}\r\nAuthorization: Bearer {token}\r\n\
         Content-Length: 8000000000\r\n\r\nfirst chunk"
    );
    read_first_chunk(&mut client.open(&request).await).await;
}

#[tokio::test]
async fn a_browser_can_finish_a_refused_upload_and_read_the_reason() {
    let world = World::new(1);
    let client = TestClient::with_api(&world, 1, api()).await;
    let token = client.set_up().await;
    // More than the sockets can buffer.
    let body = "x".repeat(32 << 20);
    let request = format!(
        "POST /api/missing HTTP/1.1\r\nHost: {HOST}\r\nOrigin: https://{HOST}\r\n\
         Authorization: Bearer {token}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut status = [0; 12];
    client.open(&request).await.read_exact(&mut status).await.expect("read the response");
    assert_eq!(&status, b"HTTP/1.1 404");
}
