use bramble_cluster::{ImageName, Platform};
use bramble_images::{FileContent, ImageBuilder};
use serde_json::{Value, json};

use crate::fixture::World;

fn archive() -> Vec<u8> {
    // The architecture of the fake nodes.
    archive_for("arm64")
}

fn archive_for(architecture: &str) -> Vec<u8> {
    let file = FileContent::Bytes(b"a program".to_vec());
    let image = ImageBuilder::new().file("/whoami", file, 0o755).command(["/whoami"]);
    let (os, architecture) = ("linux".to_owned(), architecture.to_owned());
    let image = image.platform(Platform { os, architecture });
    let name: ImageName = "whoami".parse().expect("a valid name");
    let mut archive = Vec::new();
    image.write_archive(&name, &mut archive).expect("in-memory write");
    archive
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn archives_are_loaded_or_refused() {
    let world = World::new(2);
    let node = world.node(2);
    let loaded = node.send("POST", "/images/load", archive()).await;
    let text = String::from_utf8_lossy(&loaded.body).into_owned();
    assert_eq!(loaded.status, 200, "{text}");
    assert!(text.contains("unpacking layer 1 of 1"), "{text}");
    assert!(text.ends_with("{\"stream\":\"Loaded image: whoami:latest\\n\"}\n"), "{text}");
    let quiet = node.send("POST", "/images/load?quiet=1", archive()).await;
    assert_eq!(quiet.body, b"{\"stream\":\"Loaded image: whoami:latest\\n\"}\n");
    let other = node.send("POST", "/images/load?quiet=1", archive_for("s390x")).await;
    let text = String::from_utf8_lossy(&other.body).into_owned();
    let expected =
        "whoami:latest is for linux/s390x, but your nodes are linux/arm64: none of them can run it";
    assert!(text.contains(expected), "{text}");
    let refused = node.send("POST", "/images/load", b"not an archive".to_vec()).await;
    // Docker's SDKs expect the error in the body.
    let content = String::from_utf8_lossy(&refused.body).into_owned();
    assert!(
        refused.status == 200 && content.contains("\"error\":\"cannot load the archive"),
        "{content}"
    );
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn images_are_listed_inspected_tagged_and_removed() {
    let world = World::new(1);
    let node = world.node(1);
    assert_eq!(node.send("POST", "/images/load", archive()).await.status, 200);
    let images = node.get("/images/json").await.json();
    assert_eq!(images[0]["RepoTags"], json!(["whoami:latest"]));
    assert!(images[0]["Size"].as_u64().is_some_and(|size| size > 1_000), "{images}");
    let inspected = node.get("/images/docker.io/library/whoami:latest/json").await.json();
    assert_eq!(inspected["Config"]["Cmd"], json!(["/whoami"]));
    assert_eq!(inspected["Id"], images[0]["Id"]);
    let id = images[0]["Id"].as_str().and_then(|id| id.strip_prefix("sha256:")).expect("a digest");
    assert_eq!(node.get(&format!("/images/{}/json", &id[..12])).await.status, 200);
    assert_eq!(node.get("/images/nginx/json").await.status, 404);
    assert_eq!(node.post("/images/whoami/tag?repo=fine&tag=1", &Value::Null).await.status, 201);
    assert_eq!(node.post("/images/whoami/tag?repo=Bad&tag=1", &Value::Null).await.status, 400);
    let untagged = node.delete("/images/whoami").await.json();
    assert_eq!(untagged, json!([{"Untagged": "whoami:latest"}]));
    let removed = node.delete("/images/fine:1").await.json();
    assert_eq!(removed[0]["Untagged"], "fine:1");
    assert!(removed[1]["Deleted"].is_string(), "{removed}");
    assert_eq!(node.delete("/images/fine:1").await.status, 404);
    assert_eq!(node.get("/images/json").await.json(), json!([]));
    let pulled = node.post("/images/create?fromImage=localhost:1/a&tag=1", &Value::Null).await;
    assert_eq!(pulled.status, 500);
    assert!(pulled.message().contains("registry localhost:1 cannot be reached"));
    let pulled = node.post("/images/create?fromSrc=-", &Value::Null).await;
    assert_eq!(pulled.status, 400, "the body is not an archive");
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn an_image_on_another_node_is_inspected_saved_tagged_and_pruned() {
    let (world, _disks) = World::with_disks(3);
    let (holder, other) = (world.node(2), world.node(3));
    assert_eq!(holder.send("POST", "/images/load", archive()).await.status, 200);
    let inspected = other.get("/images/whoami/json").await.json();
    assert_eq!(inspected["Config"]["Cmd"], json!(["/whoami"]));
    let saved = other.get("/images/get?names=whoami").await;
    assert_eq!(saved.headers["content-type"], "application/x-tar");
    assert_eq!(saved.body, holder.get("/images/whoami/get").await.body);
    assert_eq!(other.post("/images/whoami/tag?repo=copy", &Value::Null).await.status, 201);
    assert_eq!(holder.get("/images/copy/json").await.json()["Id"], inspected["Id"]);
    assert_eq!(other.delete("/images/copy").await.json(), json!([{"Untagged": "copy:latest"}]));

    let pruned = other.post("/images/prune", &Value::Null).await.json();
    assert_eq!(pruned, json!({"ImagesDeleted": null, "SpaceReclaimed": 0}));
    let all = bramble_api_types::escape(r#"{"dangling":["false"]}"#);
    let usage = other.get("/bramble/images/usage").await.json();
    assert!(usage[0]["IsUnused"] == true && usage[0]["IsLocalOnly"] == true, "{usage}");
    let path = format!("/images/prune?filters={all}&only=sha256:0");
    assert_eq!(other.post(&path, &Value::Null).await.json()["ImagesDeleted"], Value::Null);
    let pruned = other.post(&format!("/images/prune?filters={all}"), &Value::Null).await.json();
    let expected = json!([{"Untagged": "whoami:latest"}, {"Deleted": inspected["Id"]}]);
    assert_eq!(pruned["ImagesDeleted"], expected);
    assert_eq!(holder.get("/images/json").await.json(), json!([]));
}
