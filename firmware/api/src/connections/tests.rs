use std::{net::IpAddr, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    task::AbortHandle,
};

use super::{Client, Connections, Limits};
use crate::{fixture::World, server::Socket};

/// A node's API on a Unix socket.
struct TestServer {
    directory: tempfile::TempDir,
    server_task: AbortHandle,
}

impl TestServer {
    async fn start() -> Self {
        let directory = tempfile::tempdir().expect("create the directory");
        let socket =
            Socket::bind(&directory.path().join("api.sock")).await.expect("create the socket");
        let server_task = tokio::spawn(async move {
            socket.serve(World::new(1).router(1)).await;
        });
        let server_task = server_task.abort_handle();
        Self { directory, server_task }
    }

    async fn connect(&self) -> UnixStream {
        loop {
            match UnixStream::connect(self.directory.path().join("api.sock")).await {
                Ok(stream) => return stream,
                // The listen backlog is full.
                Err(_) => tokio::task::yield_now().await,
            }
        }
    }

    /// Sends a request and returns the connection and the start of the response.
    async fn get(&self, path: &str) -> (UnixStream, String) {
        let mut stream = self.connect().await;
        let request = format!("GET {path} HTTP/1.1\r\nHost: docker\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("send the request");
        let mut response = Vec::new();
        while !response.windows(4).any(|end| end == b"\r\n\r\n") {
            assert_ne!(
                stream.read_buf(&mut response).await.expect("read the response"),
                0,
                "the connection closed before the headers ended"
            );
        }
        (stream, String::from_utf8(response).expect("valid UTF-8"))
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.server_task.abort();
    }
}

#[tokio::test]
async fn idle_connections_do_not_block_new_ones() {
    let server = TestServer::start().await;
    let mut idle_connections = Vec::new();
    for _ in 0..=Limits::default().per_client {
        idle_connections.push(server.connect().await);
    }
    let (_, response) = server.get("/_ping").await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    // The oldest were evicted.
    assert_eq!(idle_connections[0].read(&mut [0]).await.unwrap_or(0), 0);
}

#[tokio::test]
async fn idle_event_streams_do_not_block_requests() {
    let server = TestServer::start().await;
    let (mut open, mut refused) = (Vec::new(), 0);
    for _ in 0..Limits::default().streams_per_client + 32 {
        let (stream, response) = server.get("/v1.47/events").await;
        if response.starts_with("HTTP/1.1 200") {
            open.push(stream);
        } else {
            assert!(response.starts_with("HTTP/1.1 503"), "{response}");
            refused += 1;
        }
    }
    assert!(open.len() >= Limits::default().streams_per_client, "{refused} were refused");
    let (_, response) = server.get("/_ping").await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

#[tokio::test]
async fn an_incomplete_first_request_times_out() {
    let server = TestServer::start().await;
    let mut stream = server.connect().await;
    stream.write_all(b"GET /_ping HTTP/1.1\r\nHost: ").await.expect("send the request");
    while stream.write_all(b"x").await.is_ok() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(stream.read(&mut [0]).await.unwrap_or(0), 0, "the server sends no response");
}

#[tokio::test]
async fn a_connection_is_kept_for_the_next_request() {
    let server = TestServer::start().await;
    let (mut stream, _) = server.get("/_ping").await;
    stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").await.expect("send the request");
    let mut rest = String::new();
    stream.read_to_string(&mut rest).await.expect("valid UTF-8");
    assert!(rest.contains("200 OK") && rest.contains("ApiVersion"), "{rest}");
}

#[tokio::test]
async fn a_client_can_finish_an_upload_that_was_refused() {
    let server = TestServer::start().await;
    let chunk = format!("10000\r\n{}\r\n", "x".repeat(0x10000));
    for request in ["PUT /containers/none/archive?path=/", "POST /build?squash=1", "POST /none"] {
        let mut stream = server.connect().await;
        let head =
            format!("{request} HTTP/1.1\r\nHost: docker\r\nTransfer-Encoding: chunked\r\n\r\n");
        stream.write_all(head.as_bytes()).await.expect("send the request");
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.expect("read the status");
        assert!(matches!(&status, b"HTTP/1.1 404" | b"HTTP/1.1 501"), "{request}: {status:?}");
        // Docker's client reports a failed write instead of the response.
        stream.write_all(chunk.repeat(16).as_bytes()).await.expect(request);
        stream.write_all(b"0\r\n\r\n").await.expect(request);
    }
}

#[tokio::test]
async fn the_server_closes_a_connection_after_the_client_does() {
    let (mut client, stream) = tokio::io::duplex(4_096);
    let router = World::new(1).router(1);
    let server_task = Connections::default().serve(stream, Client::Process(0), router);
    let server_task = tokio::spawn(server_task);
    let request = b"GET /_ping HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n";
    client.write_all(request).await.expect("send the request");
    client.read_to_end(&mut Vec::new()).await.expect("read the response");
    let result = tokio::time::timeout(Duration::from_secs(5), server_task).await;
    result.expect("the connection task ends").expect("no panic");
}

#[test]
fn ipv6_clients_are_grouped_by_prefix() {
    let at = |text: &str| Client::at(text.parse::<IpAddr>().expect("a valid address"));
    assert_eq!(at("::ffff:192.168.1.5"), at("192.168.1.5"));
    assert_ne!(at("192.168.1.5"), at("192.168.1.6"));
    assert_eq!(at("fd00:1:2:3::1"), at("fd00:1:2:3:ffff::2"));
    assert_ne!(at("fd00:1:2:3::1"), at("fd00:1:2:4::1"));
}

#[tokio::test]
async fn requests_after_leaving_reach_the_restarted_daemon() {
    let directory = tempfile::tempdir().expect("create the directory");
    let path = directory.path().join("api.sock");
    let socket = std::sync::Arc::new(Socket::bind(&path).await.expect("create the socket"));
    let server_task = std::sync::Arc::clone(&socket);
    let server_task = tokio::spawn(async move { server_task.serve(World::new(1).router(1)).await });
    let mut idle = UnixStream::connect(&path).await.expect("connect to the server");
    idle.write_all(b"GET /_ping HTTP/1.1\r\nHost: docker\r\n\r\n").await.expect("send the request");
    let mut response = [0; 12];
    idle.read_exact(&mut response).await.expect("read the response");
    assert_eq!(&response, b"HTTP/1.1 200");
    socket.stop_accepting();
    let mut rest = Vec::new();
    let result = tokio::time::timeout(Duration::from_secs(5), idle.read_to_end(&mut rest)).await;
    result.expect("an idle connection ends").expect("a clean shutdown");
    server_task.abort();
}
