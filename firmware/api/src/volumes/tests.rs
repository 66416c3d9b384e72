use serde_json::{Value, json};

use crate::fixture::World;

fn names(response: &Value) -> Vec<&str> {
    let volumes = response["Volumes"].as_array().expect("a JSON array");
    volumes.iter().filter_map(|volume| volume["Name"].as_str()).collect()
}

#[tokio::test]
async fn volumes_are_created_listed_inspected_and_removed() {
    let world = World::new(1);
    let node = world.node(1);
    let requested = json!({"Name": "films", "Labels": {"room": "kitchen"}, "DriverOpts": null});
    let created = node.post("/volumes/create", &requested).await;
    assert_eq!(created.status, 201, "{}", created.message());
    let created = created.json();
    assert_eq!(created["Driver"], "local");
    assert!(created["Mountpoint"].as_str().is_some_and(|path| path.contains("/films/")));
    let nameless = node.post("/volumes/create", &json!({})).await.json();
    assert_eq!(nameless["Name"].as_str().map(str::len), Some(64));
    assert_eq!(node.get("/volumes/films").await.json(), created);
    assert_eq!(names(&node.get("/volumes").await.json()).len(), 2);
    for (filter, found) in [
        (r#"{"name":["film"]}"#, 1),
        (r#"{"label":["room=kitchen"]}"#, 1),
        (r#"{"driver":["nfs"]}"#, 0),
        (r#"{"dangling":["true"]}"#, 2),
        (r#"{"dangling":["false"]}"#, 0),
    ] {
        let query = form_urlencoded::byte_serialize(filter.as_bytes()).collect::<String>();
        let listed = node.get(&format!("/volumes?filters={query}")).await.json();
        assert_eq!(names(&listed).len(), found, "{filter}");
    }
    let usage = node.get("/system/df").await.json();
    let films = usage["Volumes"].as_array().expect("a JSON array").iter();
    let films = films.filter(|volume| volume["Name"] == "films").collect::<Vec<_>>();
    assert_eq!(films[0]["UsageData"], json!({"RefCount": 0, "Size": 0}));
    let part = node.get("/system/df?type=volume&type=container").await.json();
    assert_eq!((&part["Volumes"], &part["Images"]), (&usage["Volumes"], &Value::Null));
    assert_eq!(part["Containers"], json!([]));
    assert_eq!(node.get("/system/df?type=colour").await.status, 400);
    let pruned = node.post("/volumes/prune", &Value::Null).await.json();
    assert_eq!(pruned["VolumesDeleted"], json!([nameless["Name"]]), "only anonymous volumes");
    assert_eq!(node.delete("/volumes/films").await.status, 204);
    let gone = node.delete("/volumes/films").await;
    assert_eq!((gone.status, gone.message().as_str()), (404, "get films: no such volume"));
    assert_eq!(node.delete("/volumes/films?force=1").await.status, 204);
}

#[tokio::test]
async fn invalid_volumes_are_rejected() {
    let world = World::new(1);
    let node = world.node(1);
    for (requested, status, expected) in [
        (json!({"Name": "a/b"}), 400, "invalid volume name"),
        (json!({"Name": "a", "Driver": "rexray"}), 404, "unknown volume driver `rexray`"),
        (json!({"Name": "a", "DriverOpts": {"type": "nfs"}}), 400, "\"device\""),
        (json!({"Name": "a", "DriverOpts": {"colour": "red"}}), 400, "\"colour\""),
        (json!({"Name": "a", "ClusterVolumeSpec": {"Group": "x"}}), 501, "ClusterVolumeSpec"),
    ] {
        let refused = node.post("/volumes/create", &requested).await;
        assert_eq!(refused.status, status, "{requested}");
        assert!(refused.message().contains(expected), "{}", refused.message());
    }
}

#[tokio::test]
async fn volumes_of_all_nodes_are_reachable_from_any_node() {
    let world = World::new(2);
    for (number, name) in [(1, "films"), (2, "songs"), (2, "films")] {
        let node = world.node(number);
        assert_eq!(node.post("/volumes/create", &json!({"Name": name})).await.status, 201);
    }
    let node = world.node(1);
    let listed = node.get("/bramble/volumes").await.json();
    let listed = listed.as_array().expect("a JSON array").iter();
    let locations: Vec<_> = listed.map(|it| (it["Name"].clone(), it["Hostname"].clone())).collect();
    let expected = [("films", "board1"), ("films", "board2"), ("songs", "board2")];
    assert_eq!(locations, expected.map(|(name, node)| (json!(name), json!(node))));
    assert_eq!(node.delete("/bramble/volumes/films?node=board2").await.status, 204);
    let left = node.get("/bramble/volumes?node=board2").await.json();
    assert_eq!(left.as_array().map(Vec::len), Some(1));
    assert_eq!(node.get("/volumes/films").await.status, 200, "the local volume still exists");
}

#[tokio::test]
async fn a_volume_archive_is_restored_on_another_node() {
    let world = World::new(2);
    let node = world.node(1);
    let files = |volume: &Value| {
        std::path::PathBuf::from(volume["Mountpoint"].as_str().expect("a path")).join("row")
    };
    let created = node.post("/volumes/create", &json!({"Name": "db"})).await.json();
    std::fs::write(files(&created), "one").expect("write the file");
    let archive = node.get("/bramble/volumes/db/archive?compression=zstd").await;
    assert_eq!(archive.status, 200);
    let restore = "/bramble/volumes/db/restore?node=board2";
    let response = node.send("POST", restore, archive.body.clone()).await;
    assert_eq!(response.status, 204, "{}", String::from_utf8_lossy(&response.body));
    let copy = world.node(2).get("/volumes/db").await.json();
    assert_eq!(std::fs::read_to_string(files(&copy)).expect("read the file"), "one");

    // A truncated archive neither changes nor creates a volume.
    std::fs::write(files(&copy), "two").expect("write the file");
    let half = archive.body[..archive.body.len() / 2].to_vec();
    assert_eq!(node.send("POST", restore, half.clone()).await.status, 400);
    assert_eq!(std::fs::read_to_string(files(&copy)).expect("read the file"), "two");
    assert_eq!(node.send("POST", "/bramble/volumes/new/restore", half).await.status, 400);
    assert_eq!(node.get("/volumes/new").await.status, 404);

    let one = node.get("/bramble/volumes/db/archive?path=/row&name=copy").await;
    let into = "/bramble/volumes/db/archive?path=/";
    assert_eq!(node.send("PUT", into, one.body).await.status, 204);
    let metadata = node.get("/bramble/volumes/db/file?path=/copy").await.json();
    assert_eq!(metadata, json!({"Name": "copy", "Size": 3, "IsFolder": false}));
    let missing = node.get("/bramble/volumes/db/archive?path=/none").await;
    assert_eq!(
        (missing.status, missing.message().as_str()),
        (404, "no such file in volume db: /none")
    );
}

#[tokio::test]
async fn a_copied_database_replaces_another_together_with_its_journal() {
    use std::{
        fs,
        os::unix::fs::{PermissionsExt, symlink},
        path::Path,
    };

    let world = World::new(1);
    let node = world.node(1);
    let created = node.post("/volumes/create", &json!({"Name": "db"})).await.json();
    let live = Path::new(created["Mountpoint"].as_str().expect("a path"));
    for name in ["source", "other", "target"] {
        fs::write(live.join(name), format!("SQLite format 3\0{name}")).unwrap();
        fs::write(live.join(format!("{name}-wal")), name).unwrap();
    }
    fs::set_permissions(live.join("other"), fs::Permissions::from_mode(0o660)).unwrap();
    symlink("target", live.join("link")).unwrap();
    let route = "/bramble/volumes/db/archive";
    for name in ["new", "other", "link"] {
        let archive = node.get(&format!("{route}?path=/source&name={name}&journals=1")).await;
        assert_eq!(archive.headers["bramble-journals"], "-wal");
        assert_eq!(node.send("PUT", &format!("{route}?path=/"), archive.body).await.status, 204);
    }
    for name in ["new", "other", "target"] {
        assert_eq!(fs::read_to_string(live.join(name)).unwrap(), "SQLite format 3\0source");
        assert_eq!(fs::read_to_string(live.join(format!("{name}-wal"))).unwrap(), "source");
    }
    assert_eq!(live.join("other-wal").metadata().unwrap().permissions().mode() & 0o777, 0o660);
}
