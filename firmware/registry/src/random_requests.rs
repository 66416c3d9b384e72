//! Property test: every request gets a response, and none causes a server error.

use axum::{body::Body, http::Request};
use bramble_api::fixture::World;
use proptest::{
    collection::vec,
    sample::select,
    test_runner::{Config, TestCaseError, TestRunner},
};

const METHODS: [&str; 7] = ["GET", "HEAD", "PUT", "POST", "PATCH", "DELETE", "OPTIONS"];
const PATHS: [&str; 16] = [
    "_catalog",
    "a/tags/list",
    "a/manifests/1",
    "a/manifests/sha256:0",
    "a/manifests/{digest}",
    "a/blobs/{digest}",
    "a/blobs/sha512:1",
    "a/blobs/uploads/",
    "a/blobs/uploads/",
    "{upload}",
    "{upload}",
    "{upload}?digest={digest}",
    "a/blobs/uploads/?digest={digest}",
    "a/blobs/uploads/?mount={digest}&from=b",
    "a/referrers/{digest}",
    "../%2e%2e/x",
];
const HEADERS: [(&str, &str); 10] = [
    ("Range", "bytes=0-"),
    ("Range", "bytes=5-1"),
    ("Range", "bytes=-99999999999999999999"),
    ("Content-Range", "0-3"),
    ("Content-Range", "4-7"),
    ("Content-Range", "9-1"),
    ("Content-Length", "4"),
    ("Content-Type", "application/vnd.oci.image.manifest.v1+json"),
    ("Accept", "*/*"),
    ("X", "y"),
];
const BODIES: [&str; 6] =
    ["", "four", "{}", "{\"manifests\":[]}", "{\"config\":{\"digest\":\"x\",\"size\":-1}}", "[[[["];
/// The digest of `four`.
const DIGEST: &str = "sha256:04efaf080f5a3e74e1c29d1ca6a48569382cbbcd324e8d59d2b83ef21c039f00";

#[test]
fn no_request_sequence_causes_a_server_error() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("build the runtime");
    let request =
        (select(&METHODS[..]), select(&PATHS[..]), select(&HEADERS[..]), select(&BODIES[..]));
    let mut runner = TestRunner::new(Config { cases: 40, ..Config::default() });
    let result = runner.run(&vec(request, 1..25), |requests| {
        runtime.block_on(async {
            let world = World::with_routes(1, &[crate::routes]);
            let mut upload = "a/blobs/uploads/none".to_owned();
            for (method, template, (name, value), body) in requests {
                let path = template.replace("{digest}", DIGEST).replace("{upload}", &upload);
                let request = Request::builder().method(method).uri(format!("/v2/{path}"));
                let request = request.header(name, value).body(Body::from(body));
                let response = world.node(1).request(request.expect("a valid request")).await;
                if response.status >= 500 {
                    let body = String::from_utf8_lossy(&response.body).into_owned();
                    return Err(TestCaseError::fail(format!("{method} {path}: {body}")));
                }
                let location = response.headers.get("location").and_then(|it| it.to_str().ok());
                if let Some(started) = location.and_then(|it| it.strip_prefix("/v2/")) {
                    upload = started.to_owned();
                }
            }
            Ok(())
        })
    });
    result.unwrap_or_else(|error| panic!("{error}"));
}
