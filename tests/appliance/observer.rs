//! An extra node on the host, through which tests reach the cluster.

use std::{
    fs::{self, File},
    io::{Read, Write},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use rustix::process::Signal;
use serde_json::Value;

use crate::{
    busybox,
    command::{all_output, in_namespace, run, signal, test_input, try_run, wait_every},
    machine::Model,
    segment::Segment,
};

/// The timeout for any cluster operation. Emulated boards are slow.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(200);
/// The poll interval. Most requests go to the leader, a busy emulated node.
const POLL_INTERVAL: Duration = Duration::from_millis(120);
/// The observer's host name, which distinguishes it from the machines.
pub const NAME: &str = "observer";
/// The number of services whose tasks are shown when a test fails.
const DIAGNOSTIC_SERVICES: usize = 5;
/// The timeout for a graceful shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// A node in its own network namespace. It also has a link-local address, to reach machines without
/// a DHCP lease.
pub struct Observer {
    namespace: String,
    directory: PathBuf,
    supervisor: Child,
    /// The PID of the running client.
    client: Mutex<Option<u32>>,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Node {
    pub hostname: String,
    pub id: String,
    pub address: String,
    pub is_ready: bool,
    pub is_leader: bool,
    pub is_manager: bool,
}

impl Observer {
    /// Starts a fresh node and waits for its API. It is not a member yet.
    pub fn start(segment: &Segment) -> Self {
        let namespace = format!("{}-{NAME}", segment.namespace());
        let directory = segment.directory().join(NAME);
        // An earlier observer's state may belong to a cluster that no longer exists.
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(&directory).expect("create the directory");
        run("ip", &["netns", "add", &namespace]);
        segment.add_veth(&namespace, &["10.77.0.2/24", "169.254.77.2/16"]);
        let settings = format!(
            "[board]\nhostname = \"{NAME}\"\ninterfaces = [\"eth0\"]\n[cluster]\nkey = \"{}\"\n",
            segment.key()
        );
        fs::write(directory.join("bramble.toml"), settings).expect("write the settings");
        let log = File::create(directory.join("log")).expect("create the file");
        let supervisor = in_namespace(&namespace, "TERM", text(&test_input("BRAMBLE_BINARY")))
            .arg("daemon")
            .arg("--config")
            .arg(directory.join("bramble.toml"))
            .arg("--data-dir")
            .arg(directory.join("data"))
            .arg("--run-dir")
            .arg(directory.join("run"))
            .args(["--cgroup", &format!("/{namespace}")])
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("clone the handle"))
            .stderr(log)
            .spawn()
            .expect("nsenter is installed");
        let observer = Self { namespace, directory, supervisor, client: Mutex::default() };
        observer.wait("the observer's API responds", || observer.get("/_ping").is_some());
        observer
    }

    /// Starts the node and waits until it is a member of a cluster with `machines` Ready machines.
    /// The observer runs no tasks and does not vote.
    pub fn join(segment: &Segment, machines: usize) -> Self {
        let observer = Self::start(segment);
        let mut own_node = None;
        observer.wait("the observer is a member", || {
            let is_own = |node: &Node| node.hostname == NAME && node.is_ready;
            own_node = observer.nodes().into_iter().find(is_own);
            own_node.is_some() && observer.ready_machines().len() == machines
        });
        let own_node = own_node.expect("the observer's node").id;
        // A promotion between the client's read and write causes a version conflict.
        for change in [["update", "--availability=drain"].as_slice(), &["demote"]] {
            let arguments = [["node"].as_slice(), change, &[own_node.as_str()]].concat();
            observer.wait("the observer's node is changed", || {
                observer.try_docker(&arguments).status.success()
            });
        }
        observer
    }

    /// Waits until `count` machines are Ready and one is the leader. Demotes the observer again if
    /// the cluster promoted it after losing a machine.
    pub fn wait_for_machine_leader(&self, count: usize) -> Vec<Node> {
        let mut ready = Vec::new();
        self.wait(&format!("{count} machines are Ready and one leads"), || {
            ready = self.ready_machines();
            let has_leader = ready.iter().any(|node| node.is_leader);
            if ready.len() == count && !has_leader {
                self.try_docker(&["node", "demote", NAME]);
            }
            ready.len() == count && has_leader
        });
        ready
    }

    /// Loads busybox into the cluster, for QEMU's `virt` board.
    pub fn load_busybox(&self) {
        self.load_busybox_for(Model::Virt);
    }

    /// Loads busybox into the cluster.
    pub fn load_busybox_for(&self, model: Model) {
        self.load_busybox_with(model, &[]);
    }

    /// Loads busybox into the cluster, with further programs in its root directory.
    pub fn load_busybox_with(&self, model: Model, programs: &[&Path]) {
        let archive = self.directory.join("busybox.tar");
        busybox::write_image(model, programs, &archive);
        self.docker_with_retry(&["load", "--quiet", "-i", text(&archive)]);
    }

    /// Runs the Docker CLI against the cluster, and panics if it fails.
    pub fn docker(&self, arguments: &[&str]) -> String {
        let output = self.try_docker(arguments);
        assert!(
            output.status.success(),
            "docker {arguments:?}: {}\n{}",
            all_output(&output),
            self.diagnostics()
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// As [`Self::docker`], but retries an idempotent command. Busy emulated nodes change leader,
    /// which leaves the outcome unknown.
    pub fn docker_with_retry(&self, arguments: &[&str]) {
        let mut failure = None;
        self.wait(&format!("docker {arguments:?} gets a response"), || {
            let output = self.try_docker(arguments);
            failure = (!output.status.success()).then(|| all_output(&output));
            // The leader also updates a new service, to allocate its addresses.
            let is_transient = |output_text: &String| {
                output_text.contains("leader") || output_text.contains("out of sequence")
            };
            !failure.as_ref().is_some_and(is_transient)
        });
        let failure = failure.filter(|output_text| !output_text.contains("already exists"));
        assert_eq!(failure, None, "docker {arguments:?}");
    }

    /// Runs the real `docker` client on the cluster.
    pub fn try_docker(&self, arguments: &[&str]) -> Output {
        self.client("docker", arguments)
    }

    /// Runs the `bramble` client on the cluster.
    pub fn try_bramble(&self, arguments: &[&str]) -> Output {
        self.client(text(&test_input("BRAMBLE_BINARY")), arguments)
    }

    /// Kills the running client, if any. Its request may already have taken effect.
    pub fn interrupt(&self) {
        if let Some(client) = *self.client.lock().unwrap_or_else(PoisonError::into_inner) {
            signal(client, Signal::KILL);
        }
    }

    /// Creates a busybox service that runs a shell command, placed by `options`. Does not wait.
    pub fn serve(&self, name: &str, options: &[&str], line: &str) {
        self.serve_on_default_network(name, &[&["--network", "host"], options].concat(), line);
    }

    /// As [`Self::serve`], without host networking.
    pub fn serve_on_default_network(&self, name: &str, options: &[&str], line: &str) {
        let create = ["service", "create", "--detach", "--quiet", "--name", name];
        let command = [busybox::IMAGE, "sh", "-c", line];
        self.docker_with_retry(&[&create[..], options, &command[..]].concat());
    }

    /// Runs a shell command once on the node that `constraint` selects, with the host's `/proc` at
    /// `/data`, which requires administrator access.
    pub fn run_with_host_proc(&self, constraint: &str, line: &str) {
        let kernel =
            ["--restart-condition", "none", "--mount", "type=bind,source=/proc,target=/data"];
        self.serve("sabotage", &[&["--constraint", constraint], &kernel[..]].concat(), line);
    }

    /// Sends a GET request. Returns `None` unless it succeeds with JSON or `OK`.
    pub fn get(&self, path: &str) -> Option<Value> {
        let mut stream = UnixStream::connect(self.socket()).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
        // HTTP/1.0 avoids chunked encoding.
        write!(stream, "GET {path} HTTP/1.0\r\nHost: board\r\n\r\n").ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        if head.split_whitespace().nth(1) != Some("200") {
            return None;
        }
        if body.trim() == "OK" { Some(Value::Bool(true)) } else { serde_json::from_str(body).ok() }
    }

    /// All cluster members, or none if the API does not respond.
    pub fn nodes(&self) -> Vec<Node> {
        let nodes = self.get("/nodes").unwrap_or_default();
        let string = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let nodes = nodes.as_array().into_iter().flatten().map(|node| Node {
            hostname: string(&node["Description"]["Hostname"]),
            id: string(&node["ID"]),
            address: string(&node["Status"]["Addr"]),
            is_ready: node["Status"]["State"] == "ready",
            is_leader: node["ManagerStatus"]["Leader"] == true,
            is_manager: node["ManagerStatus"].is_object(),
        });
        nodes.collect()
    }

    /// The machines that are Ready; none while the cluster has no leader.
    pub fn ready_machines(&self) -> Vec<Node> {
        let nodes = self.nodes();
        if !nodes.iter().any(|node| node.is_leader) {
            return Vec::new();
        }
        nodes.into_iter().filter(|node| node.hostname != NAME && node.is_ready).collect()
    }

    /// Waits until there are `count` Ready machines, and returns them.
    pub fn wait_for_machines(&self, count: usize) -> Vec<Node> {
        let mut ready = Vec::new();
        self.wait(&format!("{count} machines are Ready"), || {
            ready = self.ready_machines();
            ready.len() == count
        });
        ready
    }

    /// The machine with an address.
    pub fn machine_at(&self, address: &str) -> Node {
        let nodes = self.nodes();
        let node = nodes.iter().find(|node| node.address == address);
        node.unwrap_or_else(|| panic!("no node at {address}: {nodes:#?}")).clone()
    }

    /// The node ID of each of the service's tasks whose desired and actual states are `running`.
    pub fn running(&self, service: &str) -> Vec<String> {
        let filters = format!("/tasks?filters=%7B%22service%22%3A%7B%22{service}%22%3Atrue%7D%7D");
        let tasks = self.get(&filters).unwrap_or_default();
        let is_running = |task: &&Value| {
            task["DesiredState"] == "running" && task["Status"]["State"] == "running"
        };
        let node_of = |task: &Value| task["NodeID"].as_str().map(str::to_owned);
        tasks.as_array().into_iter().flatten().filter(is_running).filter_map(node_of).collect()
    }

    /// Waits for a condition and returns how long that took.
    pub fn wait(&self, description: &str, condition: impl FnMut() -> bool) -> Duration {
        self.wait_every(POLL_INTERVAL, description, condition)
    }

    /// As [`Self::wait`], with a custom poll interval.
    pub fn wait_every(
        &self,
        interval: Duration,
        description: &str,
        condition: impl FnMut() -> bool,
    ) -> Duration {
        wait_every(interval, description, WAIT_TIMEOUT, || self.diagnostics(), condition)
    }

    /// The files of one of its own volumes.
    pub fn volume_directory(&self, volume: &str) -> PathBuf {
        self.directory.join("data/volumes").join(volume).join("data")
    }

    /// How much it has sent and received on the segment.
    pub fn transferred_bytes(&self) -> u64 {
        let links = run("ip", &["-n", &self.namespace, "-json", "-stats", "link", "show", "eth0"]);
        let links: Value = serde_json::from_str(&links).expect("ip prints JSON");
        let bytes = |direction: &str| links[0]["stats64"][direction]["bytes"].as_u64();
        bytes("rx").expect("a counter") + bytes("tx").expect("a counter")
    }

    /// Its log and cluster view, for failure messages.
    pub fn diagnostics(&self) -> String {
        let log = fs::read_to_string(self.directory.join("log")).unwrap_or_default();
        let skipped = log.lines().count().saturating_sub(25);
        let tail: Vec<&str> = log.lines().skip(skipped).collect();
        let services = all_output(&self.try_docker(&["service", "ls"]));
        let names = all_output(&self.try_docker(&["service", "ls", "--format", "{{.Name}}"]));
        let tasks = names
            .lines()
            .take(DIAGNOSTIC_SERVICES)
            .map(|name| all_output(&self.try_docker(&["service", "ps", "--no-trunc", name])));
        let services = services + &tasks.collect::<String>();
        format!("-- observer\n{}\n{:#?}\n{services}", tail.join("\n"), self.nodes())
    }

    fn client(&self, program: &str, arguments: &[&str]) -> Output {
        let mut command = Command::new(program);
        command.env("DOCKER_HOST", format!("unix://{}", self.socket().display())).args(arguments);
        let client = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let client = client.expect("the docker client is installed (tests/run installs it)");
        let running = || self.client.lock().unwrap_or_else(PoisonError::into_inner);
        *running() = Some(client.id());
        let output = client.wait_with_output().expect("read the output");
        *running() = None;
        output
    }

    fn socket(&self) -> PathBuf {
        self.directory.join("run/bramble.sock")
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.diagnostics());
        }
        signal(self.supervisor.id(), Signal::TERM);
        let deadline = std::time::Instant::now() + SHUTDOWN_TIMEOUT;
        while matches!(self.supervisor.try_wait(), Ok(None)) && std::time::Instant::now() < deadline
        {
            std::thread::sleep(Duration::from_millis(20));
        }
        // Both calls fail only if the process has already exited.
        let _ = self.supervisor.kill();
        let _ = self.supervisor.wait();
        let _ = try_run("ip", &["netns", "delete", &self.namespace]);
        remove_cgroups(&self.namespace);
    }
}

/// Removes the supervisor's cgroups from every hierarchy.
fn remove_cgroups(name: &str) {
    let root = PathBuf::from("/sys/fs/cgroup");
    let hierarchies = fs::read_dir(&root).into_iter().flatten().flatten().map(|entry| entry.path());
    for hierarchy in std::iter::once(root.clone()).chain(hierarchies) {
        // The cgroup is empty by now, or does not exist.
        let _ = fs::remove_dir(hierarchy.join(name));
    }
}

fn text(path: &std::path::Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}
