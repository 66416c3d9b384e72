//! A virtual node.

use std::{
    fs, io,
    net::Ipv4Addr,
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use bramble_api_types::overview::ClusterOverview;
use bramble_client::{Client, Query};
use nix::{
    errno::Errno,
    sched::{CloneFlags, unshare},
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{cgroup, directory::LabDirectory, mounts};

/// The file that marks a node's cable as unplugged.
const UNPLUGGED: &str = "unplugged";
/// How long a killed process may take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// One virtual node of a lab.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    lab: LabDirectory,
    number: u8,
}

impl Node {
    pub(super) fn new(lab: LabDirectory, number: u8) -> Self {
        Self { lab, number }
    }

    /// Nodes are numbered from 1.
    pub(crate) fn number(&self) -> u8 {
        self.number
    }

    pub(crate) fn hostname(&self) -> String {
        format!("board{}", self.number)
    }

    /// Its address on the segment.
    pub(crate) fn address(&self) -> Ipv4Addr {
        self.lab.segment().address(self.number)
    }

    /// The node's directory. `data` in it is the node's disk.
    pub(crate) fn directory(&self) -> PathBuf {
        self.lab.path().join(self.number.to_string())
    }

    /// The node's cgroup, relative to the root of each hierarchy.
    pub(crate) fn cgroup(&self) -> String {
        format!("/{}/{}", self.lab.cgroup(), self.number)
    }

    /// The socket of its Docker Engine API.
    pub(crate) fn socket(&self) -> PathBuf {
        self.directory().join("bramble.sock")
    }

    /// The output of the node's processes.
    pub(crate) fn log(&self) -> PathBuf {
        self.directory().join("log")
    }

    /// The file that holds the supervisor's PID in the host's namespace.
    pub(crate) fn pid_file(&self) -> PathBuf {
        self.directory().join("pid")
    }

    /// The supervisor's PID in the host's namespace, if the node has power.
    pub(crate) fn pid(&self) -> Option<i32> {
        let pid = fs::read_to_string(self.pid_file()).ok()?.trim().parse().ok()?;
        // The PID may have been reused, so check that the process belongs to this node.
        let arguments = command_line(pid)?;
        let directory = self.directory().into_os_string().into_encoded_bytes();
        let is_ours = arguments.windows(directory.len()).any(|window| window == directory);
        let is_booting = arguments.windows(4).any(|window| window == b"boot");
        (is_ours || is_booting).then_some(pid)
    }

    /// Powers the node on, with its data but without the runtime files of its last boot.
    pub(crate) async fn start(&self) -> Result<()> {
        if self.pid().is_some() {
            bail!("node {} is already running", self.number);
        }
        self.clear_runtime_files()?;
        self.set_link(self.is_plugged_in()).await?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["lab", "power-on", &self.number.to_string(), "--dir"]).arg(self.lab.path());
        command.stdin(Stdio::null());
        let status = self.lab.segment().spawn(self.number, command)?.wait()?;
        // A concurrent `lab heal` leaves the link down until the node has a PID.
        self.set_link(status.success() && self.is_plugged_in()).await?;
        if !status.success() {
            bail!("node {} failed to start: see {}", self.number, self.log().display());
        }
        Ok(())
    }

    /// Cuts the node's power. The link goes down too, or the kernel would still respond for the node.
    pub(crate) async fn kill(&self) -> Result<()> {
        self.kill_processes().await?;
        self.set_link(false).await
    }

    /// Kills all of the node's processes and waits until they have exited.
    pub(crate) async fn kill_processes(&self) -> Result<()> {
        let Some(pid) = self.pid() else { return Ok(()) };
        match kill(Pid::from_raw(pid), Signal::SIGKILL) {
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(error) => return Err(error).context("cannot kill the node's PID 1"),
        }
        let started = std::time::Instant::now();
        while fs::exists(format!("/proc/{pid}"))? && !is_zombie(pid) {
            if started.elapsed() > EXIT_TIMEOUT {
                bail!("node {}: process {pid} did not exit", self.number);
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
            cgroup::thaw(&self.cgroup());
        }
        Ok(())
    }

    /// Kills its daemon; the supervisor starts another.
    pub(crate) fn crash(&self) -> Result<()> {
        let supervisor =
            self.pid().with_context(|| format!("node {} is powered off", self.number))?;
        let children =
            fs::read_to_string(format!("/proc/{supervisor}/task/{supervisor}/children"))?;
        for child in children.split_whitespace() {
            let arguments = fs::read(format!("/proc/{child}/cmdline")).unwrap_or_default();
            let mut arguments = arguments.split(|byte| *byte == 0);
            if arguments.any(|argument| argument == b"--kept") {
                kill(Pid::from_raw(child.parse()?), Signal::SIGKILL)?;
                return Ok(());
            }
        }
        bail!("the daemon of node {} is not running", self.number)
    }

    /// Unplugs or plugs in the node's cable. The state is independent of the node's power.
    pub(crate) async fn set_cable(&self, is_plugged_in: bool) -> Result<()> {
        let marker = self.directory().join(UNPLUGGED);
        let result = if is_plugged_in { fs::remove_file(&marker) } else { fs::write(&marker, "") };
        match result {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(error).with_context(|| format!("cannot change {}", marker.display()))
            }
            _ => self.set_link(is_plugged_in && self.pid().is_some()).await,
        }
    }

    pub(crate) fn is_plugged_in(&self) -> bool {
        !self.directory().join(UNPLUGGED).exists()
    }

    async fn set_link(&self, is_up: bool) -> Result<()> {
        Ok(self.lab.segment().set_cable(self.number, is_up).await?)
    }

    /// Runs a command on its network; fails if the command does. It uses the node's DNS resolvers.
    pub(crate) fn exec(&self, command: &[String]) -> Result<()> {
        let (program, arguments) = command.split_first().context("no command specified")?;
        if self.lab.gateway()?.is_some() {
            unshare(CloneFlags::CLONE_NEWNS).context("cannot create a mount namespace")?;
            mounts::make_private()?;
            mounts::mount_resolvers(&self.directory())?;
        }
        let mut process = Command::new(program);
        process.args(arguments);
        let status = self.lab.segment().spawn(self.number, process)?.wait()?;
        if !status.success() {
            bail!("`{}` failed with {status}", command.join(" "));
        }
        Ok(())
    }

    /// The cluster as this node sees it.
    pub(crate) async fn overview(&self) -> Result<ClusterOverview> {
        self.client()?.get("/bramble/cluster", &Query::new()).await
    }

    /// Succeeds if the API responds.
    pub(crate) async fn ping(&self) -> Result<()> {
        let _: serde::de::IgnoredAny = self.client()?.get("/version", &Query::new()).await?;
        Ok(())
    }

    /// A client of its API.
    pub(crate) fn client(&self) -> Result<Client> {
        Client::new(self.socket().to_str())
    }

    /// Removes the files that a real node keeps in memory.
    fn clear_runtime_files(&self) -> Result<()> {
        for entry in fs::read_dir(self.directory())? {
            let entry = entry?;
            let name = entry.file_name();
            if ["data", "bramble.toml", "firstrun.sh", "log", UNPLUGGED]
                .iter()
                .any(|kept| name == *kept)
            {
                continue;
            }
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

impl LabDirectory {
    /// All nodes; none if there is no lab.
    pub(crate) fn nodes(&self) -> Result<Vec<Node>> {
        Ok((1..=self.count()?).map(|number| Node::new(self.clone(), number)).collect())
    }

    /// One node.
    pub(crate) fn node(&self, number: u8) -> Result<Node> {
        match self.count()? {
            0 => {
                bail!("no lab found in {}: start one with `bramble lab up`", self.path().display())
            }
            count if (1..=count).contains(&number) => Ok(Node::new(self.clone(), number)),
            count => bail!("no such node {number}: the lab has nodes 1 to {count}"),
        }
    }

    /// Copies the nodes' logs out of the lab, to diagnose a failed start.
    pub(crate) fn save_logs(&self) -> Option<PathBuf> {
        let directory = PathBuf::from(format!("{}-logs", self.path().display()));
        fs::create_dir_all(&directory).ok()?;
        for node in self.nodes().ok()? {
            let _ = fs::copy(node.log(), directory.join(format!("board{}.log", node.number())));
        }
        Some(directory)
    }
}

/// A live process's arguments. The kernel shows none during `exec`, which a booting node calls twice.
fn command_line(pid: i32) -> Option<Vec<u8>> {
    for _ in 0..100 {
        let arguments = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        if !arguments.is_empty() || is_zombie(pid) {
            return Some(arguments);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    None
}

fn is_zombie(pid: i32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(')').next().is_some_and(|rest| rest.trim_start().starts_with('Z'))
}
