//! Slow versions, full disks, questions and lost nodes.

use std::time::{Duration, Instant};

use super::{Journal, Project, RESTORED, UPDATE};
use crate::disks::Disk;

const PHASES: [&str; 7] =
    ["staging", "stopping", "loading", "trying", "undoing", "switching", "finishing"];

#[tier::deep]
fn a_slow_migration_finishes_and_server_errors_are_undone() {
    let journal = Journal::deploy(Project::new(2));
    let update = format!("{UPDATE} --idle-timeout 8s");
    let (version, started) = (journal.publish("slow"), Instant::now());
    journal.write_during(|| journal.project.run(&update));
    assert!(started.elapsed() > Duration::from_secs(20));
    assert_eq!(journal.audit(), version);

    journal.publish("errors");
    let output = journal.write_during(|| journal.project.refused(&update, RESTORED));
    assert!(output.contains("server error"), "{output}");
    assert_eq!(journal.audit(), version);
}

#[tier::deep]
fn too_little_space_is_refused_and_a_version_that_fills_the_only_disk_is_undone() {
    let (disk, project);
    project = Project::new(1);
    disk = Disk::attach(&project.lab, 1, 1_000);
    project.lab.wait_until_ready();
    let journal = Journal::deploy(project);
    let project = &journal.project;
    journal.publish("fills");
    project.run("bramble exec journal_app dd if=/dev/urandom of=/media/film bs=1M count=200");
    disk.fill(220 << 20);
    let containers = project.run("docker ps -q");
    project.refused(UPDATE, "too little space");
    assert_eq!(project.run("docker ps -q"), containers);

    let output =
        journal.write_during(|| project.refused(&format!("{UPDATE} --exclude /media"), RESTORED));
    project.await_output("bramble problems", "The trash takes space on a full disk");
    let advice = output.split('`').find(|text| text.starts_with("bramble trash rm"));
    project.run(advice.unwrap_or_else(|| panic!("{output}")));
    assert_eq!(journal.audit(), 1);
    assert_eq!(
        project.run("bramble exec journal_app stat -c %s /media/film"),
        (200 << 20).to_string()
    );
    assert!(disk.free() > 100 << 20);
}

#[tier::deep]
fn a_rollback_that_could_lose_something_asks_first() {
    let journal = Journal::deploy(Project::new(1));
    let project = &journal.project;
    let response = |verb: &str| {
        let id = journal.operation("it asks", |operation| operation["Question"].is_string())["ID"]
            .clone();
        project.await_output("bramble why", "needs a decision");
        project.shell(&format!("bramble operation {verb} {id}"));
        journal.operation("it ends", |operation| operation["State"] != "running")["State"].clone()
    };
    project.run("bramble exec journal_app sh -c 'echo scenes > /media/film'");
    journal.publish("renames");
    journal.write_during(|| {
        project.refused(&format!("{UPDATE} --exclude /media"), "film");
        assert_eq!(response("cancel"), "failed");
    });
    assert_eq!(journal.audit(), 1);
    assert_eq!(project.run("bramble exec journal_app cat /media/renamed"), "scenes");

    let compose = |command: &str| {
        format!(
            "services: {{hub: {{image: busybox, network_mode: host, volumes: ['./config:/config'], command: [sh, -c, '{command}']}}}}"
        )
    };
    project.write("home/compose.yml", &compose("sleep 1d"));
    project.run("bramble stack deploy -c home/compose.yml home");
    project.write("home/compose.yml", &compose("echo event > /config/log; exit 1"));
    project.refused(
        "bramble stack update home -c home/compose.yml --yes",
        "clients cannot be kept out",
    );
    assert_eq!(response("accept"), "succeeded");
    assert_eq!(project.run("cat ../1/data/volumes/home.config/data/log"), "event");
}

#[tier::wide]
fn the_leader_may_be_lost_in_each_phase() {
    lose_in_each_phase(|journal| journal.until("a leader", || journal.project.lab.leader(1)));
}

#[tier::wide]
fn the_node_with_the_data_may_be_lost_in_each_phase() {
    lose_in_each_phase(|_| 3);
}

/// Some phases last only milliseconds, so the node may be lost in the next one. The planner's
/// simulation interrupts every step.
fn lose_in_each_phase(choose: impl Fn(&Journal) -> u8) {
    let mut journal = Journal::deploy(Project::new(3));
    let mut running = 1;
    let rounds = (0..4).map(|phase| (phase, "works")).chain((2..7).map(|phase| (phase, "crashes")));
    for (phase, behaviour) in rounds {
        let (version, node) = (journal.publish(behaviour), choose(&journal));
        journal.project.node = node % 3 + 1;
        let (project, lab) = (&journal.project, &journal.project.lab);
        let result = journal.write_during(|| {
            let id = project.run(&format!("{UPDATE} --detach"));
            let reached = loop {
                let status =
                    lab.get(project.node, &format!("/bramble/operations/{id}")).unwrap_or_default();
                if status["Phase"].as_str().is_some_and(|found| !PHASES[..phase].contains(&found)) {
                    break status["Phase"].clone();
                }
            };
            lab.kill(node);
            project.await_output("docker node ls", "Down");
            lab.start(node);
            journal.start_registry(node);
            lab.wait_until_ready();
            let result = journal.operation("it ends", |operation| operation["State"] != "running");
            println!("{behaviour}: lost board{node} while {reached}: {}", result["Error"]);
            result
        });
        if result["State"] == "succeeded" {
            assert_eq!(behaviour, "works");
            running = version;
        }
        assert_eq!(journal.audit(), running);
    }
    assert!(running > 1, "no update succeeded");
}

#[tier::deep]
fn a_worker_keeps_the_image_of_a_checkpoint() {
    let mut project = Project::new(2);
    project.lab.leave_node_1_as_only_manager();
    for version in [1, 2] {
        project.write("app/Dockerfile", &format!("FROM busybox\nRUN echo {version} >/version"));
        project.run(&format!("docker build -t app:{version} app"));
        let app = format!("{{image: 'app:{version}', volumes: ['data:/data']}}");
        let compose = format!("services: {{app: {app}}}\nvolumes: {{data: {{}}}}");
        project.write(&format!("{version}.yaml"), &compose);
    }
    project.run("bramble stack deploy shop -c 1.yaml");
    project.run("bramble stack update shop -c 2.yaml --monitor 1s");
    project.node = 2;
    // The old task's container is removed in the background.
    project.await_output("docker rmi app:1", "needed by the checkpoint of stack shop");
    project.run("bramble stack rollback shop --with-data --yes");
    assert_eq!(project.run("bramble exec shop_app cat /version"), "1");
}

#[tier::deep]
fn each_update_sends_one_notification() {
    let journal = Journal::deploy(Project::new(1));
    let project = &journal.project;
    let inbox = crate::notifications::Inbox::start(&project.lab);
    inbox.subscribe(project, "2m");
    journal.publish("crashes");
    project.refused(UPDATE, RESTORED);
    journal.publish("works");
    project.run(UPDATE);
    let titles = ["The update of journal failed", "Stack journal was updated"];
    let message = inbox.expect(&project.lab, &titles)[0]["message"].to_string();
    for phrase in ["3 times", "the rollback restored ", "added or changed during the trial"] {
        assert!(message.contains(phrase), "{message}");
    }
}
