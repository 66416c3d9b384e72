//! Two emulated nodes, a witness and the administrator's computer. Nodes are numbered from 1.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::BufWriter,
    path::Path,
    process::Child,
    thread,
    time::{Duration, Instant},
};

use bramble_cluster::Platform;
use bramble_images::{FileContent, ImageBuilder};
use bramble_tests::figures;
use serde_json::Value;

use super::{ledger::Ledger, probe, witness::Witness};
use crate::{
    command::{all_output, run, test_input, wait_every},
    computer::{ADMIN_CONFIG, Computer},
    dhcp,
    faulty_card::Disk,
    machine::{Machine, Settings},
    segment::Segment,
    three_boards::start_together,
    usb_disk::UsbDisk,
};

/// BusyBox and SQLite.
pub const IMAGE: &str = "sqlite";
const TIMEOUT: Duration = Duration::from_secs(300);
/// For requests that are repeated if they fail.
const POLL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// The leader logs this whether the second node joined or merged a cluster of its own.
const HAS_STANDBY: &str = "replicating the cluster state to a standby";
const CRASHES: [&str; 4] = ["Internal error: Oops", "kernel BUG", "Kernel panic", "panicked at"];

pub struct Cluster {
    pub boards: BTreeMap<u8, Machine>,
    pub ledger: Ledger,
    witness: Option<Witness>,
    computer: Computer,
    // Dropped last.
    pub segment: Segment,
}

impl Cluster {
    pub fn start(seed: u64) -> Self {
        Self::start_with(seed, |_, _, _| {})
    }

    /// Each of these nodes keeps its data on the first of two USB disks, named by [`disk`].
    pub fn start_on_disks(seed: u64, nodes: &[u8]) -> Self {
        let mut cluster = Self::start_with(seed, |directory, node, settings| {
            let disks = [(disk(node), 2048), (format!("spare{node}"), 64)];
            let disks = disks.map(|(name, size)| UsbDisk::blank(directory, &name, size));
            settings.disks.extend(disks.into_iter().filter(|_| nodes.contains(&node)));
        });
        for &node in nodes {
            let (host, ssd) = (name(node), disk(node));
            let device = cluster.until("the disk is listed", || cluster.device_of_disk(node));
            cluster.bramble(&format!("disk erase {host} {device} --confirm {host}/{device}"));
            cluster.bramble(&format!("disk adopt {ssd} {host} {device}"));
            cluster.bramble(&format!("disk move-data {host} --to {ssd} --yes --detach"));
            cluster.boards.get_mut(&node).expect("a node").follow_reboot();
            let is_moved = "test -d /proc/1/root/data/disks/*/.bramble-data-*/images";
            cluster.until("the probe runs from the disk", || cluster.try_shell(node, is_moved));
            cluster.wait_for_voters();
        }
        cluster
    }

    /// The device name of the disk with a node's data.
    pub fn device_of_disk(&self, node: u8) -> Option<String> {
        let all = self.get(node, "/bramble/node-disks");
        let mut devices = all["Devices"].as_array()?.iter();
        let found = devices.find(|it| it["Size"] == 2048_u64 << 20 && it["Usage"] != "boot disk");
        Some(found?["Name"].as_str()?.to_owned())
    }

    /// `adjust` gets the test's directory, a node's number and its settings.
    pub fn start_with(seed: u64, adjust: impl Fn(&Path, u8, &mut Settings)) -> Self {
        let segment = Segment::new();
        println!("console logs: {}", segment.directory().display());
        write_image(segment.directory());
        let boards = start_together([1, 2].map(|node| board(&segment, node, seed, &adjust)).into());
        let has_joined = || boards.iter().any(|board| board.console().has_printed(HAS_STANDBY));
        wait_every(POLL_INTERVAL, "the nodes form one cluster", TIMEOUT, String::new, has_joined);
        let (computer, ledger) = (Computer::new(&segment), Ledger::listen(&segment));
        computer.log_in(&format!("https://{}", dhcp::address(1)));
        let boards = (1..).zip(boards).collect();
        let mut cluster = Self { boards, ledger, witness: None, computer, segment };
        thread::scope(|scope| {
            scope.spawn(|| cluster.prepare(1));
            cluster.prepare(2);
        });
        let token = cluster.until("the join token is available", || {
            cluster.get(1, "/swarm")["JoinTokens"]["Manager"].as_str().map(str::to_owned)
        });
        cluster.witness = Some(Witness::join(&cluster.segment, &token));
        cluster.wait_for_voters();
        cluster
    }

    /// Starts a node with a blank card.
    pub fn add(&mut self, node: u8, seed: u64) {
        let board = start_together(vec![board(&self.segment, node, seed, |_, _, _| {})]).remove(0);
        self.boards.insert(node, board);
        self.prepare(node);
    }

    pub fn other(&self, node: u8) -> u8 {
        *self.boards.keys().find(|other| **other != node).expect("two nodes")
    }

    pub fn cut_power(&mut self, node: u8) {
        self.assert_no_violation();
        self.boards.get_mut(&node).expect("a node").cut_power();
    }

    pub fn power_on(&mut self, node: u8) {
        self.boards.get_mut(&node).expect("a node").start();
    }

    pub fn kill_witness(&mut self) {
        self.witness.as_mut().expect("a witness").kill();
    }

    /// Ends every fault.
    pub fn repair(&mut self) {
        self.segment.unblock();
        self.witness.as_mut().expect("a witness").start();
        for board in self.boards.values_mut() {
            if board.has_power() {
                board.set_disk(Disk::Healthy);
            } else {
                board.start();
            }
        }
    }

    pub fn wait_for_voters(&self) {
        self.wait("three voters are reachable", || {
            let nodes = self.get(self.any_node(), "/nodes");
            let nodes = nodes.as_array().into_iter().flatten();
            nodes.filter(|node| node["ManagerStatus"]["Reachability"] == "reachable").count() == 3
        });
    }

    /// Runs `bramble` once, and returns its output.
    pub fn try_bramble(&self, line: &str) -> Result<String, String> {
        let program = test_input("BRAMBLE_BINARY").display().to_string();
        self.client(&program, self.any_node(), &line.split(' ').collect::<Vec<_>>())
    }

    /// Starts `bramble`, connected to `node`. It prints to the test's output.
    pub fn spawn_bramble(&self, node: u8, arguments: &[&str]) -> Child {
        let program = test_input("BRAMBLE_BINARY").display().to_string();
        let host = format!("tcp://{}:2376", dhcp::address(node));
        self.computer
            .command(&program, &["-H", &host])
            .args(arguments)
            .spawn()
            .expect("run the command")
    }

    /// Runs an idempotent command. Busy emulated nodes change their leader, so it may be repeated.
    pub fn bramble(&self, line: &str) -> String {
        self.until(line, || match self.try_bramble(line) {
            Ok(output) => Some(output),
            Err(error) => {
                let transient = ["leader", "out of sequence", "quorum"];
                assert!(transient.iter().any(|it| error.contains(it)), "bramble {line}: {error}");
                None
            }
        })
    }

    /// The response of a node's API; empty if the request fails.
    pub fn fetch(&self, node: u8, path: &str) -> String {
        let (directory, seconds) = (self.computer.directory.display(), POLL_TIMEOUT.as_secs());
        let options = format!(
            "--fail --max-time {seconds} --cert {directory}/cert.pem --key {directory}/key.pem"
        );
        let url = format!("https://{}:2376{path}", dhcp::address(node));
        self.computer.browse(&url, &options.split(' ').collect::<Vec<_>>()).1
    }

    pub fn get(&self, node: u8, path: &str) -> Value {
        serde_json::from_str(&self.fetch(node, path)).unwrap_or_default()
    }

    /// A node's view of a replicated volume; null if it has none.
    pub fn status(&self, node: u8, volume: &str) -> Value {
        let all = self.get(node, "/bramble/replicated-volumes");
        let found = all.as_array().into_iter().flatten().find(|it| it["Name"] == volume);
        found.cloned().unwrap_or_default()
    }

    pub fn shell(&self, node: u8, script: &str) -> String {
        let output = probe::run(&self.segment, node, script, TIMEOUT);
        output.unwrap_or_else(|error| panic!("`{script}` failed on board{node}: {error}"))
    }

    pub fn try_shell(&self, node: u8, script: &str) -> Option<String> {
        probe::run(&self.segment, node, script, POLL_TIMEOUT * 3).ok()
    }

    pub fn wait(&self, what: &str, mut holds: impl FnMut() -> bool) {
        self.until(what, || holds().then_some(()));
    }

    /// Polls for a value. Fails at once if data was lost or a node crashed.
    pub fn until<T>(&self, what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
        let mut value = None;
        wait_every(POLL_INTERVAL, what, TIMEOUT, String::new, || {
            let started = Instant::now();
            value = poll();
            if value.is_none() {
                // A slow poll means a busy node.
                thread::sleep(started.elapsed().min(POLL_INTERVAL * 4));
            }
            self.assert_no_violation();
            value.is_some()
        });
        value.expect("the wait succeeded")
    }

    fn assert_no_violation(&self) {
        let violations = self.ledger.state().violations.clone();
        assert!(violations.is_empty(), "{violations:#?}");
        for (node, board) in &self.boards {
            let crashes = CRASHES.map(|sign| board.console().lines_with(sign)).concat();
            assert!(crashes.is_empty(), "board{node} crashed: {crashes:#?}");
        }
    }

    fn any_node(&self) -> u8 {
        self.boards.iter().find(|(_, board)| board.has_power()).map_or(1, |(node, _)| *node)
    }

    /// Gives a node the image and its probe.
    fn prepare(&self, node: u8) {
        let archive = self.segment.directory().join("sqlite.tar").display().to_string();
        self.wait("the node loads the image", || {
            self.client("docker", node, &["load", "--input", &archive]).is_ok()
        });
        let options = ["run", "--detach"].into_iter().chain(probe::OPTIONS.split(' '));
        let arguments: Vec<_> = options.chain([IMAGE, "sh", "-c", probe::COMMAND]).collect();
        self.client("docker", node, &arguments).expect("the probe starts");
        self.until("the probe responds", || self.try_shell(node, "sync"));
    }

    fn client(&self, program: &str, node: u8, arguments: &[&str]) -> Result<String, String> {
        let host = format!("tcp://{}:2376", dhcp::address(node));
        let seconds =
            if thread::panicking() { POLL_TIMEOUT } else { TIMEOUT }.as_secs().to_string();
        let output =
            self.computer.run("timeout", &[&[&seconds, program, "-H", &host], arguments].concat());
        if output.status.success() { Ok(all_output(&output)) } else { Err(all_output(&output)) }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        for (&node, _) in self.boards.iter().filter(|(_, board)| board.has_power()) {
            let report = self.try_shell(node, "report").unwrap_or_default();
            let volumes = self.fetch(node, "/bramble/replicated-volumes");
            eprintln!("-- board{node}\n{volumes}\n{report}");
        }
        for line in ["node ls", "service ps --no-trunc app_db", "logs app_db"] {
            eprintln!("{}", self.try_bramble(line).unwrap_or_else(|error| error));
        }
        thread::sleep(Duration::from_secs(figures::length("BRAMBLE_REPLICATION_HOLD", 0)));
    }
}

/// A node's host name, and the name of its switch port.
pub fn name(node: u8) -> String {
    format!("board{node}")
}

/// The name of a node's USB disk.
pub fn disk(node: u8) -> String {
    format!("ssd{node}")
}

fn board(
    segment: &Segment,
    node: u8,
    seed: u64,
    adjust: impl Fn(&Path, u8, &mut Settings),
) -> Machine {
    let mut settings = Settings {
        has_faulty_card: true,
        // Programs start about three times as fast under QEMU at fixed addresses.
        cmdline: "norandmaps".to_owned(),
        seed: seed.rotate_left(node.into()),
        ..Settings::default()
    };
    adjust(segment.directory(), node, &mut settings);
    let board = Machine::with(segment, node, settings);
    let (name, key) = (name(node), segment.key());
    let config = format!("[board]\nhostname = '{name}'\n[cluster]\nkey = '{key}'\n{ADMIN_CONFIG}");
    board.card().configure(&config);
    board
}

fn write_image(directory: &Path) {
    let root = tempfile::tempdir().expect("create a directory");
    let archive = test_input("BRAMBLE_SQLITE_ARM64").display().to_string();
    let files = run("tar", &["-xvf", &archive, "-C", &root.path().display().to_string()]);
    let mut image = ImageBuilder::new()
        .platform(Platform { os: "linux".to_owned(), architecture: "arm64".to_owned() })
        .file("/bin/busybox", FileContent::Copy(test_input("BRAMBLE_BUSYBOX_ARM64")), 0o755)
        .symlink("/bin/sh", "busybox")
        .env("PATH=/bin");
    for path in files.lines() {
        let content = fs::read(root.path().join(path)).expect("the file was extracted");
        image = image.file(&format!("/{path}"), FileContent::Bytes(content), 0o755);
    }
    let file = BufWriter::new(File::create(directory.join("sqlite.tar")).expect("create the file"));
    image.write_archive(&IMAGE.parse().expect("a name"), file).expect("the archive is written");
}
