//! Mounts inside other mounts stay visible, in whichever order they are given.

use std::fs;

use crate::network_faults::with_busybox;

const CHILDREN_FIRST: [&str; 3] = [
    "--mount=type=tmpfs,dst=/html/data/cache",
    "--mount=src=data,dst=/html/data",
    "--mount=src=site,dst=/html",
];

#[tier::core]
fn tasks_containers_and_docker_cp_use_the_innermost_mount() {
    let lab = with_busybox(1);
    let docker = |parts: &[&[&str]]| lab.docker(1, &parts.concat());
    let file = lab.directory().join("copied");
    fs::write(&file, "text").expect("write the file");
    let file = file.to_str().expect("a path");
    docker(&[&["secret", "create", "key", file]]);
    docker(&[&["config", "create", "settings", file]]);
    docker(&[
        &["service", "create", "--detach", "--name=web"],
        &["--secret=src=key,target=/html/data/cache/key"],
        &["--config=src=settings,target=/html/settings"],
        &CHILDREN_FIRST,
        &["busybox", "sleep", "1000"],
    ]);
    lab.wait("the task runs", || lab.running(1, "web").len() == 1);
    let task = docker(&[&["ps", "--quiet"]]);
    let script = "cd /html/data && cat cache/key ../settings && : >task && : >cache/temporary";
    assert_eq!(docker(&[&["exec", task.trim(), "sh", "-c", script]]), "texttext");

    let script = "cd /html/data && : >standalone && : >cache/temporary";
    docker(&[&["run", "--name=box"], &CHILDREN_FIRST, &["busybox", "sh", "-c", script]]);
    docker(&[&["cp", file, "box:/html/data/"]]);

    let list = "cd /data && busybox find . -type f | busybox sort";
    let files = docker(&[&["run", "--rm", "--volume=data:/data", "busybox", "sh", "-c", list]]);
    assert_eq!(files, "./copied\n./standalone\n./task\n");
}
