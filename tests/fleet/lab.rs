//! A lab for one test, and helpers to control it.

use std::{
    fs::File,
    io::BufWriter,
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

use bramble_images::{FileContent, ImageBuilder};
use bramble_tests::figures;
use serde_json::Value;

use crate::http::request;

/// The timeout for any operation, long enough for a busy host.
const TIMEOUT: Duration = Duration::from_secs(180);
/// The poll interval, and a shorter one for measurements.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(10);

static COUNTER: AtomicU32 = AtomicU32::new(0);

/// A cluster of virtual nodes that is removed when the test ends.
pub struct Lab {
    directory: PathBuf,
    /// The network namespace of the host that the lab is connected to.
    machine: Option<PathBuf>,
    pub nodes: u8,
    /// The output of `bramble lab up`.
    pub up_output: String,
}

impl Lab {
    /// Starts a lab and waits until it forms a cluster, as `bramble lab up` does. Its network is
    /// isolated in both directions.
    pub fn up(nodes: u8) -> Self {
        Self::new(nodes, None, &[])
    }

    /// As [`Self::up`], but connected to the host with the network namespace `machine`.
    pub fn on(machine: &Path, nodes: u8) -> Self {
        Self::new(nodes, Some(machine.to_owned()), &[])
    }

    /// Starts standalone nodes.
    pub fn standalone(nodes: u8) -> Self {
        Self::new(nodes, None, &["--by-hand"])
    }

    fn new(nodes: u8, machine: Option<PathBuf>, extra: &[&str]) -> Self {
        assert!(
            is_root(),
            "the fleet tests make network namespaces and containers: run them as root"
        );
        let number = COUNTER.fetch_add(1, Ordering::Relaxed);
        let directory =
            PathBuf::from(format!("/run/bramble-fleet-{}-{number}", std::process::id()));
        let isolated: &[&str] = if machine.is_none() { &["--isolated"] } else { &[] };
        let mut lab = Self { directory, machine, nodes, up_output: String::new() };
        let nodes = nodes.to_string();
        lab.up_output =
            lab.bramble(&[&["lab", "up", "--boards", &nodes], isolated, extra].concat());
        lab
    }

    /// A lab with the `whoami` image loaded on its first node and visible to all nodes.
    pub fn with_whoami(nodes: u8) -> Self {
        let lab = Self::up(nodes);
        let archive = lab.directory.join("whoami.tar");
        let archive = archive.to_str().expect("a path");
        if figures::is_recording() {
            lab.bramble(&["image", "whoami", "--output", archive]);
        } else {
            write_small_whoami(archive);
        }
        lab.docker(1, &["load", "-i", archive]);
        lab
    }

    pub fn directory(&self) -> &PathBuf {
        &self.directory
    }

    /// Runs `bramble` against this lab, and panics if it fails.
    pub fn bramble(&self, arguments: &[&str]) -> String {
        let output = self.try_bramble(arguments);
        assert!(output.status.success(), "bramble {arguments:?}: {}", all_output(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    pub fn try_bramble(&self, arguments: &[&str]) -> Output {
        let mut command = match &self.machine {
            None => Command::new(binary()),
            Some(network) => {
                let mut command = Command::new("nsenter");
                command.arg(format!("--net={}", network.display())).arg(binary());
                command
            }
        };
        if let Some((&"lab", rest)) = arguments.split_first() {
            command.args(["lab", "--dir"]).arg(&self.directory).args(rest);
        } else {
            command.args(arguments).env("DOCKER_HOST", self.docker_host(1));
        }
        command.output().expect("bramble starts")
    }

    /// Runs the Docker CLI against a node, and panics if it fails.
    pub fn docker(&self, node: u8, arguments: &[&str]) -> String {
        let output = self.try_docker(node, arguments);
        assert!(output.status.success(), "docker {arguments:?}: {}", all_output(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    pub fn try_docker(&self, node: u8, arguments: &[&str]) -> Output {
        let mut command = Command::new("docker");
        command.env("DOCKER_HOST", self.docker_host(node)).args(arguments);
        command.output().expect("the docker client is installed (tests/run installs it)")
    }

    /// A command on a node's network.
    pub fn on_node(&self, node: u8, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.network(node).display())).arg(program);
        command
    }

    /// A node's network namespace.
    pub fn network(&self, node: u8) -> PathBuf {
        self.directory.join("net").join(node.to_string())
    }

    pub fn cut(&self, node: u8) {
        self.bramble(&["lab", "cut", &node.to_string()]);
    }

    pub fn heal(&self, node: u8) {
        self.bramble(&["lab", "heal", &node.to_string()]);
    }

    pub fn kill(&self, node: u8) {
        self.bramble(&["lab", "kill", &node.to_string()]);
    }

    /// Powers a node off and empties its disk.
    pub fn wipe(&self, node: u8) {
        self.kill(node);
        let data = self.directory.join(format!("{node}/data"));
        std::fs::remove_dir_all(&data).unwrap();
        std::fs::create_dir_all(data.join("paths")).unwrap();
    }

    pub fn start(&self, node: u8) {
        self.bramble(&["lab", "start", &node.to_string()]);
    }

    /// Restarts a node with modified settings.
    pub fn configure(&self, node: u8, change: impl FnOnce(String) -> String) {
        let file = self.directory.join(node.to_string()).join("bramble.toml");
        let text = std::fs::read_to_string(&file).expect("the node has a configuration");
        std::fs::write(file, change(text)).expect("write the file");
        self.kill(node);
        self.start(node);
    }

    /// Makes a node without a key request approval to join, as an appliance does.
    pub fn request_approval(&self, node: u8) {
        self.configure(node, |text| text.replace("[cluster]", "") + "\n[cluster]\nask = true\n");
    }

    pub fn crash(&self, node: u8) {
        self.bramble(&["lab", "crash", &node.to_string()]);
    }

    /// Extends the heartbeat timeout. On a busy host, a daemon can need more than the default 1.5 s
    /// to restart. Its node is then down, and the other nodes stop sending traffic to its tasks.
    pub fn allow_slow_restarts(&self) {
        self.docker(1, &["swarm", "update", "--dispatcher-heartbeat", "1m"]);
    }

    /// Sends a GET request to a node. Returns `None` unless it succeeds with JSON.
    pub fn get(&self, node: u8, path: &str) -> Option<Value> {
        let response = request(&self.socket(node), "GET", path, None, Duration::from_secs(5))?;
        (response.status == 200).then_some(response.body)
    }

    /// The leader, as `node` sees it.
    pub fn leader(&self, node: u8) -> Option<u8> {
        let nodes = self.get(node, "/nodes")?;
        let leader =
            nodes.as_array()?.iter().find(|node| node["ManagerStatus"]["Leader"] == true)?;
        node_number(leader)
    }

    /// Waits until node 1 has seen the end of any election that the loss of a node has caused.
    pub fn wait_for_leader_other_than(&self, lost: u8) {
        self.wait("a remaining node leads", || self.leader(1).is_some_and(|leader| leader != lost));
    }

    /// The node of each running task that is desired to run.
    pub fn running(&self, node: u8, service: &str) -> Vec<u8> {
        let filters = format!("/tasks?filters=%7B%22service%22%3A%7B%22{service}%22%3Atrue%7D%7D");
        let (Some(tasks), Some(nodes)) = (self.get(node, &filters), self.get(node, "/nodes"))
        else {
            return Vec::new();
        };
        let is_running = |task: &&Value| {
            task["DesiredState"] == "running" && task["Status"]["State"] == "running"
        };
        let node_of = |task: &Value| {
            let node = nodes.as_array()?.iter().find(|node| node["ID"] == task["NodeID"])?;
            node_number(node)
        };
        tasks.as_array().into_iter().flatten().filter(is_running).filter_map(node_of).collect()
    }

    /// Waits for a condition and returns how long that took.
    pub fn wait(&self, description: &str, mut condition: impl FnMut() -> bool) -> Duration {
        let started = Instant::now();
        let interval = if figures::is_recording() { FAST_POLL_INTERVAL } else { POLL_INTERVAL };
        while !condition() {
            assert!(
                started.elapsed() < TIMEOUT,
                "{description}: timed out after {TIMEOUT:?}\n{}",
                self.diagnostics()
            );
            std::thread::sleep(interval);
        }
        started.elapsed()
    }

    /// Waits until `poll` returns a value.
    #[track_caller]
    pub fn until<T>(&self, description: &str, mut poll: impl FnMut() -> Option<T>) -> T {
        let mut found = None;
        self.wait(description, || {
            found = poll();
            found.is_some()
        });
        found.unwrap()
    }

    /// Waits until every node reports all nodes as Ready and there is a leader.
    pub fn wait_until_ready(&self) {
        self.wait("all nodes Ready", || {
            (1..=self.nodes).all(|node| {
                let Some(nodes) = self.get(node, "/nodes") else { return false };
                if self.leader(node).is_none() {
                    return false;
                }
                let ready = |node: &&Value| node["Status"]["State"] == "ready";
                nodes.as_array().is_some_and(|nodes| {
                    nodes.iter().filter(ready).count() == usize::from(self.nodes)
                })
            })
        });
    }

    /// Demotes node 2. In a new cluster of two nodes, either one may be the manager.
    pub fn leave_node_1_as_only_manager(&self) {
        self.wait("node 1 is the only manager", || {
            // A demotion is refused while its node is the last manager.
            self.try_docker(1, &["node", "promote", "board1"]);
            self.try_docker(1, &["node", "demote", "board2"]);
            let nodes = self.get(1, "/nodes").unwrap_or_default();
            let managers = nodes
                .as_array()
                .into_iter()
                .flatten()
                .filter(|node| node["ManagerStatus"].is_object());
            managers.count() == 1 && self.leader(1) == Some(1)
        });
    }

    /// The PID of a node's supervisor, in the test's PID namespace.
    pub fn supervisor(&self, node: u8) -> u32 {
        self.try_supervisor(node).expect("the node has power")
    }

    fn try_supervisor(&self, node: u8) -> Option<u32> {
        let text = std::fs::read_to_string(self.directory.join(node.to_string()).join("pid"));
        text.ok()?.trim().parse().ok()
    }

    /// A node's daemon, if one runs.
    pub fn daemon(&self, node: u8) -> Option<u32> {
        children(self.try_supervisor(node)?).into_iter().find(|pid| {
            let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            arguments.split(|byte| *byte == 0).any(|argument| argument == b"--kept")
        })
    }

    /// The supervisor and the daemon of a node.
    pub fn node_processes(&self, node: u8) -> Vec<u32> {
        std::iter::once(self.supervisor(node)).chain(self.daemon(node)).collect()
    }

    /// The init processes of a node's containers.
    pub fn container_processes(&self, node: u8) -> Vec<u32> {
        let own = self.node_processes(node);
        let is_exec_helper = |pid: &u32| {
            let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            arguments.starts_with(b"bramble\0oci\0exec\0")
        };
        let children = children(self.supervisor(node)).into_iter();
        children.filter(|pid| !own.contains(pid) && !is_exec_helper(pid)).collect()
    }

    /// The nodes' logs, for failure messages.
    pub fn diagnostics(&self) -> String {
        let mut diagnostics = String::new();
        for node in 1..=self.nodes {
            let log = std::fs::read_to_string(self.directory.join(node.to_string()).join("log"));
            let log = log.unwrap_or_default();
            let tail: Vec<&str> = log.lines().rev().take(25).collect();
            diagnostics.push_str(&format!("-- board {node}\n"));
            diagnostics.extend(tail.into_iter().rev().map(|line| format!("{line}\n")));
        }
        diagnostics
    }

    /// A node's API socket.
    pub fn socket(&self, node: u8) -> PathBuf {
        self.directory.join(node.to_string()).join("bramble.sock")
    }

    pub fn docker_host(&self, node: u8) -> String {
        format!("unix://{}", self.socket(node).display())
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        // The supervisor restarts a daemon that panicked, so a test could pass all the same.
        let panic = (1..=self.nodes).find_map(|node| {
            let log = std::fs::read(self.directory.join(node.to_string()).join("log")).ok()?;
            let log = String::from_utf8_lossy(&log);
            Some(log[log.find("panicked at")?..].lines().take(2).collect::<String>())
        });
        let output = self.try_bramble(&["lab", "down"]);
        if std::thread::panicking() {
            eprintln!("{}", panic.unwrap_or_default());
        } else {
            assert_eq!(panic, None);
            assert!(output.status.success(), "bramble lab down: {}", all_output(&output));
            assert!(!self.directory.exists(), "the lab's directory is left behind");
        }
    }
}

pub fn all_output(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

pub fn binary() -> PathBuf {
    std::env::var_os("BRAMBLE_BINARY")
        .expect("BRAMBLE_BINARY names the firmware's binary: `cargo firmware` builds it")
        .into()
}

/// Writes an image archive like that of `bramble image whoami`.
pub(crate) fn write_small_whoami(archive: &str) {
    let program = FileContent::Copy(env!("CARGO_BIN_EXE_small-whoami").into());
    let mut image = ImageBuilder::new().file("/bramble", program, 0o755).expose("8000/tcp");
    image = image.entrypoint(["/bramble"]).command(["whoami"]);
    let file = BufWriter::new(File::create(archive).expect("create the file"));
    image.write_archive(&"whoami".parse().expect("a name"), file).expect("write the archive");
}

fn node_number(node: &Value) -> Option<u8> {
    node["Description"]["Hostname"].as_str()?.strip_prefix("board")?.parse().ok()
}

pub(crate) fn children(pid: u32) -> Vec<u32> {
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
    let children = children.unwrap_or_default();
    children.split_whitespace().filter_map(|child| child.parse().ok()).collect()
}

fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    std::fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0)
}
