use axum::{Router, routing::post};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, copy, duplex, split};

use super::*;
use crate::connections::{Client, Connections, Limits};

/// Echoes input until end of file.
async fn echo(request: Request) -> Response {
    hijack(request, OutputFormat::Raw, |connection| async move {
        let (mut reader, mut writer) = split(connection);
        drop(copy(&mut reader, &mut writer).await);
        drop(writer.shutdown().await);
    })
}

fn connect(connections: &Connections) -> DuplexStream {
    let (near, far) = duplex(1024);
    let router = Router::new().route("/attach", post(echo));
    tokio::spawn(connections.serve(far, Client::Process(1), router));
    near
}

/// Sends an attach request and returns the response headers.
async fn send_attach(stream: &mut DuplexStream, headers: &str) -> String {
    let request = format!("POST /attach HTTP/1.1\r\nHost: here\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(head).unwrap()
}

const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: tcp\r\n";

#[tokio::test]
async fn an_upgraded_connection_is_bidirectional() {
    let mut stream = connect(&Connections::default());
    let head = send_attach(&mut stream, UPGRADE).await;
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    for message in ["one", "three"] {
        stream.write_all(message.as_bytes()).await.unwrap();
        let mut received = vec![0; message.len()];
        stream.read_exact(&mut received).await.unwrap();
        assert_eq!(received, message.as_bytes());
    }
    stream.shutdown().await.unwrap();
    assert_eq!(stream.read(&mut [0; 8]).await.unwrap(), 0, "the output ends with the input");
}

#[tokio::test]
async fn a_client_without_an_upgrade_gets_a_body() {
    let mut stream = connect(&Connections::default());
    let head = send_attach(&mut stream, "Connection: close\r\nContent-Length: 3\r\n").await;
    assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    stream.write_all(b"one").await.unwrap();
    let mut body = String::new();
    stream.read_to_string(&mut body).await.unwrap();
    assert!(body.contains("one"), "{body}");
}

#[tokio::test]
async fn a_hijacked_connection_counts_towards_the_limit() {
    let limits = Limits { connections: 1, per_client: 1, streams: 1, streams_per_client: 1 };
    let connections = Connections::new(limits);
    let mut first = connect(&connections);
    assert!(send_attach(&mut first, UPGRADE).await.contains(" 101 "));
    assert!(send_attach(&mut connect(&connections), UPGRADE).await.contains(" 503 "));
    drop(first);
    // The server detects the disconnect asynchronously.
    for _ in 0..100 {
        if send_attach(&mut connect(&connections), UPGRADE).await.contains(" 101 ") {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    panic!("the connection was not unregistered");
}

#[tokio::test]
async fn a_half_closed_client_reads_until_the_server_closes() {
    let ((mut client, near), (far, mut server)) = (duplex(8), duplex(8));
    let joined = tokio::spawn(join(near, far));
    client.write_all(b"a request").await.expect("write to the stream");
    client.shutdown().await.expect("shut down the stream");
    let mut requested = String::new();
    server.read_to_string(&mut requested).await.expect("a valid request");
    server.write_all(b"a response").await.expect("write to the stream");
    drop(server);
    let mut response = String::new();
    client.read_to_string(&mut response).await.expect("read the response");
    assert_eq!((requested.as_str(), response.as_str()), ("a request", "a response"));
    joined.await.expect("the copy ends while the client is connected");
}
