//! A node's resource usage.

use std::{collections::BTreeSet, fs, process::Command, time::Duration};

use bramble_tests::figures;

use crate::lab::{Lab, binary};

const MIB: f64 = 1_048_576.0;
/// ELF segment types. Only a dynamically linked program names an interpreter.
const PT_LOAD: usize = 1;
const PT_INTERP: usize = 3;

/// A field of `/proc/<pid>/smaps_rollup`, in bytes, summed over processes.
pub(crate) fn memory(processes: &[u32], field: &str) -> f64 {
    let usage_of = |pid: &u32| {
        let text =
            fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).expect("the process exists");
        let line = text.lines().find(|line| line.starts_with(field)).expect("procfs is readable");
        let kibibytes: f64 =
            line.split_whitespace().nth(1).and_then(|value| value.parse().ok()).expect("a number");
        kibibytes * 1024.0
    };
    processes.iter().map(usage_of).sum()
}

/// The resident memory of a node's supervisor and daemon, in bytes.
pub(crate) fn resident(lab: &Lab, node: u8) -> f64 {
    memory(&lab.node_processes(node), "Rss:")
}

/// Each entry of the nodes' data directories with its change time, which every write advances. A
/// process's I/O counters would include access times and its log, which an appliance does not store.
fn change_times(lab: &Lab) -> BTreeSet<String> {
    let data = (1..=lab.nodes).map(|node| lab.socket(node).with_file_name("data/"));
    let found = Command::new("find").args(data).args(["-printf", "%p %C@\n"]).output();
    let found = found.expect("find starts");
    assert!(found.status.success(), "{found:?}");
    String::from_utf8_lossy(&found.stdout).lines().map(str::to_owned).collect()
}

#[tier::wide]
fn an_idle_node_uses_little_memory_and_fifty_containers_add_little() {
    let lab = Lab::with_whoami(1);
    std::thread::sleep(Duration::from_secs(5));
    let pids = lab.node_processes(1);
    assert_eq!(pids.len(), 2, "a supervisor and a daemon");
    let idle = memory(&pids, "Rss:");
    println!("of which its own share: {:.1} MiB", memory(&pids, "Pss:") / MIB);
    figures::record("memory-idle", idle / MIB, "MiB");
    let anonymous = memory(&pids, "Anonymous:") / MIB;
    figures::record("memory-idle-anonymous", anonymous, "MiB");
    assert!(anonymous < 64.0, "even an unoptimized build is small: {anonymous} MiB");

    let create = ["service", "create", "--detach", "--quiet", "--name", "many", "--replicas", "50"];
    lab.docker(1, &[&create[..], &["whoami"]].concat());
    lab.wait("fifty tasks run", || lab.running(1, "many").len() == 50);
    std::thread::sleep(Duration::from_secs(10));
    assert_eq!(lab.node_processes(1), pids, "containers have no shim process");
    assert_eq!(lab.container_processes(1).len(), 50);
    let growth = (memory(&pids, "Rss:") - idle) / MIB;
    figures::record("memory-50", growth, "MiB");
    assert!(growth < 50.0, "a container costs less than one MiB: {growth}");
}

#[tier::wide]
fn an_idle_cluster_writes_nothing_for_a_minute() {
    let lab = Lab::with_whoami(3);
    lab.docker(
        1,
        &[
            "service",
            "create",
            "--quiet",
            "--name",
            "web",
            "--replicas",
            "3",
            "--network",
            "host",
            "whoami",
        ],
    );
    std::thread::sleep(Duration::from_secs(20));
    let before = change_times(&lab);
    std::thread::sleep(Duration::from_secs(60));
    let after = change_times(&lab);
    let changed = Vec::from_iter(after.symmetric_difference(&before));
    assert!(changed.is_empty(), "changed: {changed:#?}\n{}", lab.diagnostics());

    lab.docker(1, &["node", "update", "--label-add", "room=attic", "board1"]);
    assert_ne!(change_times(&lab), after, "a single Raft entry is detected");
}

#[tier::core]
fn the_binary_needs_no_other_file() {
    let bytes = fs::read(binary()).expect("the binary can be read");
    assert!(bytes.starts_with(b"\x7fELF\x02\x01"), "a 64-bit little-endian ELF file");
    let number = |offset: usize, length: usize| {
        bytes[offset..][..length].iter().rfold(0, |number, byte| number << 8 | usize::from(*byte))
    };
    let (table, size, count) = (number(0x20, 8), number(0x36, 2), number(0x38, 2));
    let segments: Vec<_> = (0..count).map(|index| number(table + index * size, 4)).collect();
    assert!(segments.contains(&PT_LOAD) && !segments.contains(&PT_INTERP), "{segments:?}");
}
