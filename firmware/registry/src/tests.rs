//! The checks of the distribution specification's conformance suite, and cluster-specific
//! behaviour.

use axum::{body::Body, http::Request};
use bramble_api::fixture::{Client, TestResponse, World};
use bramble_cluster::Digest;
use bramble_control::credentials::token_digest;
use serde_json::{Value, json};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

fn digest(bytes: &[u8]) -> Digest {
    token_digest(std::str::from_utf8(bytes).expect("test data is text"))
}

fn sha512_digest(bytes: &[u8]) -> String {
    format!("sha512:{}", hex::encode(ring::digest::digest(&ring::digest::SHA512, bytes)))
}

/// A client for one node's registry.
struct Registry(Client);

impl Registry {
    fn new(world: &World, node: u8) -> Self {
        Self(world.node(node))
    }

    async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> TestResponse {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        self.0.request(request.body(Body::from(body.to_vec())).expect("a valid request")).await
    }

    async fn get(&self, path: &str) -> TestResponse {
        self.send("GET", path, &[], b"").await
    }

    async fn status(&self, method: &str, path: &str) -> u16 {
        self.send(method, path, &[], b"").await.status
    }

    /// Starts an upload and returns its location.
    async fn begin(&self, repository: &str) -> String {
        let started =
            self.send("POST", &format!("/v2/{repository}/blobs/uploads/"), &[], b"").await;
        assert_eq!(started.status, 202);
        header(&started, "location")
    }

    /// Pushes a blob in one request.
    async fn blob(&self, repository: &str, bytes: &[u8]) -> Digest {
        let digest = digest(bytes);
        let path = format!("/v2/{repository}/blobs/uploads/?digest={digest}");
        let pushed = self.send("POST", &path, &[], bytes).await;
        assert_eq!(pushed.status, 201, "{}", code(&pushed));
        digest
    }

    async fn put(
        &self,
        repository: &str,
        reference: &str,
        kind: &str,
        document: &Value,
    ) -> TestResponse {
        let path = format!("/v2/{repository}/manifests/{reference}");
        self.send("PUT", &path, &[("Content-Type", kind)], document.to_string().as_bytes()).await
    }

    /// Pushes a configuration and layers, and then their manifest.
    async fn manifest(&self, repository: &str, tag: &str, extra: Value) -> (String, Value) {
        let config = self.blob(repository, b"{}").await;
        let mut document = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": {"mediaType": "application/vnd.oci.empty.v1+json", "digest": config.to_string(), "size": 2},
            "layers": [],
        });
        let fields = extra.as_object().expect("a JSON object").clone();
        document.as_object_mut().expect("a JSON object").extend(fields);
        let pushed = self.put(repository, tag, MANIFEST, &document).await;
        assert_eq!(pushed.status, 201, "{}", code(&pushed));
        let digest = digest(document.to_string().as_bytes()).to_string();
        assert_eq!(header(&pushed, "docker-content-digest"), digest);
        (digest, document)
    }
}

fn header(response: &TestResponse, name: &str) -> String {
    let value = response.headers.get(name).unwrap_or_else(|| panic!("no {name}: {response:?}"));
    value.to_str().expect("valid UTF-8").to_owned()
}

/// The error code of a response.
fn code(response: &TestResponse) -> String {
    let error: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    error["errors"][0]["code"].as_str().unwrap_or_default().to_owned()
}

fn descriptor(kind: &str, bytes: &[u8]) -> Value {
    json!({"mediaType": kind, "digest": digest(bytes).to_string(), "size": bytes.len()})
}

#[tokio::test]
async fn an_empty_registry_has_empty_lists() {
    let world = World::with_routes(1, &[crate::routes]);
    let registry = Registry::new(&world, 1);
    assert_eq!(registry.status("GET", "/v2/").await, 200);
    let tags = registry.get("/v2/a/b/tags/list").await;
    assert_eq!((tags.status, tags.json()), (200, json!({"name": "a/b", "tags": []})));
    let unknown = digest(b"nobody");
    let referrers = registry.get(&format!("/v2/a/b/referrers/{unknown}")).await;
    assert_eq!(header(&referrers, "content-type"), INDEX);
    let empty = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": []});
    assert_eq!((referrers.status, referrers.json()), (200, empty));
    let missing = registry.get("/v2/a/b/manifests/latest").await;
    assert_eq!((missing.status, code(&missing).as_str()), (404, "MANIFEST_UNKNOWN"));
    let missing = registry.get(&format!("/v2/a/b/blobs/{unknown}")).await;
    assert_eq!((missing.status, code(&missing).as_str()), (404, "BLOB_UNKNOWN"));
    for path in ["/v2/a/b/manifests/sha256:baddigeststring", "/v2/A/tags/list", "/v2/a/what/ever"] {
        assert!([400, 404].contains(&registry.status("GET", path).await), "{path}");
    }
}

#[tokio::test]
async fn uploads_can_be_monolithic_chunked_or_streamed() {
    let world = World::with_routes(1, &[crate::routes]);
    let registry = Registry::new(&world, 1);
    registry.blob("a", b"at once").await;
    registry.blob("a", b"").await;
    let content = b"in three pieces";
    let digest = digest(content);
    for last_by_put in [false, true] {
        let mut location = registry.begin("a").await;
        for (begin, end) in [(0, 5), (5, 10), (10, 15)] {
            if last_by_put && end == 15 {
                break;
            }
            let range = format!("{begin}-{}", end - 1);
            let headers = [("Content-Range", range.as_str())];
            let chunk = registry.send("PATCH", &location, &headers, &content[begin..end]).await;
            assert_eq!((chunk.status, header(&chunk, "range")), (202, format!("0-{}", end - 1)));
            location = header(&chunk, "location");
        }
        let last: &[u8] = if last_by_put { &content[10..] } else { b"" };
        let finished =
            registry.send("PUT", &format!("{location}?digest={digest}"), &[], last).await;
        assert_eq!(finished.status, 201, "{}", code(&finished));
        assert_eq!(registry.get(&header(&finished, "location")).await.body, content);
    }
    let location = registry.begin("a").await;
    assert_eq!(registry.send("PATCH", &location, &[], b"as a stream").await.status, 202);
    let digest = super::tests::digest(b"as a stream");
    assert_eq!(registry.status("PUT", &format!("{location}?digest={digest}")).await, 201);
    for bytes in [&b"at once"[..], b"", b"as a stream"] {
        let path = format!("/v2/a/blobs/{}", super::tests::digest(bytes));
        let (fetched, head) =
            (registry.get(&path).await, registry.send("HEAD", &path, &[], b"").await);
        assert_eq!((fetched.status, fetched.body.as_slice()), (200, bytes));
        assert_eq!((head.status, head.body.len()), (200, 0));
        for name in ["content-length", "docker-content-digest", "content-type"] {
            assert_eq!(header(&fetched, name), header(&head, name), "{name}");
        }
        assert_eq!(header(&head, "content-length"), bytes.len().to_string());
    }
}

#[tokio::test]
async fn an_upload_can_be_resumed_or_cancelled() {
    let world = World::with_routes(1, &[crate::routes]);
    let registry = Registry::new(&world, 1);
    let location = registry.begin("a").await;
    assert_eq!(registry.send("PATCH", &location, &[], b"half ").await.status, 202);
    for range in ["0-4", "7-9", "nonsense"] {
        let refused =
            registry.send("PATCH", &location, &[("Content-Range", range)], b"again").await;
        assert_eq!((refused.status, code(&refused).as_str()), (416, "BLOB_UPLOAD_INVALID"));
    }
    let progress = registry.get(&location).await;
    assert_eq!((progress.status, header(&progress, "range")), (204, "0-4".to_owned()));
    let location = header(&progress, "location");
    let range = [("Content-Range", "5-8")];
    assert_eq!(registry.send("PATCH", &location, &range, b"done").await.status, 202);
    let path = format!("{location}?digest={}", digest(b"half done"));
    assert_eq!(registry.status("PUT", &path).await, 201);
    let location = registry.begin("a").await;
    assert_eq!(registry.status("DELETE", &location).await, 204);
    for method in ["PATCH", "GET", "DELETE"] {
        let gone = registry.send(method, &location, &[], b"").await;
        assert_eq!((gone.status, code(&gone).as_str()), (404, "BLOB_UPLOAD_UNKNOWN"), "{method}");
    }
}

#[tokio::test]
async fn a_digest_mismatch_is_rejected_and_stores_nothing() {
    let world = World::with_routes(1, &[crate::routes]);
    let registry = Registry::new(&world, 1);
    let wrong = digest(b"right");
    let path = format!("/v2/a/blobs/uploads/?digest={wrong}");
    let refused = registry.send("POST", &path, &[], b"wrong").await;
    assert_eq!((refused.status, code(&refused).as_str()), (400, "DIGEST_INVALID"));
    let location = registry.begin("a").await;
    assert_eq!(registry.send("PATCH", &location, &[], b"wrong").await.status, 202);
    for digest in [&wrong.to_string(), "sha256:baddigeststring", "md5:00", ""] {
        let refused = registry.send("PUT", &format!("{location}?digest={digest}"), &[], b"").await;
        assert!([400, 404].contains(&refused.status), "{digest}: {}", refused.status);
    }
    assert_eq!(registry.status("GET", &format!("/v2/a/blobs/{wrong}")).await, 404);
    let manifest = json!({"config": {"digest": wrong.to_string(), "size": 5}}).to_string();
    let path = format!("/v2/a/manifests/{wrong}");
    let refused = registry.send("PUT", &path, &[], manifest.as_bytes()).await;
    assert_eq!((refused.status, code(&refused).as_str()), (400, "DIGEST_INVALID"));
}

#[tokio::test]
async fn a_blob_is_mounted_from_another_repository() {
    let world = World::with_routes(1, &[crate::routes]);
    let registry = Registry::new(&world, 1);
    let digest = registry.blob("one", b"shared").await;
    for path in [
        format!("/v2/two/blobs/uploads/?mount={digest}&from=one"),
        format!("/v2/two/blobs/uploads/?mount={digest}"),
    ] {
        let mounted = registry.send("POST", &path, &[], b"").await;
        assert_eq!(mounted.status, 201);
        assert_eq!(registry.get(&header(&mounted, "location")).await.body, b"shared");
    }
    let unknown = super::tests::digest(b"unknown");
    let path = format!("/v2/two/blobs/uploads/?mount={unknown}&from=one");
    let started = registry.send("POST", &path, &[], b"").await;
    let path = format!("{}?digest={unknown}", header(&started, "location"));
    assert_eq!(
        (started.status, registry.send("PUT", &path, &[], b"unknown").await.status),
        (202, 201)
    );
}

#[tokio::test]
async fn blobs_support_range_requests() {
    let world = World::with_routes(1, &[crate::routes]);
    let registry = Registry::new(&world, 1);
    let path = format!("/v2/a/blobs/{}", registry.blob("a", b"0123456789").await);
    let part = registry.send("GET", &path, &[("Range", "bytes=3-5")], b"").await;
    assert_eq!((part.status, part.body.as_slice()), (206, &b"345"[..]));
    assert_eq!(header(&part, "content-range"), "bytes 3-5/10");
    assert_eq!(header(&part, "content-length"), "3");
    let outside = registry.send("GET", &path, &[("Range", "bytes=10-")], b"").await;
    assert_eq!((outside.status, header(&outside, "content-range")), (416, "bytes */10".to_owned()));
}

#[tokio::test]
async fn sha512_digests_are_preserved() {
    let world = World::with_routes(1, &[crate::routes]);
    let registry = Registry::new(&world, 1);
    let blob = sha512_digest(b"{}");
    let path = format!("/v2/a/blobs/uploads/?digest={blob}");
    assert_eq!(registry.send("POST", &path, &[], b"{}").await.status, 201);
    let fetched = registry.get(&format!("/v2/a/blobs/{blob}")).await;
    assert_eq!(
        (header(&fetched, "docker-content-digest"), fetched.body),
        (blob.clone(), b"{}".to_vec())
    );
    let manifest = json!({"config": {"mediaType": "x", "digest": blob, "size": 2}});
    let digest = sha512_digest(manifest.to_string().as_bytes());
    let path = format!("/v2/a/manifests/{digest}?tag=one&tag=two");
    let pushed = registry.send("PUT", &path, &[], manifest.to_string().as_bytes()).await;
    let tags: Vec<_> = pushed.headers.get_all("oci-tag").iter().collect();
    assert_eq!(pushed.status, 201);
    assert_eq!(tags, ["one", "two"]);
    for reference in ["one", "two", &digest] {
        let fetched = registry.get(&format!("/v2/a/manifests/{reference}")).await;
        assert_eq!(header(&fetched, "docker-content-digest"), digest, "{reference}");
        assert_eq!(fetched.json(), manifest);
    }
    let wrong = format!("/v2/a/manifests/{}", sha512_digest(b"other"));
    assert_eq!(
        registry.send("PUT", &wrong, &[], manifest.to_string().as_bytes()).await.status,
        400
    );
}

#[tokio::test]
async fn a_manifest_is_stored_verbatim() {
    let world = World::with_routes(1, &[crate::routes]);
    let registry = Registry::new(&world, 1);
    let (one, _) = registry.manifest("a", "plain", json!({})).await;
    let extra = json!({"org.example.unknown": [1, {"a": null}], "annotations": {"b": "c"}});
    let (two, _) = registry.manifest("a", "unknown-fields", extra).await;
    let data = json!({"config": {"mediaType": "x", "digest": digest(b"{}").to_string(), "size": 2, "data": "e30="}});
    registry.manifest("a", "data", data).await;
    let large = json!({"annotations": {"large": "A".repeat(3_900_000)}});
    registry.manifest("a", "large", large).await;
    let entry =
        |digest: &str, size: usize| json!({"mediaType": MANIFEST, "digest": digest, "size": size});
    let size = |path: &str| {
        let path = format!("/v2/a/manifests/{path}");
        let registry = &registry;
        async move { registry.get(&path).await.body.len() }
    };
    let manifests = json!([entry(&one, size("plain").await), entry(&two, size(&two).await)]);
    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests});
    assert_eq!(registry.put("a", "index", INDEX, &index).await.status, 201);
    let index = digest(index.to_string().as_bytes()).to_string();
    let nested = json!({"manifests": [entry(&index, size("index").await)], "artifactType": "x/y"});
    assert_eq!(registry.put("a", "nested", INDEX, &nested).await.status, 201);
    let empty = json!({"schemaVersion": 2, "manifests": []});
    assert_eq!(registry.put("a", "empty", INDEX, &empty).await.status, 201);
    for (reference, kind) in
        [("plain", MANIFEST), ("nested", INDEX), ("empty", INDEX), (&one, MANIFEST)]
    {
        let path = format!("/v2/a/manifests/{reference}");
        let (fetched, head) =
            (registry.get(&path).await, registry.send("HEAD", &path, &[], b"").await);
        assert_eq!((fetched.status, head.status, head.body.len()), (200, 200, 0));
        for name in ["content-length", "docker-content-digest", "content-type"] {
            assert_eq!(header(&fetched, name), header(&head, name), "{name} of {reference}");
        }
        assert_eq!(header(&fetched, "content-type"), kind, "{reference}");
        let found = digest(&fetched.body).to_string();
        assert_eq!(header(&fetched, "docker-content-digest"), found);
    }
}

#[tokio::test]
async fn invalid_or_incomplete_manifests_are_rejected() {
    let world = World::with_routes(1, &[crate::routes]);
    let registry = Registry::new(&world, 1);
    for text in ["", "{", "[]", "{}", r#"{"manifests":[{"digest":"no","size":1}]}"#] {
        let refused = registry.send("PUT", "/v2/a/manifests/1", &[], text.as_bytes()).await;
        assert_eq!((refused.status, code(&refused).as_str()), (400, "MANIFEST_INVALID"), "{text}");
    }
    let missing = json!({"config": descriptor(CONFIG, b"missing")});
    let refused = registry.put("a", "1", MANIFEST, &missing).await;
    assert_eq!((refused.status, code(&refused).as_str()), (400, "MANIFEST_BLOB_UNKNOWN"));
    let large = vec![b' '; (4 << 20) + 1];
    let refused = registry.send("PUT", "/v2/a/manifests/1", &[], &large).await;
    assert_eq!((refused.status, code(&refused).as_str()), (413, "SIZE_INVALID"));
    for path in ["/v2/a/manifests/sha256:baddigeststring", "/v2/a/manifests/-tag"] {
        let refused = registry.send("PUT", path, &[], missing.to_string().as_bytes()).await;
        assert_eq!(refused.status, 400, "{path}");
    }
    assert_eq!(registry.get("/v2/a/tags/list").await.json()["tags"], json!([]));
}

#[tokio::test]
async fn referrers_are_listed_by_subject() {
    let world = World::with_routes(1, &[crate::routes]);
    let registry = Registry::new(&world, 1);
    let absent = json!({"mediaType": MANIFEST, "digest": digest(b"absent").to_string(), "size": 6});
    let subject =
        json!({"subject": absent, "artifactType": "application/sbom", "annotations": {"a": "b"}});
    let (sbom, _) = registry.manifest("a", "sbom", subject).await;
    let (_, document) = registry.manifest("a", "signature", json!({"subject": absent})).await;
    let pushed = registry.put("a", "signature", MANIFEST, &document).await;
    assert_eq!(header(&pushed, "oci-subject"), digest(b"absent").to_string());
    let path = format!("/v2/a/referrers/{}", digest(b"absent"));
    let all = registry.get(&path).await.json();
    assert_eq!(all["manifests"].as_array().map(Vec::len), Some(2), "{all}");
    let filtered = registry.get(&format!("{path}?artifactType=application/sbom")).await;
    assert_eq!(header(&filtered, "oci-filters-applied"), "artifactType");
    let found = &filtered.json()["manifests"];
    assert_eq!((&found[0]["digest"], &found[0]["annotations"]), (&json!(sbom), &json!({"a": "b"})));
    assert_eq!(found.as_array().map(Vec::len), Some(1), "{found}");
    assert_eq!(registry.status("GET", "/v2/a/referrers/sha256:baddigeststring").await, 400);
}

#[tokio::test]
async fn tags_are_listed_in_order_and_page_by_page() {
    let world = World::with_routes(1, &[crate::routes]);
    let registry = Registry::new(&world, 1);
    for tag in ["c", "a", "B", "d"] {
        registry.manifest("team/app", tag, json!({"annotations": {"tag": tag}})).await;
    }
    let all = registry.get("/v2/team/app/tags/list").await.json();
    assert_eq!(all, json!({"name": "team/app", "tags": ["B", "a", "c", "d"]}));
    let page = registry.get("/v2/team/app/tags/list?n=2").await;
    assert_eq!(page.json()["tags"], json!(["B", "a"]));
    let link = header(&page, "link");
    let next = link.strip_prefix('<').and_then(|link| link.split_once('>')).expect("a link").0;
    let page = registry.get(next).await;
    assert_eq!(page.json()["tags"], json!(["c", "d"]));
    assert!(!page.headers.contains_key("link"));
    let none = registry.get("/v2/team/app/tags/list?n=0").await;
    assert_eq!(
        (none.json()["tags"].clone(), none.headers.contains_key("link")),
        (json!([]), false)
    );
    let after = registry.get("/v2/team/app/tags/list?last=a").await.json();
    assert_eq!(after["tags"], json!(["c", "d"]));
    assert_eq!(registry.get("/v2/_catalog").await.json(), json!({"repositories": ["team/app"]}));
}

#[tokio::test]
async fn deletion_takes_effect_immediately() {
    let world = World::with_routes(1, &[crate::routes]);
    let registry = Registry::new(&world, 1);
    let (manifest, _) = registry.manifest("a", "1", json!({})).await;
    let blob = format!("/v2/a/blobs/{}", digest(b"{}"));
    let refused = registry.send("DELETE", &blob, &[], b"").await;
    assert_eq!(
        (refused.status, code(&refused).as_str()),
        (405, "UNSUPPORTED"),
        "a manifest needs it"
    );
    assert_eq!(registry.status("DELETE", "/v2/a/manifests/1").await, 202);
    assert_eq!(registry.status("GET", "/v2/a/manifests/1").await, 404);
    let by_digest = format!("/v2/a/manifests/{manifest}");
    assert_eq!(registry.status("GET", &by_digest).await, 200, "only its tag was removed");
    assert_eq!(registry.status("DELETE", &by_digest).await, 202);
    for path in [by_digest.as_str(), &blob, "/v2/a/manifests/1"] {
        assert_eq!(registry.status("GET", path).await, 404, "{path}");
        assert_eq!(registry.status("DELETE", path).await, 404, "{path}");
    }
    let loose = format!("/v2/a/blobs/{}", registry.blob("a", b"without a manifest").await);
    assert_eq!(registry.status("DELETE", &loose).await, 202);
    assert_eq!(registry.status("GET", &loose).await, 404);
}

/// Pushes an image with one file.
async fn push_image(
    registry: &Registry,
    repository: &str,
    tag: &str,
    content: &str,
) -> TestResponse {
    let mut layer = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_ustar();
    header.set_mode(0o644);
    header.set_size(content.len() as u64);
    layer.append_data(&mut header, "file", content.as_bytes()).expect("in-memory write");
    let layer = layer.into_inner().expect("in-memory write");
    let diff = digest(&layer).to_string();
    let config = json!({
        "architecture": "amd64", "os": "linux", "created": "2026-01-01T00:00:00Z",
        "config": {"Cmd": ["/file"], "Labels": {"made": "here"}},
        "rootfs": {"type": "layers", "diff_ids": [diff]},
    });
    let config = config.to_string();
    registry.blob(repository, &layer).await;
    registry.blob(repository, config.as_bytes()).await;
    let manifest = json!({
        "schemaVersion": 2, "mediaType": MANIFEST,
        "config": descriptor(CONFIG, config.as_bytes()), "layers": [descriptor(LAYER, &layer)],
    });
    registry.put(repository, tag, MANIFEST, &manifest).await
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn a_pushed_image_is_a_cluster_image() {
    let world = World::with_routes(1, &[crate::routes]);
    let (registry, node) = (Registry::new(&world, 1), world.node(1));
    let pushed = push_image(&registry, "team/app", "1", "one").await;
    assert_eq!((pushed.status, pushed.headers.contains_key("warning")), (201, false));
    let images = node.get("/images/json").await.json();
    assert_eq!(images[0]["RepoTags"], json!(["localhost:5000/team/app:1"]));
    assert_eq!(images[0]["Id"], header(&pushed, "docker-content-digest"));
    for host in ["localhost:5000", "board1.local:5000", "10.0.0.1:7500"] {
        let path = format!("/images/{host}/team/app:1/json");
        assert_eq!(node.get(&path).await.json()["Config"]["Cmd"], json!(["/file"]), "{host}");
    }
    // After the tag moves, the older image is still available by digest.
    let older = header(&pushed, "docker-content-digest");
    push_image(&registry, "team/app", "1", "two").await;
    assert_eq!(registry.status("GET", &format!("/v2/team/app/manifests/{older}")).await, 200);
    let dangling = node.get("/images/json?filters=%7B%22dangling%22%3A%5B%22true%22%5D%7D").await;
    assert_eq!(dangling.json()[0]["Id"], older);
    // An image that cannot run is still stored, with a warning to the client.
    let broken = json!({
        "config": descriptor(CONFIG, b"{}"), "layers": [descriptor(LAYER, b"no layer")],
    });
    registry.blob("a", b"{}").await;
    registry.blob("a", b"no layer").await;
    let pushed = registry.put("a", "broken", MANIFEST, &broken).await;
    assert_eq!(pushed.status, 201);
    assert!(header(&pushed, "warning").starts_with("299 - \"no node can run this image"));
    assert_eq!(node.get("/images/localhost:5000/a:broken/json").await.status, 404);
}

#[tokio::test]
async fn every_node_serves_all_images() {
    let world = World::with_routes(3, &[crate::routes]);
    let _directories = world.add_image_stores(3);
    let [one, two, three] = [1, 2, 3].map(|node| Registry::new(&world, node));
    assert_eq!(push_image(&one, "app", "1", "one").await.status, 201);
    let fetched = two.get("/v2/app/manifests/1").await;
    assert_eq!(fetched.status, 200);
    let layer = fetched.json()["layers"][0]["digest"].as_str().expect("a layer").to_owned();
    let path = format!("/v2/app/blobs/{layer}");
    assert_eq!(three.send("GET", &path, &[("Range", "bytes=0-3")], b"").await.body, b"file");
    assert_eq!(three.send("HEAD", &path, &[], b"").await.status, 200);
    assert_eq!(two.get("/v2/app/tags/list").await.json()["tags"], json!(["1"]));
    // The client skips blobs that another node has, and sends this node only the manifest.
    let retagged = two.put("app", "2", MANIFEST, &fetched.json()).await;
    assert_eq!(retagged.status, 201, "{}", code(&retagged));
    // The latest push of a tag wins, on whichever node it happened.
    push_image(&three, "app", "1", "newer").await;
    let newer = three.get("/v2/app/manifests/1").await.body;
    for registry in [&one, &two] {
        assert_eq!(registry.get("/v2/app/manifests/1").await.body, newer);
    }
    assert_eq!(two.status("DELETE", "/v2/app/manifests/1").await, 202);
    for registry in [&one, &two, &three] {
        assert_eq!(registry.status("GET", "/v2/app/manifests/1").await, 404);
    }
}

#[tokio::test]
async fn a_list_warns_of_a_node_that_does_not_answer() {
    let world = World::with_routes(3, &[crate::routes]);
    let _directories = world.add_image_stores(3);
    world.disconnect(2);
    for path in ["/v2/_catalog", "/v2/app/tags/list"] {
        let response = Registry::new(&world, 1).get(path).await;
        assert_eq!(response.status, 200, "{path}");
        assert_eq!(response.headers["warning"], r#"299 - "node board2 did not answer""#);
        assert_eq!(response.headers.get_all("warning").iter().count(), 1, "{path}");
    }
}
