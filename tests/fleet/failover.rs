//! A node is lost, and its tasks run elsewhere.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use bramble_tests::figures;

use crate::{lab::Lab, project::Project};

/// Disconnects the node that `choose` selects and reports the worst recovery time as `benchmark`.
fn measure_failover(choose: impl Fn(u8, u8) -> bool, benchmark: &str) {
    let lab = Lab::with_whoami(3);
    lab.docker(1, &["service", "create", "--quiet", "--name", "web", "--replicas", "6", "whoami"]);
    let mut worst = 0.0_f64;
    for run in 0..figures::rounds(10) {
        lab.wait_until_ready();
        lab.wait("six tasks on three nodes", || {
            let nodes = lab.running(1, "web");
            nodes.len() == 6 && (1..=3).all(|node| nodes.contains(&node))
        });
        let leader = lab.leader(1).expect("a leader");
        let victim = (1..=3).find(|node| choose(*node, leader)).expect("a node to cut");
        let witness = (1..=3).find(|node| *node != victim).expect("a node that stays");
        let cut = Instant::now();
        lab.cut(victim);
        lab.wait("six tasks run elsewhere", || {
            let nodes = lab.running(witness, "web");
            nodes.len() == 6 && !nodes.contains(&victim)
        });
        let elapsed = cut.elapsed().as_secs_f64();
        println!(
            "run {run}: board {victim} cut, leader {leader}, six Running after {elapsed:.2} s"
        );
        worst = worst.max(elapsed);
        lab.heal(victim);
    }
    figures::record(benchmark, worst, "s");
    assert!(worst < 15.0, "a failover took {worst:.1} s, which no busy machine explains");
}

#[tier::wide]
fn replicas_of_a_lost_follower_run_elsewhere() {
    let benchmark = "failover-follower";
    measure_failover(|node, leader| node != leader, benchmark);
}

#[tier::core]
fn replicas_of_a_lost_leader_run_elsewhere() {
    let benchmark = "failover-leader";
    measure_failover(|node, leader| node == leader, benchmark);
}

#[tier::wide]
fn a_brief_outage_restarts_nothing_and_the_heartbeat_period_delays_failover() {
    // Of two nodes only one is a manager, so no election interferes.
    let mut project = Project::new(2);
    project.node = project.lab.leader(1).expect("a leader");
    let (lab, manager, worker) = (&project.lab, project.node, 3 - project.node);
    let create = "docker service create --detach --name";
    // The replacement of `pinned` finds no node, and that of `slow` never becomes healthy.
    project.run(&format!(
        "docker node update --availability pause board{manager} && \
         {create} pinned --constraint node.hostname==board{worker} busybox && \
         {create} slow --env 'NODE={{{{.Node.Hostname}}}}' --health-cmd 'test $NODE = board{worker}' \
           --health-interval 200ms --health-retries 10000 busybox"
    ));
    let replicas = "docker service ls --format '{{.Replicas}}' | xargs";
    project.await_output(replicas, "1/1 1/1");
    project.run(&format!("docker node update --availability active board{manager}"));
    crate::prefetch::await_spare(&project, worker);
    let tasks = || project.run("docker service ps -q -f desired-state=running pinned slow | sort");
    let before = tasks();
    let period = "docker info --format '{{.Swarm.Cluster.Spec.Dispatcher.HeartbeatPeriod}}'";
    project.run("docker swarm update --task-history-limit 4");
    assert_eq!(project.run(period), "200ms");

    lab.cut(worker);
    project.await_output("docker service ps slow", "Starting");
    assert_eq!(project.run(replicas), "0/1 0/1");
    lab.heal(worker);
    lab.wait("only the original tasks remain", || tasks() == before);
    project.await_output(replicas, "1/1 1/1");

    project.run("docker swarm update --dispatcher-heartbeat 10m");
    project.run("docker swarm update --task-history-limit 5");
    assert_eq!(project.run(period), "10m0s");
    lab.cut(worker);
    std::thread::sleep(Duration::from_millis(2_500));
    assert_eq!((tasks(), project.run(replicas)), (before, "1/1 1/1".to_owned()));
    project.run("docker swarm update --dispatcher-heartbeat 0s");
    project.await_output(replicas, "0/1 0/1");
}

#[tier::wide]
fn power_cuts_do_not_use_up_restart_attempts() {
    let project = Project::new(1);
    project.run("docker service create -d --name app --restart-condition on-failure --restart-max-attempts 1 busybox");
    let states =
        "docker service ps app --format '{{.CurrentState}}' | cut -d' ' -f1 | sort | xargs";
    project.await_output(states, "Running");
    for cuts in 1..=2 {
        project.lab.kill(1);
        project.lab.start(1);
        project.await_output(states, &format!("Running{}", " Shutdown".repeat(cuts)));
    }
}

/// A node that runs three tasks.
fn busy_node() -> Lab {
    let lab = Lab::with_whoami(1);
    let create = ["service", "create", "--quiet", "--name", "web", "--replicas", "3"];
    lab.docker(1, &[&create[..], &["--network", "host", "whoami"]].concat());
    lab.wait("three tasks run", || lab.running(1, "web").len() == 3);
    lab
}

#[tier::wide]
fn a_daemon_adopts_its_containers_after_a_crash() {
    let lab = busy_node();
    let before = lab.container_processes(1);
    for _ in 0..5 {
        let daemon = lab.daemon(1);
        lab.crash(1);
        lab.wait("another daemon responds", || {
            lab.daemon(1).is_some_and(|new| Some(new) != daemon) && lab.running(1, "web").len() == 3
        });
    }
    assert_eq!(lab.container_processes(1), before, "the same containers");
}

#[tier::wide]
fn a_hung_daemon_is_replaced_and_its_containers_keep_running() {
    let lab = busy_node();
    let before = lab.container_processes(1);
    let own = lab.node_processes(1);
    let daemon =
        own.iter().find(|pid| **pid != lab.supervisor(1)).expect("a container").to_string();
    let stopped = Command::new("kill").args(["-STOP", &daemon]).status();
    assert!(stopped.expect("kill is installed").success());
    lab.wait("another daemon responds", || {
        lab.node_processes(1) != own && lab.running(1, "web").len() == 3
    });
    assert_eq!(lab.container_processes(1), before, "the same containers");
}
