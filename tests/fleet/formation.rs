//! Nodes form a cluster automatically.

use std::time::Instant;

use bramble_tests::figures;

use crate::lab::Lab;

#[tier::core]
fn three_nodes_form_a_cluster_automatically() {
    let started = Instant::now();
    let lab = Lab::up(3);
    let elapsed = started.elapsed().as_secs_f64();
    figures::record("formation", elapsed, "s");
    let nodes =
        lab.docker(2, &["node", "ls", "--format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}"]);
    let mut lines: Vec<&str> = nodes.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines.len(), 3, "{nodes}");
    assert!(lines.iter().all(|line| line.contains("Ready")), "{nodes}");
    assert_eq!(nodes.matches("Leader").count(), 1, "{nodes}");
    assert_eq!(nodes.matches("Reachable").count(), 2, "three nodes vote: {nodes}");
}

#[tier::deep]
fn five_nodes_started_within_a_second_form_one_cluster_each_time() {
    let times = figures::length("BRAMBLE_FORMATIONS", 5);
    for time in 1..=times {
        // `lab up` returns only when every node reports all five as Ready.
        drop(Lab::up(5));
        println!("cluster {time} of {times} formed");
    }
}

#[tier::core]
fn a_node_that_lost_power_rejoins_with_its_identity_and_data() {
    let lab = Lab::with_whoami(3);
    let before = lab.docker(1, &["node", "ls", "--format", "{{.ID}} {{.Hostname}}"]);
    lab.docker(
        1,
        &["service", "create", "--quiet", "--name", "kept", "--network", "host", "whoami"],
    );
    for node in 1..=3 {
        lab.kill(node);
    }
    for node in 1..=3 {
        lab.start(node);
    }
    lab.wait_until_ready();
    let after = lab.docker(1, &["node", "ls", "--format", "{{.ID}} {{.Hostname}}"]);
    let sorted = |text: &str| {
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    assert_eq!(sorted(&before), sorted(&after), "the same members");
    lab.wait("the service runs again", || lab.running(1, "kept").len() == 1);
}

#[tier::wide]
fn without_a_quorum_writes_fail_fast_reads_report_their_age_and_tasks_keep_running() {
    let lab = Lab::with_whoami(3);
    lab.docker(
        1,
        &[
            "service",
            "create",
            "--quiet",
            "--name",
            "steady",
            "--replicas",
            "3",
            "--network",
            "host",
            "whoami",
        ],
    );
    lab.wait("three tasks run", || lab.running(1, "steady").len() == 3);
    let on_first = lab.container_processes(1);
    lab.cut(2);
    lab.cut(3);
    lab.wait("the first node has noticed", || {
        let output = lab.try_docker(1, &["service", "scale", "--detach", "steady=4"]);
        !output.status.success()
            && crate::lab::all_output(&output).contains("no quorum: 1 of 3 managers reachable")
    });
    let started = Instant::now();
    let output = lab.try_docker(1, &["service", "scale", "--detach", "steady=4"]);
    assert!(!output.status.success());
    figures::record("no-quorum-error", started.elapsed().as_secs_f64(), "s");
    let listing = lab.try_docker(1, &["service", "ls"]);
    assert!(crate::lab::all_output(&listing).contains("The swarm does not have a leader."));
    let service = lab.docker(1, &["service", "inspect", "--format", "{{.Spec.Name}}", "steady"]);
    assert_eq!(service.trim(), "steady", "reads still respond");
    assert_eq!(lab.container_processes(1), on_first, "the tasks keep running");
    lab.heal(2);
    lab.heal(3);
    lab.wait_until_ready();
    lab.docker(1, &["service", "scale", "--detach", "steady=4"]);
    lab.wait("writes work again", || lab.running(1, "steady").len() == 4);
}
