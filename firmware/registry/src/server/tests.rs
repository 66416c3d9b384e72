use axum::{body::Body, http::StatusCode};
use bramble_api::fixture::{World, credential};
use bramble_cluster::Timestamp;
use bramble_control::certificate::ServerCertificate;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

/// Sends a request on a new connection, without TLS, and returns the status code.
async fn send(server: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(server).await.expect("connect to the server");
    let request = format!("{request}\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("send the request");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("read the response");
    response.split_whitespace().nth(1).unwrap_or_default().to_owned()
}

#[tokio::test]
async fn plain_http_is_accepted_only_from_the_node_itself() {
    let world = World::with_routes(1, &[crate::routes]);
    let credentials = [credential(1, "all", false), credential(2, "look", true)];
    let credentials =
        credentials.into_iter().map(|credential| (credential.id, credential)).collect();
    let map = NetworkMap { credentials, ..NetworkMap::default() };
    let (_sender, maps) = watch::channel(Arc::new(map));
    let config = ServerConfig::builder_with_provider(Arc::new(bramble_peering::crypto_provider()))
        .with_safe_default_protocol_versions()
        .expect("supported TLS versions")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(ServerCertificate::default()));
    let directory = tempfile::tempdir().expect("create the directory");
    let clock = Clock::load(directory.path(), Timestamp::default()).expect("load the clock");
    let config = Arc::new(config);
    let mut served = Vec::new();
    for is_trusted in [true, false] {
        let server = RegistryServer::new(
            Arc::clone(&config),
            maps.clone(),
            clock.clone(),
            world.router(1),
            Arc::new(move |_, _| is_trusted),
        );
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        served.push(listener.local_addr().expect("the listener has an address"));
        tokio::spawn(async move { server.serve(listener).await });
    }
    let [own, other] = served[..] else { panic!("expected two listeners") };
    assert_eq!(send(own, "GET /v2/ HTTP/1.1").await, "200");
    assert_eq!(send(own, "POST /v2/a/blobs/uploads/ HTTP/1.1").await, "202");
    assert_eq!(send(own, "GET /services HTTP/1.1").await, "400", "only the registry is served");
    assert_eq!(send(other, "GET /v2/ HTTP/1.1").await, "401");
    let bearer =
        |target: &str, token: &str| format!("{target} HTTP/1.1\r\nAuthorization: Bearer {token}");
    assert_eq!(send(other, &bearer("GET /v2/", "wrong")).await, "401");
    assert_eq!(send(other, &bearer("GET /v2/", "look")).await, "200");
    assert_eq!(send(other, &bearer("POST /v2/a/blobs/uploads/", "look")).await, "403");
    assert_eq!(send(other, &bearer("POST /v2/a/blobs/uploads/", "all")).await, "202");
}

#[tokio::test]
async fn remote_clients_must_use_tls() {
    let refused = needs_tls().await.into_response();
    assert_eq!(refused.status(), StatusCode::FORBIDDEN);
    let body =
        axum::body::to_bytes(Body::new(refused.into_body()), 1_024).await.expect("read the body");
    assert!(String::from_utf8_lossy(&body).contains("https"));
}
