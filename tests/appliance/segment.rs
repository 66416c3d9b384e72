//! A test's Ethernet segment: a bridge in a network namespace, and the links to it.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU32, Ordering},
};

use crate::{
    command::{random_hex, run, try_run},
    dhcp::{Dhcp, NETWORK},
};

/// The bridge interface, on which the DHCP server listens.
pub const BRIDGE: &str = "segment";
const PREFIX: &str = "bramble-appliance";

/// A short path, for Unix sockets, on a real disk, for the images.
const BASE_DIRECTORY: &str = "/var/tmp";

static COUNTER: AtomicU32 = AtomicU32::new(0);

/// A segment, removed when the test ends. Machines and observers on it must be dropped before it.
pub struct Segment {
    namespace: String,
    directory: PathBuf,
    key: String,
    dhcp: Option<Dhcp>,
}

impl Segment {
    /// A segment without a DHCP server.
    pub fn without_dhcp() -> Self {
        assert!(is_root(), "the tests make network namespaces: run them as root");
        remove_leftovers();
        let number = COUNTER.fetch_add(1, Ordering::Relaxed);
        let namespace = format!("{PREFIX}-{}-{number}", std::process::id());
        let directory = Path::new(BASE_DIRECTORY).join(&namespace);
        fs::create_dir_all(&directory).expect("a directory for the machines' disks");
        let segment = Self { namespace, directory, key: random_hex(32), dhcp: None };
        run("ip", &["netns", "add", &segment.namespace]);
        segment.ip(&["link", "set", "lo", "up"]);
        // Without a querier, a bridge with IGMP snooping drops multicast, including mDNS.
        segment.ip(&["link", "add", BRIDGE, "type", "bridge", "mcast_snooping", "0"]);
        segment.ip(&["address", "add", "10.77.0.1/24", "dev", BRIDGE]);
        segment.ip(&["link", "set", BRIDGE, "up"]);
        segment
    }

    /// A segment with a DHCP server.
    pub fn new() -> Self {
        let mut segment = Self::without_dhcp();
        segment.dhcp = Some(Dhcp::start(&segment.namespace, &segment.directory, NETWORK));
        segment
    }

    /// Replaces the router with one that leases the addresses `NETWORK.*`.
    pub fn replace_router(&mut self, network: &str) {
        self.dhcp = None;
        self.ip(&["-4", "address", "flush", "dev", BRIDGE]);
        self.ip(&["address", "add", &format!("{network}.1/24"), "dev", BRIDGE]);
        self.dhcp = Some(Dhcp::start(&self.namespace, &self.directory, network));
    }

    /// The network namespace of the switch.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The path of that namespace.
    pub fn network(&self) -> PathBuf {
        Path::new("/run/netns").join(&self.namespace)
    }

    /// The directory for this test's disk images.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The key of the test's cluster.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Adds a TAP device to the switch and returns its name.
    pub fn add_tap(&self, number: u8) -> String {
        let name = format!("board{number}");
        if try_run("ip", &["-n", &self.namespace, "link", "show", &name]).status.success() {
            return name;
        }
        self.ip(&["tuntap", "add", "dev", &name, "mode", "tap"]);
        self.ip(&["link", "set", &name, "master", BRIDGE, "up"]);
        name
    }

    /// Connects or disconnects the link of machine `number`.
    pub fn set_link(&self, number: u8, is_plugged_in: bool) {
        let state = if is_plugged_in { "up" } else { "down" };
        self.ip(&["link", "set", &format!("board{number}"), state]);
    }

    /// Connects another network namespace, in which the link is `eth0`.
    pub fn add_veth(&self, namespace: &str, addresses: &[&str]) {
        // Name the bridge port after the machine, which is the namespace's suffix.
        let port = namespace.rsplit('-').next().expect("a name suffix");
        // The veth pair of a deleted namespace may linger.
        drop(try_run("ip", &["-n", &self.namespace, "link", "delete", port]));
        self.ip(&["link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", namespace]);
        self.ip(&["link", "set", port, "master", BRIDGE, "up"]);
        for address in addresses {
            run("ip", &["-n", namespace, "address", "add", address, "dev", "eth0"]);
        }
        run("ip", &["-n", namespace, "link", "set", "lo", "up"]);
        run("ip", &["-n", namespace, "link", "set", "eth0", "up"]);
    }

    /// Drops the frames from one port of the switch to another. The links stay up.
    pub fn block(&self, from: &str, to: &str) {
        self.nft(&format!(
            "add chain bridge faults blocked {{ type filter hook forward priority 0; }}; \
             add rule bridge faults blocked iifname {from} oifname {to} drop"
        ));
    }

    /// Undoes every [`Self::block`].
    pub fn unblock(&self) {
        self.nft("flush table bridge faults");
    }

    fn nft(&self, commands: &str) {
        let commands = format!("add table bridge faults; {commands}");
        run("ip", &["netns", "exec", &self.namespace, "nft", &commands]);
    }

    fn ip(&self, arguments: &[&str]) {
        run("ip", &[&["-n", self.namespace.as_str()], arguments].concat());
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        self.dhcp = None;
        let removed = try_run("ip", &["netns", "delete", &self.namespace]);
        if std::thread::panicking() {
            eprintln!("consoles and logs are kept in {}", self.directory.display());
            delete_disks(&self.directory);
        } else {
            assert!(removed.status.success(), "the segment's namespace is left behind");
            fs::remove_dir_all(&self.directory).expect("the test's directory is removed");
        }
    }
}

/// Removes the namespaces and directories that killed tests left behind.
fn remove_leftovers() {
    let is_dead = |name: &str| {
        let rest = name.strip_prefix(PREFIX).and_then(|rest| rest.strip_prefix('-'));
        let process = rest.and_then(|rest| rest.split('-').next());
        process.is_some_and(|process| !Path::new("/proc").join(process).exists())
    };
    for namespace in names_in(Path::new("/run/netns")).filter(|name| is_dead(name)) {
        // Another test may do the same at this moment.
        let _ = try_run("ip", &["netns", "delete", &namespace]);
    }
    let directories = Path::new(BASE_DIRECTORY);
    for directory in names_in(directories).filter(|name| is_dead(name)) {
        delete_disks(&directories.join(directory));
    }
}

/// Deletes the large disk images and keeps the logs for debugging.
fn delete_disks(directory: &Path) {
    for name in names_in(directory).filter(|name| name.ends_with(".img")) {
        let _ = fs::remove_file(directory.join(name));
    }
}

fn names_in(directory: &Path) -> impl Iterator<Item = String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}

fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0)
}
