//! Stateful services whose tasks append their id to `/data/tasks`, so that a volume shows which
//! tasks have used it. They mount the host's BusyBox, which keeps the image in the fixtures tiny.

use std::fs::{self, File};

use bramble_images::{FileContent, ImageBuilder};
use serde_json::Value;

use super::release::Release;
use crate::lab::Lab;

pub(super) const BUSYBOX: &str = "--mount type=bind,src=/bin/busybox,dst=/busybox,readonly";

const SCRIPT: &str = r#"trap exit TERM
echo "$TASK" >>/data/tasks
/busybox sleep 86400 &
wait
"#;

const STACK: &str = r#"
services:
  app:
    image: journal
    environment:
      TASK: "{{.Task.ID}}"
    volumes:
      - /bin/busybox:/busybox:ro
      - ./data:/data
"#;

/// Runs `docker` against the first node.
pub(super) fn docker(lab: &Lab, line: &str) -> String {
    docker_on(lab, 1, line)
}

pub(super) fn docker_on(lab: &Lab, node: u8, line: &str) -> String {
    lab.docker(node, &line.split_whitespace().collect::<Vec<_>>())
}

pub(super) fn load_image(lab: &Lab, name: &str) {
    let archive = lab.directory().join("image.tar");
    ImageBuilder::new()
        .file("/script", FileContent::Bytes(SCRIPT.into()), 0o644)
        .file("/image", FileContent::Bytes(name.into()), 0o644)
        .directory("/data", 0o755)
        .command(["/busybox", "sh", "/script"])
        .write_archive(&name.parse().unwrap(), File::create(&archive).unwrap())
        .unwrap();
    docker(lab, &format!("load -i {}", archive.display()));
}

/// Creates a service and returns the id of its running task.
pub(super) fn create(lab: &Lab, name: &str, options: &str) -> String {
    let task = "--env TASK={{.Task.ID}}";
    docker(lab, &format!("service create -d --name {name} {task} {BUSYBOX} {options} journal"));
    next_task(lab, name, "")
}

/// Deploys the stack `notes` from a new directory, which is then removed.
pub(super) fn deploy_stack(lab: &Lab, release: &Release) {
    let directory = tempfile::Builder::new().prefix("notes-").tempdir_in("/srv").unwrap();
    let file = directory.path().join("compose.yaml");
    fs::write(&file, STACK).unwrap();
    release.run(lab, &format!("stack deploy -c {} notes", file.display()));
}

/// The task of a service that the cluster lists as running.
pub(super) fn running_task(lab: &Lab, service: &str) -> Option<Value> {
    let path = format!("/tasks?filters=%7B%22service%22%3A%7B%22{service}%22%3Atrue%7D%7D");
    let is_running =
        |task: &&Value| task["DesiredState"] == "running" && task["Status"]["State"] == "running";
    lab.get(1, &path)?.as_array()?.iter().find(is_running).cloned()
}

/// Waits until a task other than `previous` runs, and returns its id.
pub(super) fn next_task(lab: &Lab, service: &str, previous: &str) -> String {
    let mut task = None;
    lab.wait(&format!("a new task of {service} runs"), || {
        task = running_task(lab, service).filter(|task| task["ID"] != previous);
        task.is_some()
    });
    task.unwrap()["ID"].as_str().unwrap().to_owned()
}

/// Updates a service in a way that replaces its task, and waits for the new one.
pub(super) fn update(lab: &Lab, service: &str, options: &str) {
    let previous = next_task(lab, service, "");
    let line = format!("service update -d {options} {service}");
    // The end of the previous rollout changes the service's version, which makes an update stale.
    lab.wait(&line, || {
        let output = lab.try_docker(1, &line.split_whitespace().collect::<Vec<_>>());
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() || error.contains("out of sequence"), "{line}: {error}");
        output.status.success()
    });
    next_task(lab, service, &previous);
}

/// Runs a BusyBox command in a service's container, once one accepts it.
pub(super) fn exec(lab: &Lab, service: &str, script: &str) -> String {
    let mut text = None;
    lab.wait(&format!("{service} runs `{script}`"), || {
        text = running_task(lab, service).and_then(|task| {
            let container = task["Status"]["ContainerStatus"]["ContainerID"].as_str()?;
            let output = lab.try_docker(1, &["exec", container, "/busybox", "sh", "-c", script]);
            output.status.success().then_some(output.stdout)
        });
        text.is_some()
    });
    String::from_utf8(text.unwrap()).unwrap()
}

/// The journal that the service's running task sees, once it has added itself.
pub(super) fn journal(lab: &Lab, service: &str) -> String {
    exec(lab, service, r#"/busybox grep -q "$TASK" /data/tasks && /busybox cat /data/tasks"#)
}
