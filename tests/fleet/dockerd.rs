//! Debian's `dockerd`, for comparison. It does not change the host's networks.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command},
    thread::sleep,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{
    computer::Computer,
    lab::{Lab, all_output},
};

/// Startup timeout.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A daemon that stops when the test ends.
pub struct Dockerd {
    directory: PathBuf,
    daemon: Child,
}

impl Dockerd {
    pub fn start() -> Self {
        Self::spawn(Command::new("dockerd").args(["--iptables=false", "--bridge=none"]))
    }

    /// Starts a daemon with its bridge and iptables rules on a separate computer.
    pub fn on(computer: &Computer) -> Self {
        Self::spawn(&mut computer.command("dockerd"))
    }

    /// Starts a daemon with its bridge and iptables rules in a lab node's network namespace.
    pub fn attach(lab: &Lab, node: u8) -> Self {
        let programs = std::env::var("BRAMBLE_DOCKERD_PATH").expect("tests/run sets it");
        let path = format!("{programs}:{}", std::env::var("PATH").expect("a search path"));
        Self::spawn(
            lab.on_node(node, "dockerd")
                .env("PATH", path)
                .args(["--storage-driver=vfs", "--init-path=/usr/bin/tini-static"]),
        )
    }

    /// Starts a daemon that can pull from the lab's registry into `data`.
    pub fn storing_in(lab: &Lab, node: u8, data: &Path) -> Self {
        fs::create_dir_all(data).expect("create the directory");
        fs::create_dir_all(own_directory()).expect("create the directory");
        std::os::unix::fs::symlink(data, own_directory().join("data")).expect("create the link");
        let options = [
            "--iptables=false",
            "--bridge=none",
            "--insecure-registry",
            crate::downloads::REGISTRY,
        ];
        Self::spawn(lab.on_node(node, "dockerd").args(options))
    }

    fn spawn(command: &mut Command) -> Self {
        let directory = own_directory();
        fs::create_dir_all(&directory).expect("create the directory");
        let path = |name: &str| directory.join(name).display().to_string();
        let log = File::create(directory.join("log")).expect("create the file");
        let daemon = command
            .args(["--data-root", &path("data"), "--exec-root", &path("exec")])
            .args(["--pidfile", &path("pid"), "--host", &format!("unix://{}", path("sock"))])
            .stdout(log.try_clone().expect("a descriptor"))
            .stderr(log)
            .spawn()
            .expect("dockerd is installed (tests/run installs it)");
        let dockerd = Self { directory, daemon };
        let started = Instant::now();
        while !dockerd.is_ready() {
            let log = || fs::read_to_string(dockerd.directory.join("log")).unwrap_or_default();
            assert!(started.elapsed() < TIMEOUT, "dockerd does not respond:\n{}", log());
            sleep(Duration::from_millis(100));
        }
        dockerd
    }

    /// Its API endpoint.
    pub fn host(&self) -> String {
        format!("unix://{}", self.directory.join("sock").display())
    }

    /// Runs the Docker CLI against this daemon, and panics if it fails.
    pub fn docker(&self, arguments: &[&str]) -> String {
        let output =
            Command::new("docker").env("DOCKER_HOST", self.host()).args(arguments).output();
        let output = output.expect("a docker client");
        assert!(output.status.success(), "docker {arguments:?}: {}", all_output(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn is_ready(&self) -> bool {
        let mut client = Command::new("docker");
        let result = client.env("DOCKER_HOST", self.host()).arg("version").output();
        result.is_ok_and(|output| output.status.success())
    }
}

fn own_directory() -> PathBuf {
    PathBuf::from(format!("/run/dockerd-{}", std::process::id()))
}

impl Drop for Dockerd {
    fn drop(&mut self) {
        if let Some(pid) = Pid::from_raw(i32::try_from(self.daemon.id()).unwrap_or(0)) {
            // SIGTERM lets it clean up.
            let _ = kill_process(pid, Signal::TERM);
        }
        drop(self.daemon.wait());
        drop(fs::remove_dir_all(&self.directory));
    }
}
