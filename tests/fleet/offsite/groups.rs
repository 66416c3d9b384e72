//! An application is saved as a set, and its failure affects no other. `tests/run offsite` runs this.

use serde_json::Value;

use super::{offsite, site::Site};
use crate::stack_backups::Shop;

const RESTIC: &str = "restic -r disk/files/repository -p disk/key --no-cache --no-lock";

/// The snapshots of `shop_rows`, `shop_photos` and `notes` in the newest backup.
fn snapshots(site: &Site) -> [String; 3] {
    let manifest =
        site.project.run(&format!("{RESTIC} dump --tag bramble-manifest latest /manifest.json"));
    let manifest: Value = serde_json::from_str(&manifest).unwrap();
    ["shop_rows", "shop_photos", "notes"].map(|name| {
        let mut volumes = manifest["volumes"].as_array().unwrap().iter();
        volumes.find(|volume| volume["name"] == name).unwrap()["snapshot"].to_string()
    })
}

#[tier::deep]
fn an_application_whose_dump_hangs_is_saved_as_files_and_retried_alone() {
    let disk = tempfile::tempdir().unwrap();
    let site = Site::new(2, disk.path());
    let project = &site.project;
    let shop = Shop::deploy(project, 1, 2);
    project.run("bramble stack backup shop");
    project.run("bramble service create --name notes --mount src=notes,dst=/notes busybox");
    project.run("bramble service create --name wiki --mount src=wiki,dst=/wiki busybox");
    project.run(&offsite("enable"));
    let first = snapshots(&site);

    shop.set_hanging(true);
    project.refused("bramble offsite run", "wrote nothing for 8s");
    let partial = snapshots(&site);
    assert!((0..3).all(|index| partial[index] != first[index]), "{first:?}, {partial:?}");
    // A retry may keep the data of `notes`, but not that of the service which changed meanwhile.
    project.run("bramble exec wiki touch /wiki/migrated");
    project.run("bramble service update --env-add VERSION=2 wiki");
    shop.set_hanging(false);
    shop.await_progress();
    project.run("until ! bramble offsite status | grep -q Warning; do sleep 1; done");
    let retried = snapshots(&site);
    assert!(retried[0] != partial[0] && retried[1] != partial[1] && retried[2] == partial[2]);
    let output = project.run("bramble offsite restore --volume wiki --overwrite 2>&1");
    assert!(output.contains("the data of volume notes is from"), "{output}");
    project.await_output("bramble exec wiki ls /wiki", "migrated");

    let tasks = project.run("docker service ps -q shop_app | wc -l");
    assert_eq!(tasks, "1", "a restart would leave a file without a row");
    project.run("docker service scale -d shop_app=0");
    project.lab.wait("the application stops", || {
        project.lab.docker(2, &["ps", "-qf", "name=shop_app"]).trim().is_empty()
    });
    let count = |file| project.run(&format!("wc -l < ../{file}")).parse::<u64>().unwrap();
    let assert_consistent = |moment: &str| {
        let rows = count("1/data/volumes/shop_rows/data/rows");
        let files = count("2/data/volumes/shop_photos/data/list");
        assert!(
            rows > 0 && (rows..=rows + 1).contains(&files),
            "{moment}: {rows} rows and {files} files"
        );
    };
    assert_consistent("the application itself");
    project.run("bramble offsite restore --volume shop_rows --volume shop_photos --overwrite");
    assert_consistent("after the restore");
}
