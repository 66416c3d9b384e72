//! A task and a standalone container get the same defaults from their image.

use std::fs::File;

use bramble_images::{FileContent, ImageBuilder};
use serde_json::{Value, json};

use crate::lab::{Lab, all_output};

fn config(lab: &Lab, name: &str) -> Value {
    serde_json::from_str(&lab.docker(1, &["inspect", "-f", "{{json .Config}}", name]))
        .expect("JSON")
}

/// A node with the image `app`, which has an entrypoint that fails, a variable and a label.
fn lab_with_image() -> Lab {
    let lab = Lab::up(1);
    let archive = lab.directory().join("base.tar");
    ImageBuilder::new()
        .file("bin/busybox", FileContent::Copy("/usr/bin/busybox".into()), 0o755)
        .entrypoint(["/bin/busybox", "false"])
        .write_archive(
            &"base".parse().expect("a name"),
            File::create(&archive).expect("create the file"),
        )
        .expect("these tests need the package busybox-static");
    lab.docker(1, &["load", "-i", archive.to_str().expect("a path")]);
    lab.docker(1, &["create", "--name", "base", "base"]);
    lab.docker(1, &["commit", "-c", "ENV FROM=image", "-c", "LABEL from=image", "base", "app"]);
    lab
}

/// Starts the service `web`, and returns the ID of its container.
fn start_task(lab: &Lab, entrypoint: &[&str], arguments: &[&str]) -> String {
    let spec = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {
        "Image": "app", "Command": entrypoint, "Args": arguments, "StopGracePeriod": 1,
        "Env": ["SLOT={{.Task.Slot}}"], "Labels": {"own": "1"},
    }}});
    let created = std::process::Command::new("curl")
        .args(["-sS", "--fail-with-body", "--unix-socket"])
        .arg(lab.socket(1))
        .args(["-H", "Content-Type: application/json", "-d", &spec.to_string()])
        .arg("http://localhost/services/create")
        .output()
        .expect("these tests need curl");
    assert!(created.status.success(), "{}", all_output(&created));
    lab.wait("the task runs", || lab.running(1, "web").len() == 1);
    lab.docker(1, &["ps", "-q", "-f", "is-task=true"]).trim().to_owned()
}

#[tier::wide]
fn an_empty_entrypoint_clears_the_images() {
    let lab = lab_with_image();
    let command = ["/bin/busybox", "sleep", "1000"];
    let task = start_task(&lab, &[""], &command);
    lab.docker(
        1,
        &[&["create", "--name", "own", "--entrypoint", "", "app"], &command[..]].concat(),
    );
    for container in [task.as_str(), "own"] {
        lab.docker(1, &["commit", container, "copy"]);
        let image = config(&lab, "copy");
        // Both `null` and `[]` mean that there is none.
        assert!(image["Entrypoint"].as_array().is_none_or(Vec::is_empty), "{image}");
        assert_eq!(image["Cmd"], json!(command));
    }
}

#[tier::wide]
fn a_committed_task_keeps_the_images_environment_and_labels() {
    let lab = lab_with_image();
    let task = start_task(&lab, &["/bin/busybox", "sleep", "1000"], &[]);
    lab.docker(1, &["commit", &task, "copy"]);
    for name in [task.as_str(), "copy"] {
        let config = config(&lab, name);
        let env = config["Env"].as_array().expect("a list");
        assert!(env[0] == "SLOT=1" && env.contains(&json!("FROM=image")), "{name}: {env:?}");
        let labels = &config["Labels"];
        assert_eq!((&labels["from"], &labels["own"]), (&json!("image"), &json!("1")), "{name}");
    }
}
