//! Has the earlier releases write the archives in `tests/fixtures`.
//!
//! In clusters all data is put on the second node without constraints. A scheduler that did not
//! know where the data is would spread the services and lose it.

use std::{fs, time::Duration};

use serde_json::json;

use super::{
    fixture::Fixture,
    release::{Release, data_directory},
    workload::{
        BUSYBOX, create, deploy_stack, docker, docker_on, journal, load_image, next_task, update,
    },
};
use crate::{http::request, lab::Lab};

/// Options that fill every nested type of a format 1 service spec.
const MANY_OPTIONS: &str = "--label tier=front --container-label a=b --limit-memory 64M \
    --reserve-memory 8M --constraint node.platform.os==linux --placement-pref spread=node.labels.room \
    --mount type=tmpfs,dst=/scratch,tmpfs-size=1m --ulimit nofile=512:1024 --no-healthcheck \
    --restart-delay 250ms --update-monitor 1s --host nas:192.0.2.1 --log-driver json-file";

#[tier::release]
fn format_1_single() {
    let lab = Release::of_format(1).cluster(1);
    load_image(&lab, "journal");
    load_image(&lab, "spare");
    create(&lab, "db", "--mount src=db,dst=/data,volume-label=kind=rows");
    // Later releases reserve this port, and would reject the entry that creates the service.
    create(&lab, "web", "--publish 7500:7500");
    wait_until_written(&lab, 1, "db");
    Fixture::save(&lab, "format-1-single");
}

#[tier::release]
fn format_1_cluster() {
    let release = Release::of_format(1);
    let lab = release.cluster(4);
    load_image(&lab, "journal");
    docker(&lab, "swarm update --task-history-limit 3");
    docker(&lab, "swarm join-token --rotate worker");

    // Format 1 moved tasks away from their volumes: `db` leaves stale copies behind.
    schedule_only_on(&lab, &[4]);
    let first = create(&lab, "db", "--mount src=db,dst=/data");
    schedule_only_on(&lab, &[1]);
    lab.wipe(4);
    docker(&lab, "node rm --force board4");
    next_task(&lab, "db", &first);
    release.restart(&lab, 4);
    lab.wait_until_ready();
    schedule_only_on(&lab, &[2]);
    update(&lab, "db", "--force");

    create(&lab, "web", &format!("{MANY_OPTIONS} --publish 7500:7500"));
    update(&lab, "web", "--network-add host --env-add COLOUR=red");
    update(&lab, "web", "--rollback");
    create(&lab, "gone", "");
    docker(&lab, "service rm gone");
    create(&lab, "agent", "--mode global --network host");
    create(&lab, "idle", "--mount src=idle,dst=/data");
    wait_until_written(&lab, 2, "idle");
    docker(&lab, "service scale -d idle=0");
    fill_log_until_snapshot(&lab);

    // One manager misses the last entries.
    lab.kill(3);
    lab.wait_for_leader_other_than(3);
    create(&lab, "late", "--mount src=late,dst=/data");
    update(&lab, "web", "--env-add COLOUR=blue");
    schedule_only_on(&lab, &[1, 2, 3, 4]);
    wait_until_written(&lab, 2, "db");
    wait_until_written(&lab, 2, "late");
    Fixture::save(&lab, "format-1-cluster");
}

#[tier::release]
fn format_2_cluster() {
    let release = Release::of_format(2);
    let lab = release.cluster(2);
    load_image(&lab, "journal");
    load_image(&lab, "spare");
    let file = lab.directory().join("content");
    for (kind, name) in [("secret", "password"), ("config", "settings")] {
        fs::write(&file, format!("a {kind}\n")).unwrap();
        docker(&lab, &format!("{kind} create {name} {}", file.display()));
    }
    docker(&lab, "network create -d overlay back");
    let credential = lab.directory().join("laptop");
    release.run(&lab, &format!("cluster access add laptop --out {}", credential.display()));
    schedule_only_on(&lab, &[2]);
    let options = "--mount src=db,dst=/data --secret password --config settings --network back";
    create(&lab, "db", &format!("{options} --publish 8080:80"));
    journal(&lab, "db");
    fill_log_until_snapshot(&lab);

    create(&lab, "media", "--mount type=bind,src=/srv/bramble-fixture/media,dst=/data");
    deploy_stack(&lab, &release);
    docker_on(&lab, 2, "volume create --label made=by-hand photos");
    let options = "--name solo --restart always -e TASK=standalone -v photos:/data";
    docker_on(&lab, 2, &format!("run -d {options} {BUSYBOX} journal"));
    docker(&lab, "volume create backups");
    let labels = "--label-add bramble.backup=@yearly --label-add bramble.backup.to=board1/backups:";
    docker(&lab, &format!("service update -d {labels} db"));
    lab.wait("the first scheduled backup", || {
        let record = fs::read_to_string(data_directory(&lab, 2).join("volumes/db/backup.json"));
        record.is_ok_and(|record| record.contains(".tar"))
    });
    journal(&lab, "media");
    journal(&lab, "notes_app");
    schedule_only_on(&lab, &[1, 2]);
    Fixture::save(&lab, "format-2-cluster");
}

#[tier::release]
fn db183701() {
    super::wiki::record();
}

#[tier::release]
fn release_80ea70ae() {
    super::diary::record();
}

fn schedule_only_on(lab: &Lab, nodes: &[u8]) {
    for node in 1..=lab.nodes {
        let availability = if nodes.contains(&node) { "active" } else { "pause" };
        let name = format!("board{node}");
        let update = ["node", "update", "--availability", availability, &name];
        lab.wait("the node is updated", || lab.try_docker(1, &update).status.success());
    }
}

/// The format 1 release has no `docker exec`, so this reads the node's disk.
fn wait_until_written(lab: &Lab, node: u8, service: &str) {
    let task = next_task(lab, service, "");
    let path = data_directory(lab, node).join(format!("volumes/{service}/data/tasks"));
    lab.wait("the task writes", || fs::read_to_string(&path).is_ok_and(|it| it.contains(&task)));
}

fn fill_log_until_snapshot(lab: &Lab) {
    let snapshot = data_directory(lab, 1).join("consensus/snapshot/snapshot");
    let has_snapshot = (0..5_000).any(|round| {
        if let Some(mut node) = lab.get(1, "/nodes/board1") {
            node["Spec"]["Labels"] = json!({ "room": (round % 2).to_string() });
            let path = format!("/nodes/board1/update?version={}", node["Version"]["Index"]);
            request(&lab.socket(1), "POST", &path, Some(&node["Spec"]), Duration::from_secs(30));
        }
        snapshot.exists()
    });
    assert!(has_snapshot, "the manager took no snapshot");
}
