//! Applications with dependencies, health checks and jobs.

use std::{fs, process::Command};

use crate::{
    lab::{Lab, binary},
    network_faults::with_busybox,
};

/// A database that is healthy once `/tmp/works` exists, a setup job, and a service that needs both.
const SHOP: &str = r#"
services:
  web:
    image: busybox
    command: [sh, -c, "exec sleep 9999"]
    configs: [site]
    depends_on:
      db: {condition: service_healthy}
      setup: {condition: service_completed_successfully}
  db:
    image: busybox
    command: [sh, -c, "sleep 1; touch /tmp/works; exec sleep 9999"]
    stop_grace_period: 1s
    healthcheck: {test: test -e /tmp/works, interval: 1s, retries: 2}
  setup:
    image: busybox
    command: [sh, -c, "sleep 2; echo set up"]
configs: {site: {content: first}}
"#;

/// When the first container of a service started, by the cluster's clock.
fn start_time(lab: &Lab, service: &str) -> Option<String> {
    let tasks = lab.get(1, "/tasks")?;
    let tasks = tasks.as_array()?.iter();
    let service_tasks =
        tasks.filter(|task| task["Spec"]["ContainerSpec"]["Labels"]["service"] == service);
    service_tasks.filter_map(|task| Some(task["Status"]["Timestamp"].as_str()?.to_owned())).min()
}

#[tier::core]
fn an_application_starts_in_order_and_unhealthy_tasks_are_replaced() {
    let lab = with_busybox(1);
    let file = lab.directory().join("compose.yaml");
    let labelled = ["web", "db", "setup"].into_iter().fold(SHOP.to_owned(), |text, name| {
        text.replace(
            &format!("  {name}:\n    image: busybox\n"),
            &format!("  {name}:\n    image: busybox\n    labels: {{service: {name}}}\n"),
        )
    });
    fs::write(&file, labelled).expect("write the file");
    let file = file.to_str().expect("a path");
    lab.bramble(&["stack", "deploy", "-c", file, "shop"]);
    let (web, database) = (start_time(&lab, "web"), start_time(&lab, "db"));
    assert!(web > database && database.is_some(), "{web:?} waits for {database:?}");
    let jobs = lab.docker(1, &["service", "ls", "--format", "{{.Name}} {{.Replicas}}"]);
    assert!(jobs.contains("shop_setup 0/0 (1/1 completed)"), "{jobs}");
    let healthy = lab.docker(1, &["ps", "--filter", "health=healthy", "--format", "{{.Names}}"]);
    assert!(healthy.starts_with("shop_db.1."), "{healthy}");

    let current = |lab: &Lab| {
        let filter = ["--quiet", "--filter", "desired-state=running"];
        lab.docker(1, &[&["service", "ps", "shop_db"], &filter[..]].concat())
    };
    let before = current(&lab);
    let container = healthy.trim();
    lab.docker(1, &["exec", container, "busybox", "rm", "/tmp/works"]);
    lab.wait("the database task is replaced", || {
        current(&lab) != before && lab.running(1, "shop_db").len() == 1
    });
    let tasks =
        lab.docker(1, &["service", "ps", "shop_db", "--no-trunc", "--format", "{{.Error}}"]);
    assert!(tasks.contains("unhealthy container"), "{tasks}");
    check_watch(&lab, file);
    lab.bramble(&["stack", "rm", "shop"]);
    lab.wait("nothing is left", || lab.container_processes(1).is_empty());
}

#[tier::core]
fn docker_waits_for_a_job_until_it_has_completed() {
    let lab = with_busybox(1);
    for (name, mode) in [("some", "replicated-job --replicas 3"), ("each", "global-job")] {
        let create =
            format!("60 docker service create --name {name} --mode {mode} busybox sh -c true");
        let mut command = Command::new("timeout");
        command.args(create.split(' ')).env("DOCKER_HOST", lab.docker_host(1));
        let output = command.output().expect("run docker");
        assert!(output.status.success(), "{mode}: {output:?}");
    }
    let jobs = lab.docker(1, &["service", "ls", "--format", "{{.Name}} {{.Replicas}}"]);
    assert!(jobs.contains("(3/3 completed)") && jobs.contains("(1/1 completed)"), "{jobs}");
    let names = lab.docker(1, &["service", "ps", "some", "--format", "{{.Name}}"]);
    assert_eq!(Vec::from_iter(names.lines()), ["some.1", "some.2", "some.3"]);
}

/// A watched stack follows every valid version of its file.
fn check_watch(lab: &Lab, file: &str) {
    let output_text = lab.directory().join("watching.txt");
    let mut watcher = Command::new(binary())
        .args(["stack", "deploy", "--watch", "-c", file, "shop"])
        .env("DOCKER_HOST", lab.docker_host(1))
        .stderr(fs::File::create(&output_text).expect("create the file"))
        .spawn()
        .expect("bramble starts");
    let before = fs::read_to_string(file).expect("read the file");
    let write = |text: String| fs::write(file, text).expect("write the file");
    let runs_as = |user: &str| {
        // The two edits cause consecutive service updates.
        let text = before.replace("content: first", &format!("content: 'for {user}'"));
        write(text.replacen("    command:", &format!("    user: '{user}'\n    command:"), 1));
        let format = "{{.Spec.TaskTemplate.ContainerSpec.User}}";
        lab.wait("the service matches its file", || {
            lab.docker(1, &["service", "inspect", "-f", format, "shop_web"]).trim() == user
        });
    };
    runs_as("1000");
    write("services: [broken".to_owned());
    lab.wait("the invalid file is reported", || {
        fs::read_to_string(&output_text)
            .is_ok_and(|output_text| output_text.contains("The stack was not changed."))
    });
    runs_as("1001");
    let process = watcher.id().to_string();
    let status = Command::new("kill").args(["-INT", &process]).status().expect("kill starts");
    assert!(status.success());
    let exit_status = watcher.wait().expect("wait for exit");
    assert!(exit_status.success(), "Ctrl-C is a clean exit: {exit_status}");
}
