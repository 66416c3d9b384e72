//! Tests of the dashboard over TLS.

mod downloads;
mod sessions;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

use bramble_api::{Connections, fixture::World, serve_tls};
use bramble_control::password::ClaimWindow;
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::AbortHandle,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, RootCertStore, pki_types::ServerName},
};

use crate::{certificate::DashboardCertificate, router};

const HOST: &str = "bramble.local";

/// A node's dashboard and a client that trusts its certificate.
struct TestClient {
    address: SocketAddr,
    browser: TlsConnector,
    serving: AbortHandle,
}

/// An HTTP response.
struct TestResponse {
    status: u16,
    head: String,
    body: Vec<u8>,
}

impl TestResponse {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("{}", self.text()))
    }

    fn field(&self, name: &str) -> String {
        self.json()[name].as_str().unwrap_or_else(|| panic!("{}", self.text())).to_owned()
    }
}

/// A local address that the dashboard rejects.
const BLOCKED_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

impl TestClient {
    async fn start(world: &World, node: u8) -> Self {
        Self::with_api(world, node, world.router(node)).await
    }

    async fn with_api(world: &World, node: u8, api: axum::Router) -> Self {
        let directory = tempfile::tempdir().expect("create the directory");
        let certificate =
            DashboardCertificate::load_or_create(&directory.path().join("page"), "pi-1");
        let certificate = certificate.expect("a certificate");
        let mut roots = RootCertStore::empty();
        roots.add(certificate.certificate()).expect("a valid CA");
        let browser =
            ClientConfig::builder_with_provider(Arc::new(bramble_peering::crypto_provider()))
                .with_safe_default_protocol_versions()
                .expect("supported TLS versions")
                .with_root_certificates(roots)
                .with_no_client_auth();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind a port");
        let address = listener.local_addr().expect("a valid address");
        world.control(1).passwords.window.send_replace(ClaimWindow::Joined);
        let router =
            router(world.control(node), api, certificate.fingerprint(), 2_376, Arc::new(|_| true));
        let connections = Connections::default();
        let serving = serve_tls(listener, certificate.config(), connections, router, |ip| {
            ip != BLOCKED_ADDRESS
        });
        let serving = tokio::spawn(serving).abort_handle();
        Self { address, browser: TlsConnector::from(Arc::new(browser)), serving }
    }

    async fn open(&self, request: &str) -> tokio_rustls::client::TlsStream<TcpStream> {
        let name = ServerName::try_from(HOST).expect("a valid name");
        let stream = TcpStream::connect(self.address).await.expect("connect to the server");
        let mut stream = self.browser.connect(name, stream).await.expect("complete the handshake");
        stream.write_all(request.as_bytes()).await.expect("send the request");
        stream
    }

    /// Sets the first password, and returns the session's token.
    async fn set_up(&self) -> String {
        self.post("/sign-in", "password=open+sesame&again=open+sesame").await.field("token")
    }

    /// Sends `target`, such as `GET /api/info`, with a token. Each of `headers` ends with CRLF.
    /// HTTP/1.0 avoids chunked responses.
    async fn call(&self, token: &str, target: &str, headers: &str, body: &str) -> TestResponse {
        self.send(format!(
            "{target} HTTP/1.0\r\nHost: {HOST}\r\nAuthorization: Bearer {token}\r\n{headers}\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        ))
        .await
    }

    async fn send(&self, request: String) -> TestResponse {
        let mut stream = self.open(&request).await;
        let mut response = Vec::new();
        // The server may close without a TLS `close_notify`.
        let _ = stream.read_to_end(&mut response).await;
        let end = response.windows(4).position(|end| end == b"\r\n\r\n").expect("response headers");
        let head = String::from_utf8_lossy(&response[..end]).into_owned();
        let status = head[9..12].parse().expect("a status");
        TestResponse { status, head, body: response.split_off(end + 4) }
    }

    async fn get(&self, path: &str) -> TestResponse {
        self.send(format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\nConnection: close\r\n\r\n")).await
    }

    async fn post_from(&self, site: &str, path: &str, form: &str) -> TestResponse {
        self.send(format!(
            "POST {path} HTTP/1.1\r\nHost: {HOST}\r\nOrigin: {site}\r\nConnection: close\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
            form.len()
        ))
        .await
    }

    async fn post(&self, path: &str, form: &str) -> TestResponse {
        self.post_from("https://bramble.local", path, form).await
    }
}

impl Drop for TestClient {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

#[tokio::test]
async fn the_first_visitor_sets_the_password_and_downloads_credentials() {
    let world = World::new(2);
    // Use a follower to exercise forwarding.
    let client = TestClient::start(&world, 2).await;
    let first = client.get("/").await;
    assert_eq!(first.status, 200, "{}", first.text());
    assert!(first.text().contains("Set password"), "{}", first.text());
    assert!(first.head.contains("default-src 'none'"), "{}", first.head);
    let mismatch = client.post("/password", "password=open+sesame&again=open+sesam").await;
    assert_eq!(mismatch.status, 400);
    let short = client.post("/password", "password=sesame&again=sesame").await;
    assert!(short.status == 400 && short.text().contains("at least 8"), "{}", short.text());
    let chosen = client.post("/password", "password=open+sesame&again=open+sesame").await;
    assert_eq!(chosen.status, 303, "{}", chosen.text());
    let second = client.post("/password", "password=open+barley&again=open+barley").await;
    assert_eq!(second.status, 409, "a password is set");

    let page = client.get("/").await.text();
    assert!(page.contains("Download credentials") && page.contains("tcp://bramble.local:2376"));
    let wrong = client.post("/access", "name=laptop&password=open+barley").await;
    assert_eq!(wrong.status, 403);
    assert!(wrong.text().contains("incorrect admin password"), "{}", wrong.text());
    let issued = client.post("/access", "name=laptop&password=open+sesame").await;
    assert_eq!(issued.status, 200, "{}", issued.text());
    assert!(issued.head.contains("bramble-access.tar"), "{}", issued.head);
    let again = client.post("/access", "name=laptop&password=open+sesame").await;
    assert!(again.status == 409 && again.text().contains("choose another"), "{}", again.text());
    let mut archive = tar::Archive::new(&issued.body[..]);
    let files = archive.entries().expect("an archive").map(|file| {
        let file = file.expect("a file");
        (file.path().expect("a path").display().to_string(), file.header().mode().expect("a mode"))
    });
    let names = [
        "ca.pem",
        "cert.pem",
        "key.pem",
        "registry/ca.crt",
        "registry/client.cert",
        "registry/client.key",
        "token",
    ];
    assert_eq!(files.collect::<Vec<_>>(), names.map(|name| (name.to_owned(), 0o600)));
}

#[tokio::test]
async fn a_session_can_use_the_api_until_revoked() {
    let world = World::new(2);
    let client = TestClient::start(&world, 2).await;
    client.post("/password", "password=open+sesame&again=open+sesame").await;
    assert_eq!(client.post("/sign-in", "password=open+barley").await.status, 403);
    let signed = client.post("/sign-in", "password=open+sesame").await;
    let credential: Value = serde_json::from_slice(&signed.body).expect("credentials");
    let send = async |method: &str, path: &str, token: &Value| {
        let token = token.as_str().expect("a token");
        client
            .send(format!(
                "{method} {path} HTTP/1.1\r\nHost: {HOST}\r\nOrigin: https://{HOST}\r\n\
                 Authorization: Bearer {token}\r\nConnection: close\r\n\r\n"
            ))
            .await
            .status
    };
    assert_eq!(send("GET", "/api/services", &credential["token"]).await, 200);
    assert_eq!(send("GET", "/api/services", &credential["name"]).await, 401, "invalid token");
    assert_eq!(client.get("/api/services").await.status, 401);
    let own =
        format!("/api/bramble/accesses/{}", credential["name"].as_str().expect("a valid name"));
    assert_eq!(send("DELETE", &own, &credential["token"]).await, 204);
    assert_eq!(send("GET", "/api/services", &credential["token"]).await, 401);
}

#[tokio::test]
async fn failed_logins_are_throttled_per_client() {
    let world = World::new(1);
    let client = TestClient::start(&world, 1).await;
    client.post("/password", "password=open+sesame&again=open+sesame").await;
    for attempt in 0..5 {
        let wrong = client.post("/access", &format!("name=laptop&password=guess{attempt}")).await;
        assert_eq!(wrong.status, 403);
    }
    let late = client.post("/access", "name=laptop&password=open+sesame").await;
    assert_eq!(late.status, 429, "even with the correct password");
    assert!(late.text().contains("try again in 10 minutes"), "{}", late.text());
    assert_eq!(client.get("/").await.status, 200);
    assert_eq!(world.node(1).get("/services").await.status, 200);
}

#[tokio::test]
async fn a_leader_change_does_not_reset_login_throttling() {
    let world = World::new(3);
    let client = TestClient::start(&world, 1).await;
    client.post("/password", "password=open+sesame&again=open+sesame").await;
    let mut wrong = 0;
    for leader in [1, 2, 3, 1, 2, 3] {
        world.set_leader(Some(leader));
        let attempt = client.post("/access", "name=laptop&password=open+barley").await;
        wrong += u8::from(attempt.status == 403);
    }
    assert_eq!(wrong, 5);
    assert_eq!(client.post("/access", "name=laptop&password=open+sesame").await.status, 429);
}

#[tokio::test]
async fn cross_site_requests_are_rejected() {
    let world = World::new(1);
    let client = TestClient::start(&world, 1).await;
    let form = "password=open+sesame&again=open+sesame";
    let foreign = client.post_from("https://example.org", "/password", form).await;
    assert_eq!(foreign.status, 403);
    let rebound = "GET / HTTP/1.1\r\nHost: example.org\r\nConnection: close\r\n\r\n".to_owned();
    assert_eq!(client.send(rebound).await.status, 403);
    assert!(world.state().admin_password().is_none());
}

#[tokio::test]
async fn password_setup_closes_after_an_hour() {
    let world = World::new(1);
    let client = TestClient::start(&world, 1).await;
    world.control(1).passwords.window.send_replace(ClaimWindow::Closed);
    assert!(client.get("/").await.text().contains("can set one only during"));
    let late = client.post("/password", "password=open+sesame&again=open+sesame").await;
    assert_eq!(late.status, 409, "{}", late.text());
    assert_eq!(client.post("/access", "name=laptop&password=open+sesame").await.status, 409);
}

/// An appliance also serves the dashboard on port 443, which the firewall leaves open for services.
#[tokio::test]
async fn local_containers_are_rejected_before_the_handshake() {
    let client = TestClient::start(&World::new(1), 1).await;
    let socket = tokio::net::TcpSocket::new_v4().expect("create the socket");
    socket.bind((BLOCKED_ADDRESS, 0).into()).expect("bind the loopback address");
    let stream = socket.connect(client.address).await.expect("connect to the server");
    let name = ServerName::try_from(HOST).expect("a valid name");
    assert!(client.browser.connect(name, stream).await.is_err());
}
