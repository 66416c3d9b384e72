//! Spare copies of images, and pulls that precede an update.

use bramble_images::{FileContent, ImageBuilder};

use crate::{
    downloads::{REGISTRY, Registry},
    lab::Lab,
    project::Project,
};

/// Pushes a web server with `bytes` of padding, and returns its name.
pub(crate) fn push(registry: &Registry, lab: &Lab, name: &str, bytes: u64) -> String {
    let image = ImageBuilder::new()
        .file("/busybox", FileContent::Copy("/usr/bin/busybox".into()), 0o755)
        .file(
            "/index.html",
            FileContent::Copy(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml").into()),
            0o644,
        )
        .entrypoint(["/busybox", "httpd", "-f"]);
    registry.push(lab, name, image, bytes);
    format!("{REGISTRY}/{name}:1")
}

/// Creates the service `web` on port 8080.
pub(crate) fn create_web(project: &Project, image: &str) {
    project.run(&format!("docker service create -d --name web -p 8080:80 --stop-signal KILL --update-monitor 1ms {image}"));
    project.lab.wait("the service responds", || project.reaches(1, "127.0.0.1:8080"));
}

/// Waits until losing a node would need no download.
pub(crate) fn await_spare(project: &Project, node: u8) {
    project.lab.wait("other nodes have the images", || {
        let output = project.shell(&format!("bramble rehearse --lose board{node}"));
        let text = String::from_utf8_lossy(&output.stdout);
        text.contains("would be rescheduled") && !text.contains("would be missing")
    });
}

#[tier::wide]
fn a_built_image_survives_pruning_and_the_loss_of_its_node() {
    let project = Project::new(3);
    let lab = &project.lab;
    project.run("for n in 2 3; do docker node update --availability pause board$n; done");
    project.run("docker service create -d --name mine busybox");
    lab.wait("the task runs where it was built", || lab.running(1, "mine") == [1]);
    project.run("docker node update --availability active board3");
    await_spare(&project, 1);
    project.run("docker node update --availability active board2 && docker image prune -af");

    lab.kill(1);
    lab.wait("the task runs on the node with the copy", || lab.running(2, "mine") == [3]);
}

#[tier::wide]
fn an_update_keeps_the_old_task_until_it_has_the_image() {
    let project = Project::new(2);
    let lab = &project.lab;
    let registry = Registry::attach(lab);
    let [old, new] = ["old", "new"].map(|name| push(&registry, lab, name, 1_000));
    create_web(&project, &old);
    let tasks = || project.run("docker service ps -q --filter desired-state=running web");
    let status = "docker service inspect -f '{{.UpdateStatus.Message}}' web";
    let before = tasks();

    let missing = format!("{new}@sha256:{}", "1".repeat(64));
    project.run("docker service update -d --update-failure-action rollback web");
    project.refused(
        &format!("bramble service update --image {missing} web"),
        &format!("rollback completed: failed to pull {new}"),
    );
    assert_eq!(tasks(), before);
    assert!(project.reaches(1, "127.0.0.1:8080"));

    project.run(&format!("docker service update -d --image {new} web"));
    project.await_output(status, "update completed");
    assert_ne!(tasks(), before);
    drop(registry);
    for node in 1..=2 {
        project.await_output(&format!("bramble image ls --node board{node}"), "/new");
    }
}
