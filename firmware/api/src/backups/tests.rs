use std::{collections::BTreeMap, fs};

use bramble_control::backups;
use serde_json::json;

use crate::fixture::World;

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
        assert_eq!(world.board(1).post("/volumes/create", &volume).await.status, 201);
    }
    let control = world.control(1);
    for _ in 0..2 {
        let mut workers = BTreeMap::new();
        backups::local(&control).start_due(&mut workers).await;
        for worker in workers.into_values() {
            worker.await.unwrap();
        }
        let listed = world.board(2).get("/bramble/backups/files").await.json();
        assert_eq!(listed["Backups"].as_array().unwrap().len(), 2, "{listed}");
        let warnings = control.backups.warnings();
        assert!(
            matches!(&warnings[..], [only] if only.contains("mail") && only.contains("mounted"))
        );
    }
    let listed =
        world.board(1).get("/bramble/backups/files?location=board2/backups:of/songs").await;
    assert!(listed.json()["Backups"][0]["File"].as_str().unwrap().starts_with("songs-"));
    fs::create_dir(unmounted).unwrap();
    assert_eq!(world.board(1).post("/bramble/volumes/mail/backups", &json!({})).await.status, 200);
    assert_eq!(control.backups.warnings(), [""; 0]);
}

#[tokio::test]
async fn backups_from_the_previous_release_do_not_replace_each_other() {
    let world = World::new(1);
    let path =
        "/bramble/volumes/backups/backups?of=db&file=db-20261222T0300Z.tar.gz&keep=1&folder=";
    for _ in 0..2 {
        assert_eq!(world.board(1).send("PUT", path, b"data".to_vec()).await.json(), 4);
    }
    let listed = world.board(1).get("/bramble/backups/files").await.json();
    assert_eq!(listed["Backups"].as_array().unwrap().len(), 2, "{listed}");
}
