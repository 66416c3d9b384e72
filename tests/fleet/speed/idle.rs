//! The CPU that a cluster uses while its applications do nothing.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use bramble_tests::figures;

use super::ticks;
use crate::project::Project;

const STACKS: usize = 15;
const STACK: &str = "
services:
  web:
    image: busybox
    command: [busybox, httpd, -f]
    ports: ['${PORT}:80']
    networks: [default, back]
  db:
    image: busybox
    command: [busybox, sleep, '9999']
    volumes: ['data:/data']
    networks: [back]
networks: {back: {}}
volumes: {data: {}}
";

#[tier::release]
fn fifteen_idle_stacks_use_little_cpu() {
    let project = Project::new(3);
    let lab = &project.lab;
    project.write("app.yaml", STACK);
    for port in (9000..).take(STACKS) {
        project.run(&format!("PORT={port} bramble stack deploy --detach -c app.yaml app{port}"));
    }
    let all_run = || project.run("docker service ls").matches(" 1/1 ").count() == 2 * STACKS;
    lab.wait("all services run", all_run);
    // Let the last reports and network changes settle.
    sleep(Duration::from_secs(3));
    let nodes = [1, 2, 3].map(|node| lab.node_processes(node));
    assert!(nodes.iter().all(|processes| processes.len() == 2), "a supervisor and a daemon");
    let used = || nodes.each_ref().map(|node| node.iter().copied().map(ticks).sum::<f64>());
    let (before, started) = (used(), Instant::now());
    sleep(Duration::from_secs(20));
    let (after, seconds) = (used(), started.elapsed().as_secs_f64());
    let busiest =
        after.iter().zip(before).map(|(after, before)| after - before).fold(0.0, f64::max);
    assert!(all_run());
    figures::record("cpu-idle-stacks", busiest / seconds, "%");
}
