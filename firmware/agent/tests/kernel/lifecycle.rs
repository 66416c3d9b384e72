//! Tests of the task life cycle, including daemon restarts.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::{AssignedTask, DesiredState, Digest, NodeId, Peer, TaskState};
use bramble_containers::{LogQuery, Owner};
use bramble_images::{FileContent, ImageBuilder};
use bramble_peering::BoxedStream;
use bramble_peering::session::LeaderMessage;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{
    leader::Leader,
    test_node::{IMAGE, TIMEOUT, TestNode, add_image, load_image, pid, session, store},
};

fn kill_container(pid: u32) {
    kill(Pid::from_raw(pid.try_into().expect("the PID fits an i32")), Signal::SIGKILL)
        .expect("kill the container");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_tasks_start_quickly_and_are_cleaned_up() {
    let (node, mut listener) = TestNode::start().await;
    let agent = node.agent().await;
    let mut leader = session(&mut listener).await;
    let tasks: Vec<AssignedTask> = (1..=50).map(|number| node.sleeper(number)).collect();
    let started_at = Instant::now();
    leader.assign(&tasks).await;
    leader.wait_for_state(&tasks, TaskState::Running).await;
    let elapsed = started_at.elapsed();
    println!("50 tasks assigned -> all Running: {elapsed:?}");
    assert_eq!(agent.containers().len(), 50);
    assert!(agent.containers().iter().all(|container| container.task.is_some()));
    let started_at = Instant::now();
    leader.assign(&[]).await;
    node.assert_clean().await;
    println!("50 tasks withdrawn -> nothing left: {:?}", started_at.elapsed());
    assert!(agent.containers().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_container_is_reported_at_once() {
    let (node, mut listener) = TestNode::start().await;
    let agent = node.agent().await;
    let mut leader = session(&mut listener).await;
    let task = node.sleeper(1);
    leader.assign(std::slice::from_ref(&task)).await;
    leader.wait_for_state(std::slice::from_ref(&task), TaskState::Running).await;
    assert_eq!(leader.status(&task).pid, pid(agent.supervisor(), 1));
    let started_at = Instant::now();
    kill_container(pid(agent.supervisor(), 1).expect("the container is running"));
    leader.wait_for_state(std::slice::from_ref(&task), TaskState::Failed).await;
    let elapsed = started_at.elapsed();
    println!("container killed -> reported: {elapsed:?}");
    let status = leader.status(&task);
    assert_eq!(status.exit_code, Some(137));
    // A task runs once: its replacement is another task.
    let started_at = Instant::now();
    let replacement = node.sleeper(2);
    leader.assign(&[task, replacement.clone()]).await;
    leader.wait_for_state(&[replacement], TaskState::Running).await;
    println!("replacement assigned -> Running: {:?}", started_at.elapsed());
    assert_eq!(pid(agent.supervisor(), 1), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_task_keeps_its_log() {
    let (node, mut listener) = TestNode::start().await;
    let agent = node.agent().await;
    let mut leader = session(&mut listener).await;
    let task = node.task(1, "trap 'exit 3' TERM; echo hello; while :; do sleep 0.02; done");
    leader.assign(std::slice::from_ref(&task)).await;
    leader.wait_for_state(std::slice::from_ref(&task), TaskState::Running).await;
    let follow = LogQuery { follow: true, ..LogQuery::default() };
    let mut log = agent.logs(task.id, follow).expect("open the log");
    log.next().await.expect("the read succeeds").expect("the signal handler is installed");
    let stopped = AssignedTask { desired: DesiredState::Shutdown, ..task.clone() };
    leader.assign(std::slice::from_ref(&stopped)).await;
    leader.wait_for_state(&[stopped], TaskState::Shutdown).await;
    assert_eq!(leader.status(&task).exit_code, Some(3));
    let mut log = agent.logs(task.id, LogQuery::default()).expect("open the log");
    let entry = log.next().await.expect("the read succeeds").expect("the log has a line");
    assert_eq!(entry.line, b"hello");
    // The root file system is released, but the log stays until the task is deleted.
    let started_at = Instant::now();
    while node.leftovers().iter().any(|left| left.contains("overlay")) {
        assert!(started_at.elapsed() < Duration::from_secs(5), "{:?}", node.leftovers());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    leader.assign(&[]).await;
    node.assert_clean().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exited_task_is_complete_or_failed() {
    let (node, mut listener) = TestNode::start().await;
    let _agent = node.agent().await;
    let mut leader = session(&mut listener).await;
    let good = node.task(1, "exit 0");
    let bad = node.task(2, "exit 7");
    leader.assign(&[good.clone(), bad.clone()]).await;
    leader.wait_for_state(&[good], TaskState::Complete).await;
    leader.wait_for_state(std::slice::from_ref(&bad), TaskState::Failed).await;
    assert_eq!(leader.status(&bad).exit_code, Some(7));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_daemon_reattaches_to_its_containers() {
    let (node, mut listener) = TestNode::start().await;
    let first = node.agent().await;
    let mut leader = session(&mut listener).await;
    let tasks: Vec<AssignedTask> = (1..=5).map(|number| node.sleeper(number)).collect();
    leader.assign(&tasks).await;
    leader.wait_for_state(&tasks, TaskState::Running).await;
    let pids: Vec<_> = (1..=5).map(|number| pid(first.supervisor(), number)).collect();
    first.shut_down();
    drop((first, leader));

    // One container exits while no daemon is running.
    kill_container(pids[4].expect("the container is running"));
    let second = node.agent().await;
    // Without a leader, the last assignment stays in effect.
    tokio::time::sleep(Duration::from_millis(300)).await;
    let containers = second.containers();
    assert_eq!(containers.len(), 5);
    assert!(
        containers.iter().all(|container| container.task.is_some()),
        "the assignment was restored"
    );
    assert_eq!(pid(second.supervisor(), 1), pids[0]);

    let mut leader = Leader::accept_in_term(&mut listener, 2).await;
    leader.assign(&tasks).await;
    leader.wait_for_state(&tasks[..4], TaskState::Running).await;
    leader.wait_for_state(&tasks[4..], TaskState::Failed).await;
    let now: Vec<_> = (1..=4).map(|number| pid(second.supervisor(), number)).collect();
    assert_eq!(now, pids[..4], "nothing was started again");
}

/// The leader may have received the failure and be starting a replacement.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_daemon_does_not_start_rejected_tasks() {
    let (node, mut listener) = TestNode::start().await;
    let first = node.agent().await;
    let mut leader = session(&mut listener).await;
    let mut task = node.sleeper(1);
    Arc::make_mut(&mut task.spec).container.hostname = "{{.Nosuch}}".to_owned();
    leader.assign(std::slice::from_ref(&task)).await;
    let error = leader.wait_for_error(&task).await;
    assert_eq!(leader.status(&task).state, TaskState::Rejected);
    // The next daemon finds an assignment in which the task could start.
    let tasks = [node.sleeper(1), node.sleeper(2)];
    leader.assign(&tasks).await;
    leader.wait_for_state(&tasks[1..], TaskState::Running).await;
    first.shut_down();
    drop((first, leader));

    let _second = node.agent().await;
    let mut leader = Leader::accept_in_term(&mut listener, 2).await;
    leader.assign(&tasks).await;
    leader.wait_for_state(std::slice::from_ref(&task), TaskState::Rejected).await;
    assert_eq!(leader.status(&task).error.to_string(), error);
    leader.assign(&[]).await;
    node.assert_clean().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standalone_containers_survive_an_empty_assignment() {
    let (node, mut listener) = TestNode::start().await;
    let supervisor = node.connect().await;
    let running = node.create_standalone(&supervisor, 1).await;
    let created = node.create_standalone(&supervisor, 2).await;
    supervisor.start(running).await.expect("start the container");
    let before = supervisor.list();

    let agent = node.agent().await;
    let mut leader = session(&mut listener).await;
    leader.assign(&[]).await;
    // Assign and remove a task, to prove that the agent's cleanup has run.
    let task = node.sleeper(3);
    leader.assign(std::slice::from_ref(&task)).await;
    leader.wait_for_state(std::slice::from_ref(&task), TaskState::Running).await;
    assert_eq!(agent.containers().len(), 1, "standalone containers are not listed");
    leader.assign(&[]).await;
    let mut containers = supervisor.containers();
    let is_gone = containers.wait_for(|all| !all.contains_key(&task.id.into()));
    tokio::time::timeout(TIMEOUT, is_gone)
        .await
        .expect("no timeout")
        .expect("the supervisor is running");

    assert_eq!(supervisor.list(), before);
    assert_eq!(supervisor.unstarted(), [(created, Owner::Standalone)]);
    supervisor.start(created).await.expect("the bundle was not removed");
    for id in [running, created] {
        supervisor.remove(id).await.expect("the removal succeeds");
        node.images.unmount(&id.to_string()).await.expect("unmount the rootfs");
    }
    node.assert_clean().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_shutdown_unmounts_task_root_file_systems() {
    let (mut node, mut listener) = TestNode::start().await;
    let agent = node.agent().await;
    let mut leader = session(&mut listener).await;
    let task = node.sleeper(1);
    leader.assign(std::slice::from_ref(&task)).await;
    leader.wait_for_state(&[task], TaskState::Running).await;
    // The daemon always exits first, so the supervisor has to unmount.
    agent.shut_down();
    drop(agent);
    let is_mounted = |node: &TestNode| node.leftovers().iter().any(|it| it.contains(" - overlay "));
    assert!(is_mounted(&node));
    node.stop_supervisor();
    assert!(!is_mounted(&node), "{:?}", node.leftovers());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leaders_assignment_stops_nothing() {
    let (node, mut listener) = TestNode::start().await;
    let agent = node.agent().await;
    let mut leader = Leader::accept_in_term(&mut listener, 5).await;
    let task = node.sleeper(1);
    leader.assign(std::slice::from_ref(&task)).await;
    leader.wait_for_state(std::slice::from_ref(&task), TaskState::Running).await;
    let before = pid(agent.supervisor(), 1);
    agent.shut_down();
    drop((agent, leader));
    let agent = node.agent().await;
    let mut deposed = Leader::accept_in_term(&mut listener, 4).await;
    deposed.assign_with_version(1_000, &[]).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(pid(agent.supervisor(), 1), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_waits_for_an_unavailable_image_and_reports_why() {
    let (node, mut listener) = TestNode::start().await;
    let _agent = node.agent().await;
    let mut leader = session(&mut listener).await;
    let name = "localhost:1/nosuch".to_owned();
    let mut pinned = AssignedTask { image: Some(Digest::from_bytes([3; 32])), ..node.sleeper(1) };
    let mut unpinned = AssignedTask { image: None, ..node.sleeper(2) };
    for task in [&mut pinned, &mut unpinned] {
        Arc::make_mut(&mut task.spec).container.image.name.clone_from(&name);
    }
    leader.assign(&[pinned.clone(), unpinned.clone()]).await;
    for task in [&pinned, &unpinned] {
        let error = leader.wait_for_error(task).await;
        assert!(error.contains("localhost:1") && error.contains("; retrying in "), "{error}");
        assert_eq!(leader.status(task).state, TaskState::Preparing);
    }
    leader.assign(&[]).await;
    node.assert_clean().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_image_is_fetched_from_a_peer() {
    let (mut node, mut listener) = TestNode::start().await;
    let directory = tempfile::tempdir().expect("create the directory");
    let holder = store(directory.path().join("images"));
    let builder = ImageBuilder::new()
        .file("bin/busybox", FileContent::Copy("/usr/bin/busybox".into()), 0o755)
        .symlink("bin/sh", "busybox")
        .directory("proc", 0o755)
        .directory("dev", 0o755)
        .directory("sys", 0o755)
        .entrypoint(["/bin/busybox", "sleep", "1000"]);
    let other = load_image(&holder, &builder, "docker.io/library/other:1").await;
    node.blobs = Arc::new(move |peer| {
        let holder = holder.clone();
        Box::pin(async move {
            assert_eq!(peer.id, NodeId::from_random(3));
            let (client, server) = tokio::io::duplex(64 * 1024);
            tokio::spawn(async move { holder.serve(server).await });
            Ok(Box::new(client) as BoxedStream)
        })
    });
    let _agent = node.agent().await;
    let mut leader = session(&mut listener).await;
    let mut task = node.sleeper(1);
    task.image = Some(other);
    task.image_holders = vec![Peer { id: NodeId::from_random(3), addresses: Vec::new() }];
    let container = &mut Arc::make_mut(&mut task.spec).container;
    "docker.io/library/other:1".clone_into(&mut container.image.name);
    container.arguments = Vec::new();
    leader.assign(std::slice::from_ref(&task)).await;
    leader.wait_for_state(&[task], TaskState::Running).await;
    let listed = leader.images.borrow().iter().map(|image| image.digest).collect::<BTreeSet<_>>();
    assert!(listed.contains(&other), "the fetched image was reported");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn images_listed_waits_for_the_leaders_acknowledgement() {
    let (node, mut listener) = TestNode::start().await;
    let agent = node.agent().await;
    let leader = session(&mut listener).await;
    assert!(agent.images_listed().await);
    assert!(leader.images.borrow().iter().any(|image| image.names.contains(IMAGE)));
    let image = agent.images().resolve(IMAGE).expect("resolve the image");
    agent
        .images()
        .untag_or_remove(image.digest, &image.names, true)
        .await
        .expect("the removal succeeds");
    assert!(agent.images_listed().await);
    assert!(leader.images.borrow().is_empty());
    add_image(agent.images()).await;
    assert!(agent.images_listed().await);
    assert_eq!(leader.images.borrow().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leaving_node_waits_for_permission() {
    let (node, mut listener) = TestNode::start().await;
    let agent = node.agent().await;
    let leader = session(&mut listener).await;
    let leaving = tokio::spawn({
        let agent = agent.clone();
        async move { agent.leave(Duration::from_secs(10)).await }
    });
    let mut is_leaving = leader.is_leaving.clone();
    is_leaving.wait_for(|is_leaving| *is_leaving).await.expect("the channel is open");
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(!leaving.is_finished());
    leader.send(LeaderMessage::MayLeave).await;
    assert!(leaving.await.expect("join the task"));
    assert!(!node.agent().await.leave(Duration::from_millis(50)).await, "no permission");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_daemon_derives_the_effective_spec_that_an_older_release_did_not_store() {
    let (node, mut listener) = TestNode::start().await;
    let agent = node.agent().await;
    let mut leader = session(&mut listener).await;
    let tasks = [node.sleeper(1)];
    leader.assign(&tasks).await;
    leader.wait_for_state(&tasks, TaskState::Running).await;
    let (layout, id) = (agent.supervisor().layout().clone(), tasks[0].id.into());
    let load = || bramble_workload::EffectiveSpec::load(&layout, id);
    let stored = load().expect("the spec is stored at creation");
    assert_eq!(stored.config.entrypoint, Some(vec!["/bin/sh".to_owned()]), "from the image");
    agent.shut_down();
    std::fs::remove_file(layout.bundle(id).join("effective-spec.json"))
        .expect("remove the saved spec");
    let _agent = node.agent().await;
    let derived = async {
        while load().is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, derived).await.expect("the spec is derived");
    assert_eq!(load(), Some(stored));
}
