//! A test node: a supervisor in a temporary directory, with busybox as the image.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Child, Command},
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

use bramble_cluster::{ContainerId, ContainerSpec, ResourceLimits};
use bramble_containers::{
    ContainerExit, ContainerRequest, ContainerState, ExecIo, ExecRequest, Layout, LogQuery,
    NetworkMode, Owner, Privileges, Share, Sharing, Supervisor,
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, geteuid},
};
use tempfile::TempDir;
use tokio::io::AsyncReadExt;

/// The timeout for any step of a test.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
const STUB_BINARY: &str = env!("CARGO_BIN_EXE_bramble-stand-in");

static NODES: AtomicU32 = AtomicU32::new(0);

/// A test node, which is stopped on drop.
#[derive(Debug)]
pub(crate) struct TestNode {
    pub(crate) layout: Layout,
    pub(crate) supervisor: Child,
    directory: TempDir,
}

impl TestNode {
    /// A node whose daemon is this test.
    pub(crate) fn start() -> Self {
        Self::start_with(&["idle"])
    }

    pub(crate) fn start_with(daemon: &[&str]) -> Self {
        Self::start_as(|_, _| daemon.iter().map(|argument| (*argument).into()).collect())
    }

    /// A node whose daemon starts containers, and resumes after being killed.
    pub(crate) fn start_as_daemon(containers: u128, lines: u128) -> Self {
        Self::start_daemon_of(Command::new(STUB_BINARY), containers, lines)
    }

    /// The same, with the given heartbeat timeout.
    pub(crate) fn start_as_watched_daemon(timeout_seconds: u32) -> Self {
        let mut program = Command::new(STUB_BINARY);
        program.env("DAEMON_TIMEOUT_SECONDS", timeout_seconds.to_string());
        Self::start_daemon_of(program, 1, 100_000)
    }

    fn start_daemon_of(program: Command, containers: u128, lines: u128) -> Self {
        Self::start_wrapped(program, |layout, directory| {
            let (socket, rootfs) = (layout.socket(), directory.join("rootfs"));
            let numbers = [containers.to_string().into(), lines.to_string().into()];
            let paths = ["daemon".into(), socket.into_os_string(), rootfs.into_os_string()];
            paths.into_iter().chain(numbers).collect()
        })
    }

    /// A node in its own namespaces, whose daemon starts one container with a shell command.
    /// `before` is the shell code that precedes the supervisor's `exec`.
    pub(crate) fn start_within(unshare: &str, before: &str, line: &str) -> Self {
        let mut wrapper = Command::new("unshare");
        wrapper.args(unshare.split(' ')).args([
            "sh",
            "-c",
            &format!("{before} exec \"$0\" \"$@\""),
        ]);
        wrapper.arg(STUB_BINARY);
        Self::start_wrapped(wrapper, |layout, directory| {
            let (socket, rootfs) = (layout.socket(), directory.join("rootfs"));
            vec!["once".into(), socket.into_os_string(), rootfs.into_os_string(), line.into()]
        })
    }

    fn start_as(daemon: impl FnOnce(&Layout, &Path) -> Vec<OsString>) -> Self {
        Self::start_wrapped(Command::new(STUB_BINARY), daemon)
    }

    fn start_wrapped(
        program: Command,
        daemon: impl FnOnce(&Layout, &Path) -> Vec<OsString>,
    ) -> Self {
        assert!(geteuid().is_root(), "these tests make real containers and must run as root");
        let directory = tempfile::tempdir().unwrap();
        let number = NODES.fetch_add(1, Ordering::Relaxed);
        let cgroup = format!("/bramble-test/{}-{number}", std::process::id());
        let layout =
            Layout::new(directory.path().join("run"), directory.path().join("data"), cgroup);
        make_rootfs(&directory.path().join("rootfs"));
        let supervisor = Self::spawn(program, &layout, &daemon(&layout, directory.path()));
        Self { layout, supervisor, directory }
    }

    fn spawn(mut command: Command, layout: &Layout, daemon: &[OsString]) -> Child {
        command.arg("keep").args([layout.run_dir(), layout.data_dir(), layout.cgroup()]);
        command.args(daemon).spawn().unwrap()
    }

    /// Starts a new supervisor on the previous one's state.
    pub(crate) fn restart(&mut self) {
        self.supervisor = self.spawn_again();
    }

    pub(crate) fn spawn_again(&self) -> Child {
        Self::spawn(Command::new(STUB_BINARY), &self.layout, &["idle".into()])
    }

    pub(crate) async fn connect(&self) -> Supervisor {
        let started_at = Instant::now();
        loop {
            match Supervisor::connect(&self.layout.socket()).await {
                Ok(supervisor) => return supervisor,
                Err(error) if started_at.elapsed() > TIMEOUT => {
                    panic!("failed to connect to the supervisor: {error:?}")
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    }

    pub(crate) fn rootfs(&self) -> PathBuf {
        self.directory.path().join("rootfs")
    }

    /// A container that runs a shell command.
    pub(crate) fn shell(&self, number: u128, line: &str) -> ContainerRequest {
        ContainerRequest {
            id: ContainerId::from_random(number),
            owner: Owner::Standalone,
            spec: ContainerSpec {
                arguments: vec!["/bin/sh".to_owned(), "-c".to_owned(), line.to_owned()],
                stop_grace_period: Some(Duration::from_secs(1)),
                ..ContainerSpec::default()
            },
            exposed_ports: BTreeSet::new(),
            resources: ResourceLimits::default(),
            log_driver: None,
            rootfs: self.rootfs(),
            network: NetworkMode::Host,
            log: None,
            share: Share::default(),
            privileges: Privileges::default(),
            sharing: Sharing::default(),
            files: Vec::new(),
        }
    }

    /// The resources that the node has leaked outside its directory.
    pub(crate) fn leftovers(&self) -> Vec<String> {
        let mut found = Vec::new();
        let own = self.layout.cgroup().strip_prefix("/").unwrap();
        for hierarchy in fs::read_dir("/sys/fs/cgroup").unwrap().flatten() {
            for path in [hierarchy.path().join(own), Path::new("/sys/fs/cgroup").join(own)] {
                let children = fs::read_dir(&path).into_iter().flatten().flatten();
                let children = children.filter(|child| child.path().is_dir());
                found.extend(children.map(|child| child.path().display().to_string()));
            }
        }
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        let directory = self.directory.path().to_str().unwrap();
        found.extend(mounts.lines().filter(|line| line.contains(directory)).map(str::to_owned));
        let mut has_helper = false;
        for child in children_of(self.supervisor.id()) {
            let name = fs::read_to_string(format!("/proc/{child}/cmdline")).unwrap_or_default();
            // One helper stays for the next exec.
            if name.starts_with("bramble\0oci\0exec\0") && !std::mem::replace(&mut has_helper, true)
            {
                continue;
            }
            if !name.contains("idle") {
                found.push(format!("process {child} {name}"));
            }
        }
        for directory in [self.layout.bundles(), self.layout.run_dir().join("oci")] {
            let entries = fs::read_dir(directory).into_iter().flatten().flatten();
            found.extend(entries.map(|entry| entry.path().display().to_string()));
        }
        found
    }

    pub(crate) async fn assert_clean(&self) {
        let started_at = Instant::now();
        while !self.leftovers().is_empty() && started_at.elapsed() < Duration::from_secs(5) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(self.leftovers(), Vec::<String>::new());
    }

    pub(crate) fn signal_supervisor(&self, signal: Signal) {
        kill(Pid::from_raw(self.supervisor.id().try_into().unwrap()), signal).unwrap();
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        if self.supervisor.try_wait().unwrap().is_none() {
            self.signal_supervisor(Signal::SIGTERM);
            self.signal_supervisor(Signal::SIGTERM);
            let started_at = Instant::now();
            while self.supervisor.try_wait().unwrap().is_none() {
                if started_at.elapsed() > TIMEOUT {
                    drop(self.supervisor.kill());
                    drop(self.supervisor.wait());
                    return;
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        }
        for hierarchy in fs::read_dir("/sys/fs/cgroup").unwrap().flatten() {
            drop(fs::remove_dir(hierarchy.path().join("bramble-test")));
        }
    }
}

/// The children of a process, including zombies.
pub(crate) fn children_of(parent: u32) -> Vec<u32> {
    let text = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"));
    text.unwrap_or_default().split_whitespace().map(|pid| pid.parse().unwrap()).collect()
}

fn make_rootfs(rootfs: &Path) {
    for directory in ["bin", "etc", "proc", "sys", "dev", "tmp", "root", "data", "run"] {
        fs::create_dir_all(rootfs.join(directory)).unwrap();
    }
    fs::copy("/usr/bin/busybox", rootfs.join("bin/busybox"))
        .expect("these tests need the package busybox-static");
    let list = Command::new("/usr/bin/busybox").arg("--list").output().unwrap().stdout;
    for applet in String::from_utf8(list).unwrap().lines().filter(|applet| *applet != "busybox") {
        symlink("busybox", rootfs.join("bin").join(applet)).unwrap();
    }
    fs::write(
        rootfs.join("etc/passwd"),
        "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34:web:/data:/bin/sh\n",
    )
    .unwrap();
    fs::write(rootfs.join("etc/group"), "root:x:0:\nweb:x:34:\naudio:x:29:web\n").unwrap();
    fs::write(rootfs.join("data/of-image"), "from the image\n").unwrap();
}

/// Creates and starts a container, and waits for its exit.
pub(crate) async fn run(supervisor: &Supervisor, request: ContainerRequest) -> ContainerExit {
    let id = request.id;
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    wait_for_exit(supervisor, id).await
}

/// Waits until a container has exited.
pub(crate) async fn wait_for_exit(supervisor: &Supervisor, id: ContainerId) -> ContainerExit {
    let mut containers = supervisor.containers();
    let wait = containers.wait_for(|all| {
        all.get(&id).is_some_and(|status| matches!(status.state, ContainerState::Exited(_)))
    });
    let all =
        tokio::time::timeout(TIMEOUT, wait).await.expect("timed out waiting for the exit").unwrap();
    match all[&id].state {
        ContainerState::Exited(exit) => exit,
        ref state => panic!("{state:?}"),
    }
}

/// A container's log of both streams, one entry per line.
pub(crate) async fn log(supervisor: &Supervisor, id: ContainerId) -> String {
    let mut reader = supervisor.logs(id, LogQuery::default()).unwrap();
    let mut text = String::new();
    while let Some(entry) = reader.next().await.unwrap() {
        text.push_str(&String::from_utf8_lossy(&entry.line));
        text.push('\n');
    }
    text
}

/// Runs a container to completion and returns its exit code and log.
pub(crate) async fn output(supervisor: &Supervisor, request: ContainerRequest) -> (i32, String) {
    let id = request.id;
    let exit = run(supervisor, request).await;
    (exit.code, log(supervisor, id).await)
}

/// Runs a shell command in a container and returns its exit code and output.
pub(crate) async fn exec(supervisor: &Supervisor, id: ContainerId, line: &str) -> (i32, String) {
    let command = ["/bin/sh", "-c", line].map(str::to_owned).to_vec();
    let (io, input, mut output, _error) = ExecIo::piped().unwrap();
    drop(input);
    let request = ExecRequest { command, ..ExecRequest::default() };
    let running = supervisor.exec(id, request, io).await.unwrap();
    let mut text = String::new();
    output.read_to_string(&mut text).await.unwrap();
    (running.wait().await.unwrap(), text)
}
