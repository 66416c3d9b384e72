//! Task replacement, scaling and updates.

use std::{process::Command, time::Instant};

use bramble_tests::figures;

use crate::lab::Lab;

#[tier::wide]
fn a_killed_container_is_replaced() {
    let lab = Lab::with_whoami(1);
    lab.docker(1, &["service", "create", "--quiet", "--name", "web", "whoami"]);
    let mut worst = 0.0_f64;
    for _ in 0..figures::rounds(5) {
        lab.wait("the task runs", || {
            lab.running(1, "web").len() == 1 && lab.container_processes(1).len() == 1
        });
        // Let the task run long enough to reset the restart backoff.
        std::thread::sleep(std::time::Duration::from_secs(11));
        let before = lab.container_processes(1);
        let killed_at = Instant::now();
        kill(before[0], "KILL");
        lab.wait("the replacement runs", || {
            let now = lab.container_processes(1);
            now.len() == 1 && now != before && lab.running(1, "web").len() == 1
        });
        worst = worst.max(killed_at.elapsed().as_secs_f64());
    }
    let benchmark = "container-restart";
    figures::record(benchmark, worst, "s");
    let tasks = lab.docker(
        1,
        &["service", "ps", "web", "--format", "{{.CurrentState}} {{.Error}}", "--no-trunc"],
    );
    assert!(tasks.contains("non-zero exit (137)"), "the exit code is reported: {tasks}");
}

#[tier::deep]
fn fifty_replicas_run_on_one_node_and_are_updated_one_by_one() {
    let lab = Lab::with_whoami(1);
    let create = ["service", "create", "--detach", "--quiet", "--name", "many", "--replicas", "50"];
    let updates = ["--update-parallelism=1", "--update-delay=0s", "--update-monitor=0s"];
    let started = Instant::now();
    lab.docker(1, &[&create[..], &updates[..], &["whoami"]].concat());
    // Listing the tasks a hundred times a second would use a tenth of the CPU time.
    let services = || lab.get(1, "/services?status=true").unwrap_or_default();
    lab.wait("fifty tasks run", || services()[0]["ServiceStatus"]["RunningTasks"] == 50);
    let benchmark = "start-50";
    figures::record(benchmark, started.elapsed().as_secs_f64(), "s");
    assert_eq!(lab.container_processes(1).len(), 50, "one process per container, and no shim");

    let started = Instant::now();
    lab.docker(1, &["service", "update", "--detach", "--quiet", "--env-add", "CHANGED=1", "many"]);
    lab.wait("the update is complete", || {
        let service = lab.get(1, "/services/many").unwrap_or_default();
        service["UpdateStatus"]["State"] == "completed"
    });
    let benchmark = "update-50";
    figures::record(benchmark, started.elapsed().as_secs_f64(), "s");
    assert_eq!(lab.running(1, "many").len(), 50);
    let environments = lab
        .container_processes(1)
        .into_iter()
        .map(|pid| std::fs::read_to_string(format!("/proc/{pid}/environ")).unwrap_or_default());
    assert!(
        environments.into_iter().all(|environment| environment.contains("CHANGED=1")),
        "all are new"
    );
}

#[tier::core]
fn a_failed_update_rolls_back_automatically() {
    let lab = Lab::with_whoami(1);
    lab.docker(
        1,
        &[
            "service",
            "create",
            "--quiet",
            "--name",
            "careful",
            "--replicas",
            "3",
            "--network",
            "host",
            "--update-failure-action",
            "rollback",
            "--update-monitor",
            "1s",
            "whoami",
        ],
    );
    lab.docker(
        1,
        &["service", "update", "--detach", "--quiet", "--args", "no-such-verb", "careful"],
    );
    lab.wait("the update is rolled back", || {
        let service = lab.get(1, "/services/careful").unwrap_or_default();
        service["UpdateStatus"]["State"] == "rollback_completed"
            && lab.running(1, "careful").len() == 3
    });
    let arguments = lab.docker(
        1,
        &["service", "inspect", "careful", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Args}}"],
    );
    assert_eq!(arguments.trim(), "[]");
}

#[tier::wide]
fn a_drained_node_becomes_empty_and_takes_tasks_again() {
    let lab = Lab::with_whoami(3);
    lab.docker(
        1,
        &[
            "service",
            "create",
            "--quiet",
            "--name",
            "web",
            "--replicas",
            "6",
            "--network",
            "host",
            "whoami",
        ],
    );
    lab.docker(2, &["node", "update", "--availability", "drain", "board3"]);
    lab.wait("node 3 is empty", || {
        let nodes = lab.running(1, "web");
        nodes.len() == 6 && !nodes.contains(&3) && lab.container_processes(3).is_empty()
    });
    lab.docker(2, &["node", "update", "--availability", "active", "board3"]);
    lab.wait("node 3 has tasks", || lab.running(1, "web").contains(&3));
}

#[tier::wide]
fn a_node_without_the_image_fetches_it_from_one_that_has_it() {
    let lab = Lab::with_whoami(2);
    lab.docker(
        1,
        &[
            "service",
            "create",
            "--quiet",
            "--name",
            "far",
            "--network",
            "host",
            "--constraint",
            "node.hostname==board2",
            "whoami",
        ],
    );
    lab.wait("the task runs on node 2", || lab.running(1, "far") == [2]);
    let images = lab.docker(2, &["images", "--format", "{{.Repository}}"]);
    assert!(images.contains("whoami"), "node 2 has it now: {images}");
}

fn kill(pid: u32, signal: &str) {
    let status = Command::new("kill").arg(format!("-{signal}")).arg(pid.to_string()).status();
    assert!(status.expect("kill starts").success());
}
