//! A node that boots without a quorum starts the tasks that can run nowhere else.

use std::{fs, path::PathBuf};

use crate::project::Project;

const PASSWORD: &str = "correct-horse-battery";
const NAMES: &str = "docker ps --format '{{.Names}}' | cut -d. -f1 | sort | xargs";

fn record(project: &Project, node: u8) -> PathBuf {
    project.lab.directory().join(format!("{node}/data/cold-start"))
}

fn size(project: &Project, node: u8) -> u64 {
    fs::metadata(record(project, node)).map_or(0, |it| it.len())
}

/// Cuts the power of both nodes, and boots one.
fn boot_alone(project: &mut Project, node: u8) {
    (1..=2).for_each(|node| project.lab.kill(node));
    project.lab.start(node);
    project.node = node;
}

#[tier::wide]
fn a_worker_runs_its_pinned_tasks_alone_and_keeps_them_when_the_quorum_returns() {
    let mut project = Project::new(2);
    let manager = project.lab.leader(1).unwrap();
    let worker = 3 - manager;
    let info = project.lab.get(worker, "/info").unwrap();
    let here = format!("--constraint node.id=={}", info["Swarm"]["NodeID"].as_str().unwrap());
    project.run(&format!("echo {PASSWORD} | docker secret create password - && seq 20000 | docker config create big -"));
    project.run("docker network create -d overlay home");
    for service in [
        "free busybox",
        "job --mode global-job busybox",
        "exclusive --mode global --label bramble.on-partition=stop busybox",
        "db --network home --mount src=data,dst=/data --secret password -p 8080:80 busybox httpd -f -h /run/secrets",
        "side --label bramble.network-of=db busybox httpd -f -p 81 -h /etc",
    ] {
        project.run(&format!("docker service create -d {here} --name {service}"));
    }
    project.node = worker;
    project.await_output(NAMES, "db exclusive free job side");
    project.run(&format!("docker service create -d {here} --name dns --mode global --network home --config big busybox"));
    project.lab.wait("the last task is saved", || size(&project, worker) > 100_000);
    let saved = fs::read(record(&project, worker)).unwrap();
    assert!(!String::from_utf8_lossy(&saved).contains(PASSWORD));

    boot_alone(&mut project, worker);
    let request = "docker exec $(docker ps -qf name=dns) sh -c \
               'test -s /big && wget -qO- db:81/hosts && wget -qO- db/password'";
    project.await_output(request, PASSWORD);
    assert_eq!(project.run(NAMES), "db dns side");
    project.run("docker kill $(docker ps -qf name=db.1)");
    project.await_output(request, PASSWORD);
    let processes = project.lab.container_processes(worker);
    let is_own = |pid: &u32| {
        fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|it| !it.contains("wget"))
    };
    let processes: Vec<_> = processes.into_iter().filter(is_own).collect();
    assert_eq!(processes.len(), 3);
    project.lab.crash(worker);
    project.await_output(request, PASSWORD);
    let page = format!("10.67.0.{worker}:8080/password");
    project.lab.wait("the port is published", || project.reaches(worker, &page));
    assert!(fs::read(record(&project, worker)).unwrap() == saved, "a restart wrote the record");

    project.lab.start(manager);
    project.await_output(NAMES, "db dns exclusive free");
    project.lab.wait("the mesh is back", || project.reaches(manager, &page));
    let now = project.lab.container_processes(worker);
    assert!(processes.iter().all(|pid| now.contains(pid)), "{processes:?} became {now:?}");
    project.run("docker swarm leave");
    project.lab.wait("leaving erases the record", || size(&project, worker) == 0);
}

#[tier::wide]
fn a_former_leader_starts_alone_and_a_corrupt_record_is_replaced() {
    let project = Project::new(3);
    project.await_output("docker node ls | grep -c Reachable", "2");
    let leader = project.lab.leader(1).unwrap();
    let other = leader % 3 + 1;
    project.run("docker service create -d --name dns --mode global busybox");
    project.await_output("docker service ls", "3/3");
    project.lab.wait("the tasks are saved", || (1..=3).all(|it| size(&project, it) > 0));
    (1..=3).for_each(|node| project.lab.kill(node));
    project.lab.start(leader);
    // The runtime's short-lived helper is listed too.
    let is_task = |pid: u32| {
        fs::read(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|it| it.starts_with(b"sleep") || it.starts_with(b"/bin/sh"))
    };
    project.lab.wait(
        "the task runs",
        || matches!(project.lab.container_processes(leader)[..], [pid] if is_task(pid)),
    );
    let processes = project.lab.container_processes(leader);

    fs::write(record(&project, other), "corrupt").unwrap();
    project.lab.start(other);
    project.lab.wait("the record is replaced", || size(&project, other) > 100);
    project.lab.wait("both tasks run", || project.lab.container_processes(other).len() == 1);
    assert_eq!(project.lab.container_processes(leader), processes);
    project.lab.start(other % 3 + 1);
    project.lab.wait_until_ready();
    project.run("docker swarm update --autolock=true");
    project.lab.wait("autolock erases the records", || (1..=3).all(|it| size(&project, it) == 0));
}

#[tier::wide]
fn a_removed_node_erases_its_record() {
    let mut project = Project::new(2);
    project.node = project.lab.leader(1).unwrap();
    let worker = 3 - project.node;
    project.run("docker service create -d --name dns --mode global busybox");
    project.lab.wait("the task is saved", || size(&project, worker) > 0);
    project.lab.kill(worker);
    project.run("docker node rm --force $(docker node ls -qf role=worker)");
    project.lab.start(worker);
    project.lab.wait("the record is erased", || size(&project, worker) == 0);
    project.lab.wait("no task runs", || project.lab.container_processes(worker).is_empty());
}
