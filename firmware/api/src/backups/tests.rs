use std::{collections::BTreeMap, fs, path::Path, sync::Arc};

use bramble_cluster::{
    Command, NodeState, Version, VolumeCommand, VolumeCopy, VolumeId, VolumeReport,
    format::SchemaCapabilities,
};
use bramble_control::backups;
use serde_json::{Value, json};

use crate::fixture::{World, admission, node_id, unique};

/// Creates the volume `db` on the second of two nodes, and enters it in the catalog.
async fn create_reported_volume(world: &Arc<World>, labels: Value) -> VolumeId {
    for mut node in [1, 2].map(admission) {
        node.description.capabilities = SchemaCapabilities::own().clone();
        world.apply(vec![Command::AdmitNode(Box::new(node))]);
    }
    world.node(2).post("/volumes/create", &json!({"Name": "db", "Labels": labels})).await;
    let id = world.control(2).engine.volumes().identity("db").await.unwrap().id;
    let copies = vec![VolumeCopy { id, name: "db".to_owned(), ..VolumeCopy::default() }];
    let report = VolumeReport { node: node_id(2), copies, ..VolumeReport::default() };
    world.apply(vec![Command::Volume(VolumeCommand::Report(report))]);
    id
}

#[tokio::test]
async fn due_backups_run_once_and_a_failure_is_reported_until_it_is_fixed() {
    let (world, disk) = (World::new(2), tempfile::tempdir().unwrap());
    let unmounted = disk.path().join("unmounted");
    for (name, target) in [
        ("films", disk.path().to_str().unwrap()),
        ("songs", "board2/backups:of/songs"),
        ("mail", unmounted.to_str().unwrap()),
    ] {
        let labels = json!({"bramble.backup": "@yearly", "bramble.backup.to": target});
        let volume = json!({"Name": name, "Labels": labels});
        assert_eq!(world.node(1).post("/volumes/create", &volume).await.status, 201);
    }
    let control = world.control(1);
    for _ in 0..2 {
        let mut workers = BTreeMap::new();
        backups::local(&control).start_due(&mut workers).await;
        for worker in workers.into_values() {
            worker.await.unwrap();
        }
        let listed = world.node(2).get("/bramble/backups/files").await.json();
        assert_eq!(listed["Backups"].as_array().unwrap().len(), 2, "{listed}");
        let [films, mail] = control.backups.warnings().try_into().unwrap();
        assert!(films.contains("films is not protected") && films.contains("same disk"), "{films}");
        assert!(mail.contains("mail") && mail.contains("mounted"), "{mail}");
    }
    let listed = world.node(1).get("/bramble/backups/files?location=board2/backups:of/songs").await;
    assert!(listed.json()["Backups"][0]["File"].as_str().unwrap().starts_with("songs-"));
    let storage = world.node(2).get("/bramble/storage").await.json();
    assert!(storage["Volumes"].to_string().contains("volume mail is not backed up"), "{storage}");
    fs::create_dir(unmounted).unwrap();
    assert_eq!(world.node(1).post("/bramble/volumes/mail/backups", &json!({})).await.status, 200);
    assert_eq!(control.backups.warnings_by_volume(), BTreeMap::new());
}

#[tokio::test]
async fn backups_from_the_previous_release_do_not_replace_each_other() {
    let world = World::new(1);
    let path =
        "/bramble/volumes/backups/backups?of=db&file=db-20261222T0300Z.tar.gz&keep=1&folder=";
    for _ in 0..2 {
        assert_eq!(world.node(1).send("PUT", path, b"data".to_vec()).await.json(), 4);
    }
    let listed = world.node(1).get("/bramble/backups/files").await.json();
    assert_eq!(listed["Backups"].as_array().unwrap().len(), 2, "{listed}");
}

#[tokio::test]
async fn a_volume_is_replaced_only_while_it_is_unavailable() {
    let world = World::new(2);
    let (holder, other) = (world.node(2), world.node(1));
    let labels = json!({"bramble.backup": "@yearly", "bramble.backup.to": "board1/saved:"});
    let id = create_reported_volume(&world, labels).await;
    assert_eq!(holder.post("/bramble/volumes/db/backups", &json!({})).await.status, 200);
    let listed = other.get("/bramble/storage").await.json()["Volumes"][0].clone();
    assert_eq!(listed["Schedule"]["Target"], "board1/saved:");
    assert_eq!(listed["NeedsRestore"], false);

    let path = format!("/bramble/volumes/db/restore?replaces={id}&switch=1");
    assert!(other.send("POST", &path, Vec::new()).await.message().contains("is now ready"));

    let (version, state, message) = (Version(0), NodeState::Down, String::new());
    world.apply(vec![Command::SetNodeState { id: node_id(2), version, state, message }]);
    assert!(other.send("POST", &path, Vec::new()).await.message().contains("invalid backup"));
    let dump = other.send("POST", &format!("{path}&dump=1"), b"rows".to_vec()).await;
    assert!(dump.message().contains("deploy the service"));
    let listed = other.get("/bramble/storage").await.json()["Volumes"][0].clone();
    assert_eq!(listed["NeedsRestore"], true);
    assert_eq!(listed["LatestBackup"]["VolumeID"], id.to_string());
}

/// Stores a large backup of a removed volume in `directory`, and returns its file name.
fn store_earlier_backup(directory: &Path, volume: &str) -> String {
    let file = format!("{volume}-20200101T030000Z-{}-1.tar.zst", VolumeId::from_random(7));
    fs::write(directory.join(&file), vec![1_u8; 100_000]).unwrap();
    file
}

#[tokio::test]
async fn the_first_backup_of_a_recreated_volume_is_not_offered_as_the_default() {
    let world = World::new(2);
    let disk = tempfile::tempdir().unwrap();
    let labels = json!({"bramble.backup": "@yearly", "bramble.backup.to": disk.path()});
    create_reported_volume(&world, labels).await;
    let node = world.node(2);
    assert_eq!(node.post("/bramble/volumes/db/backups", &json!({})).await.status, 200);
    let storage = node.get("/bramble/storage").await.json();
    assert_eq!(storage["Volumes"][0].get("RestoreRefusal"), Some(&Value::Null), "{storage}");

    let earlier = store_earlier_backup(disk.path(), "db");
    let storage = node.get("/bramble/storage").await.json();
    assert!(storage["Volumes"][0]["RestoreRefusal"].to_string().contains(&earlier), "{storage}");
}

#[tokio::test]
async fn a_plan_names_the_backup_of_a_removed_volume() {
    let world = World::new(2);
    let disk = tempfile::tempdir().unwrap();
    let labels = json!({"bramble.backup": "@yearly", "bramble.backup.to": disk.path()});
    create_reported_volume(&world, labels).await;
    let node = world.node(2);
    assert_eq!(node.post("/bramble/volumes/db/backups", &json!({})).await.status, 200);
    let earlier = store_earlier_backup(disk.path(), unique("shop.data"));

    let compose = "services: {web: {image: whoami, volumes: [./data:/data, ./new:/new]}}";
    let request = json!({"Compose": compose, "Files": {}});
    let plan = node.post(unique("/bramble/stacks/shop?dry-run=1"), &request).await.json();
    let warnings = plan["Warnings"].to_string();
    assert!(warnings.contains(&format!("--backup {earlier} --stop")), "{plan}");
    assert_eq!(warnings.matches("is created again").count(), 1, "{plan}");
}

#[tokio::test]
async fn a_node_that_does_not_answer_is_not_reported_as_empty() {
    let world = World::new(2);
    create_reported_volume(&world, json!({})).await;
    world.disconnect(2);

    let storage = world.node(1).get("/bramble/storage").await.json();
    assert_eq!(storage["Volumes"][0]["Name"], "db", "{storage}");
    assert_eq!(storage["Volumes"][0]["NeedsRestore"], false);
    assert!(storage["Warnings"].to_string().contains("board2 did not report"), "{storage}");
    for path in ["/containers/other/json", "/images/other/json"] {
        let response = world.node(1).get(path).await;
        assert_eq!(response.status, 404, "{path}");
        assert!(response.message().contains("board2 did not answer"), "{path}");
    }
}

#[tokio::test]
async fn a_list_of_backups_names_a_down_node_that_may_have_more() {
    let world = World::new(2);
    world.apply(vec![Command::SetNodeState {
        id: node_id(2),
        version: Version(0),
        state: NodeState::Down,
        message: String::new(),
    }]);
    for route in ["/bramble/backups/files", "/bramble/stack-backups"] {
        for (location, is_named) in [("saved:", true), ("board1/saved:", false)] {
            let list = world.node(1).get(&format!("{route}?location={location}")).await.json();
            assert_eq!(list["Warnings"].to_string().contains("board2"), is_named, "{list}");
        }
    }
}

#[tokio::test]
async fn a_generated_recovery_key_is_found_in_a_file_that_windows_saved() {
    let world = World::new(1);
    let (node, path) = (world.node(1), "/bramble/cluster/recovery-key/check");
    let key = node.post("/bramble/cluster/recovery-key", &json!({})).await.json();
    let text = format!("\u{feff}# home\r\n{}\r\n", key.as_str().unwrap().to_lowercase());
    let file: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(node.send("POST", path, file[..40].to_vec()).await.status, 400);
    assert_eq!(node.send("POST", path, file).await.json(), key);
}
