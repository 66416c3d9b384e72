//! Crash recovery: containers outlive the daemon, but nothing outlives the supervisor.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    time::{Duration, Instant},
};

use bramble_cluster::{ContainerId, TaskId};
use bramble_containers::{
    ContainerRequest, ContainerState, ContainerStatus, LogQuery, Owner, Supervisor,
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::test_node::{TIMEOUT, TestNode, children_of, log, wait_for_exit};

const CONTAINERS: u128 = 120;
const LINES: u128 = 100;
const KILLS: u32 = 50;

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_killed_fifty_times_loses_no_container_line_or_exit_code() {
    let node = TestNode::start_as_daemon(CONTAINERS, LINES);
    let supervisor = node.connect().await;
    let mut random = Random::seeded();
    let mut followers = BTreeMap::new();
    for _ in 0..KILLS {
        follow_new(&supervisor, &mut followers);
        tokio::time::sleep(Duration::from_millis(random.below(150))).await;
        wait_for_daemon(&node).await;
        tokio::time::sleep(Duration::from_micros(random.below(60_000))).await;
        // The previously killed daemon may still be listed briefly.
        while kill(wait_for_daemon(&node).await, Signal::SIGKILL).is_err() {}
    }
    for number in 1..=CONTAINERS {
        let id = ContainerId::from_random(number);
        let exit = wait_for_exit(&supervisor, id).await;
        assert_eq!(exit.code, i32::try_from(number % 100).unwrap(), "container {number}");
        let expected: String = (0..LINES).map(|line| format!("{number} line {line}\n")).collect();
        assert_eq!(log(&supervisor, id).await, expected);
        follow_new(&supervisor, &mut followers);
        let followed = followers.remove(&id).unwrap().await.unwrap();
        assert_eq!(followed, expected, "the followed log");
    }
    // Stop the daemon, which may still be restarting and would recreate the containers.
    kill(wait_for_daemon(&node).await, Signal::SIGSTOP).unwrap();
    for number in 1..=CONTAINERS {
        supervisor.remove(ContainerId::from_random(number)).await.unwrap();
    }
    let left = node.leftovers();
    assert!(left.iter().all(|left| left.contains("daemon")), "{left:?}");
}

#[tokio::test]
async fn a_hung_daemon_is_replaced_and_its_containers_keep_running() {
    let node = TestNode::start_as_watched_daemon(8);
    let supervisor = node.connect().await;
    let id = ContainerId::from_random(1);
    let is_running = |status: &ContainerStatus| {
        status.id == id && matches!(status.state, ContainerState::Running { .. })
    };
    let started_at = Instant::now();
    while !supervisor.list().iter().any(is_running) {
        assert!(started_at.elapsed() < TIMEOUT, "the container does not start");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let before = supervisor.list();
    let hung = wait_for_daemon(&node).await;
    kill(hung, Signal::SIGSTOP).unwrap();
    while wait_for_daemon(&node).await == hung {
        assert!(started_at.elapsed() < TIMEOUT, "the hung daemon was not replaced");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(supervisor.list(), before, "the container is unaffected");
    kill(wait_for_daemon(&node).await, Signal::SIGSTOP).unwrap();
    supervisor.remove(id).await.unwrap();
}

#[tokio::test]
async fn a_task_is_killed_when_its_lease_expires() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let (leased, other) = (TaskId::from_random(1), TaskId::from_random(2));
    for task in [leased, other] {
        let id = ContainerId::from(task);
        // It ignores SIGTERM.
        let request = node.shell(3, "trap '' TERM; while :; do sleep 0.02; done");
        supervisor
            .create(ContainerRequest { id, owner: Owner::Task(task), ..request })
            .await
            .unwrap();
        supervisor.start(id).await.unwrap();
    }
    let left = Duration::from_millis(600);
    for _ in 0..5 {
        supervisor.lease(vec![leased], left).await.unwrap();
        tokio::time::sleep(left / 3).await;
    }
    let is_running = |task: TaskId| {
        let mut list = supervisor.list().into_iter();
        let status = list.find(|status| status.owner.task() == Some(task)).unwrap();
        matches!(status.state, ContainerState::Running { .. })
    };
    assert!(is_running(leased), "the lease was renewed several times");
    // From here on the daemon hangs.
    let last_renewal = Instant::now();
    assert_eq!(wait_for_exit(&supervisor, ContainerId::from(leased)).await.code, 137);
    println!("last renewal -> exit: {:?}", last_renewal.elapsed());
    assert!(is_running(other), "a task without a lease keeps running");
}

/// Follows the log of every container that is not followed yet, to its end.
fn follow_new(
    supervisor: &Supervisor,
    followers: &mut BTreeMap<ContainerId, tokio::task::JoinHandle<String>>,
) {
    for status in supervisor.list() {
        followers.entry(status.id).or_insert_with(|| {
            let query = LogQuery { follow: true, ..LogQuery::default() };
            let mut reader = supervisor.logs(status.id, query).unwrap();
            tokio::spawn(async move {
                let mut text = String::new();
                while let Some(entry) = reader.next().await.unwrap() {
                    text.push_str(&String::from_utf8_lossy(&entry.line));
                    text.push('\n');
                }
                text
            })
        });
    }
}

async fn wait_for_daemon(node: &TestNode) -> Pid {
    let started_at = Instant::now();
    loop {
        for child in children_of(node.supervisor.id()) {
            let line = fs::read_to_string(format!("/proc/{child}/cmdline")).unwrap_or_default();
            if line.split('\0').nth(1) == Some("daemon") {
                return Pid::from_raw(child.try_into().unwrap());
            }
        }
        assert!(started_at.elapsed() < TIMEOUT, "the supervisor did not restart the daemon");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn a_new_supervisor_cleans_up_after_a_killed_one() {
    let mut node = TestNode::start();
    let supervisor = node.connect().await;
    for (number, line) in [(1, "sleep 1000 & sleep 1000"), (2, "echo done; exit 7")] {
        let request = node.shell(number, line);
        let id = request.id;
        supervisor.create(request).await.unwrap();
        supervisor.start(id).await.unwrap();
    }
    let created = node.shell(3, "true");
    supervisor.create(created).await.unwrap();
    wait_for_exit(&supervisor, ContainerId::from_random(2)).await;
    mount_rootfs(&node.layout.images().join("containers/one"));
    node.signal_supervisor(Signal::SIGKILL);
    node.supervisor.wait().unwrap();
    node.restart();
    let supervisor = node.connect().await;
    let codes: Vec<i32> = supervisor
        .list()
        .iter()
        .map(|status| match status.state {
            ContainerState::Exited(exit) => exit.code,
            ref state => panic!("{state:?}"),
        })
        .collect();
    assert_eq!(codes, [137, 7]);
    assert_eq!(log(&supervisor, ContainerId::from_random(2)).await, "done\n");
    for number in [1, 2] {
        supervisor.remove(ContainerId::from_random(number)).await.unwrap();
    }
    node.assert_clean().await;
}

#[tokio::test]
async fn an_administrators_mount_below_the_data_directory_is_kept() {
    let mut node = TestNode::start();
    drop(node.connect().await);
    let volumes = node.layout.volumes();
    fs::create_dir_all(&volumes).unwrap();
    mount("tmpfs", &volumes, None);
    fs::write(volumes.join("precious"), "").unwrap();
    // The administrator's overlay mounts must be kept too.
    let own = node.layout.data_dir().join("own");
    mount_rootfs(&own);
    node.signal_supervisor(Signal::SIGKILL);
    node.supervisor.wait().unwrap();
    node.restart();
    drop(node.connect().await);
    assert!(volumes.join("precious").exists(), "after supervisor startup");
    node.signal_supervisor(Signal::SIGTERM);
    assert!(node.supervisor.wait().unwrap().success());
    assert!(volumes.join("precious").exists(), "after supervisor shutdown");
    for mount in [volumes, own.join("rootfs")] {
        nix::mount::umount(&mount).unwrap();
    }
    node.assert_clean().await;
}

/// Mounts a root file system as the image store does.
fn mount_rootfs(directory: &Path) {
    let [lower, upper, work, rootfs] =
        ["lower", "upper", "work", "rootfs"].map(|name| directory.join(name));
    for directory in [&lower, &upper, &work, &rootfs] {
        fs::create_dir_all(directory).unwrap();
    }
    let [lower, upper, work] = [lower, upper, work].map(|path| path.display().to_string());
    let options = format!("lowerdir={lower},upperdir={upper},workdir={work}");
    mount("overlay", &rootfs, Some(&options));
}

fn mount(kind: &str, target: &Path, options: Option<&str>) {
    let flags = nix::mount::MsFlags::empty();
    nix::mount::mount(Some(kind), target, Some(kind), flags, options).unwrap();
}

#[tokio::test]
async fn a_graceful_shutdown_sends_containers_their_stop_signal() {
    let mut node = TestNode::start();
    let supervisor = node.connect().await;
    let marker = node.rootfs().join("tmp/stopped");
    let line = "trap 'echo bye > /tmp/stopped; exit 0' TERM; while true; do usleep 10000; done";
    for (number, line) in [(1, line), (2, "trap '' TERM; while true; do sleep 1; done")] {
        let request = node.shell(number, line);
        let id = request.id;
        supervisor.create(request).await.unwrap();
        supervisor.start(id).await.unwrap();
    }
    tokio::time::sleep(Duration::from_millis(100)).await;
    let started_at = Instant::now();
    node.signal_supervisor(Signal::SIGTERM);
    assert!(node.supervisor.wait().unwrap().success());
    assert_eq!(fs::read_to_string(marker).unwrap(), "bye\n");
    let elapsed = started_at.elapsed();
    assert!(
        (900..10_000).contains(&elapsed.as_millis()),
        "the grace period is 1 s, not {elapsed:?}"
    );
    node.assert_clean().await;
    assert!(!node.layout.socket().exists());
}

#[tokio::test]
async fn a_daemon_requests_shutdown_with_its_exit_code() {
    let mut node = TestNode::start_with(&["refuse"]);
    assert_eq!(node.supervisor.wait().unwrap().code(), Some(78));
    let mut node = TestNode::start_with(&["end"]);
    assert_eq!(node.supervisor.wait().unwrap().code(), Some(0));
}

#[tokio::test]
async fn a_second_supervisor_is_refused() {
    let node = TestNode::start();
    drop(node.connect().await);
    let mut second = node.spawn_again();
    assert_eq!(second.wait().unwrap().code(), Some(1));
    drop(node.connect().await);
}

/// A small PRNG. The seed is printed so that a failure can be reproduced.
struct Random(u64);

impl Random {
    fn seeded() -> Self {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
        let given = std::env::var("BRAMBLE_UNIT_SEED").ok().map(|seed| seed.parse().unwrap());
        let seed = given.unwrap_or_else(|| u64::from(now.subsec_nanos()));
        println!("replay with: tests/run unit --seed {seed}");
        Self(seed)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
        (self.0 >> 33) % bound
    }
}
