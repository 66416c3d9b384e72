//! Other host environments: cgroup v2, and a supervisor that runs as PID 1.

use std::{fs, path::Path};

use bramble_cluster::ContainerId;
use bramble_containers::ContainerState;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::test_node::{TestNode, children_of, exec, log, wait_for_exit};

#[tokio::test]
async fn a_node_with_the_unified_hierarchy_runs_containers() {
    let line = "cat /proc/self/cgroup; ls /sys/fs/cgroup; touch /sys/fs/cgroup/x; \
        mknod /tmp/kmsg c 1 11 && echo made; head -c1 /tmp/kmsg; head -c4 /dev/zero | wc -c; exit 3";
    let before = "mount -t cgroup2 none /sys/fs/cgroup;";
    let mut node = TestNode::start_within("-m", before, line);
    let supervisor = node.connect().await;
    let id = ContainerId::from_random(1);
    assert_eq!(wait_for_exit(&supervisor, id).await.code, 3);
    let text = log(&supervisor, id).await;
    for line in [
        "0::/\n",
        "cgroup.procs\n",
        "touch: /sys/fs/cgroup/x: Read-only file system\n",
        "made\n",
        "head: /tmp/kmsg: Operation not permitted\n",
        "4\n",
    ] {
        assert!(text.contains(line), "{line} in {text}");
    }
    node.signal_supervisor(Signal::SIGTERM);
    assert!(node.supervisor.wait().unwrap().success());
    // On a hybrid host the unified hierarchy is mounted in a subdirectory.
    let cgroup = node.layout.cgroup().strip_prefix("/").unwrap().to_owned();
    for root in ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"] {
        assert!(!Path::new(root).join(&cgroup).exists(), "{root}");
    }
    node.assert_clean().await;
}

#[tokio::test]
async fn an_exec_is_in_its_containers_unified_cgroup() {
    let before = "mount -t cgroup2 none /sys/fs/cgroup;";
    let mut node = TestNode::start_within("-m", before, "sleep 1000");
    let supervisor = node.connect().await;
    let id = ContainerId::from_random(1);
    let is_running =
        || supervisor.list().iter().any(|it| matches!(it.state, ContainerState::Running { .. }));
    while !is_running() {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    let (_, text) =
        exec(&supervisor, id, "cat /proc/self/cgroup; cat /sys/fs/cgroup/cgroup.procs").await;
    assert!(text.contains("0::/\n1\n"), "in the cgroup of PID 1: {text}");
    // `sleep` is PID 1, which ignores signals that it does not handle.
    supervisor.signal(id, 9).await.unwrap();
    node.signal_supervisor(Signal::SIGTERM);
    assert!(node.supervisor.wait().unwrap().success());
    node.assert_clean().await;
}

#[tokio::test]
async fn a_supervisor_running_as_pid_1_reaps_everything() {
    let line = "sleep 1000 & (sleep 0.01 &) ; echo ready; sleep 1000";
    let mut node = TestNode::start_within("-pfm --mount-proc", "", line);
    let supervisor = node.connect().await;
    let id = ContainerId::from_random(1);
    let supervisor_pid = children_of(node.supervisor.id())[0];
    let status = fs::read_to_string(format!("/proc/{supervisor_pid}/status")).unwrap();
    let numbers = status.lines().find_map(|line| line.strip_prefix("NSpid:")).unwrap();
    assert_eq!(numbers.split_whitespace().last(), Some("1"));
    while log_or_empty(&supervisor, id).await != "ready\n" {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    for child in children_of(supervisor_pid) {
        // A child is a zombie from its exit until the supervisor next runs.
        let (path, started_at) = (format!("/proc/{child}/status"), std::time::Instant::now());
        while fs::read_to_string(&path).is_ok_and(|status| status.contains("State:\tZ")) {
            assert!(started_at.elapsed().as_secs() < 5, "process {child} is not reaped");
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    }
    let supervisor_pid = Pid::from_raw(supervisor_pid.try_into().unwrap());
    kill(supervisor_pid, Signal::SIGTERM).unwrap();
    // Signal again to skip the grace period: the shell is the container's PID 1 and ignores
    // SIGTERM.
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    let _ = kill(supervisor_pid, Signal::SIGTERM);
    assert!(node.supervisor.wait().unwrap().success());
    node.assert_clean().await;
}

async fn log_or_empty(supervisor: &bramble_containers::Supervisor, id: ContainerId) -> String {
    match supervisor.list().is_empty() {
        true => String::new(),
        false => log(supervisor, id).await,
    }
}
