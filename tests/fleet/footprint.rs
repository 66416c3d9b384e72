//! A node's resource usage.

use std::{fs, time::Duration};

use bramble_tests::figures;

use crate::lab::{Lab, binary};

const MIB: f64 = 1_048_576.0;
/// ELF segment types. Only a dynamically linked program names an interpreter.
const PT_LOAD: usize = 1;
const PT_INTERP: usize = 3;

/// A field of `/proc/<pid>/smaps_rollup`, in bytes, summed over processes.
pub(crate) fn memory(processes: &[u32], field: &str) -> f64 {
    let of = |pid: &u32| {
        let text =
            fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).expect("the process lives");
        let line = text.lines().find(|line| line.starts_with(field)).expect("the kernel counts it");
        let kibibytes: f64 =
            line.split_whitespace().nth(1).and_then(|word| word.parse().ok()).expect("a number");
        kibibytes * 1024.0
    };
    processes.iter().map(of).sum()
}

/// The resident memory of a node's supervisor and daemon, in bytes.
pub(crate) fn resident(lab: &Lab, board: u8) -> f64 {
    memory(&lab.own_processes(board), "Rss:")
}

fn written(processes: &[u32]) -> u64 {
    let of = |pid: &u32| {
        let text = fs::read_to_string(format!("/proc/{pid}/io")).expect("the process lives");
        let line = text
            .lines()
            .find(|line| line.starts_with("write_bytes:"))
            .expect("the kernel counts it");
        line.split_whitespace().nth(1).and_then(|word| word.parse::<u64>().ok()).expect("a number")
    };
    processes.iter().map(of).sum()
}

#[test]
fn an_idle_node_uses_little_memory_and_fifty_containers_add_little() {
    let lab = Lab::with_whoami(1);
    std::thread::sleep(Duration::from_secs(5));
    let own = lab.own_processes(1);
    assert_eq!(own.len(), 2, "a keeper and a daemon");
    let idle = memory(&own, "Rss:");
    println!("of which its own share: {:.1} MiB", memory(&own, "Pss:") / MIB);
    figures::tell("memory-idle", idle / MIB, "MiB");
    let anonymous = memory(&own, "Anonymous:") / MIB;
    figures::tell("memory-idle-anonymous", anonymous, "MiB");
    assert!(anonymous < 64.0, "even an unoptimized build is small: {anonymous} MiB");

    let create = ["service", "create", "--detach", "--quiet", "--name", "many", "--replicas", "50"];
    lab.docker(1, &[&create[..], &["whoami"]].concat());
    lab.wait("fifty tasks run", || lab.running(1, "many").len() == 50);
    std::thread::sleep(Duration::from_secs(10));
    assert_eq!(lab.own_processes(1), own, "no process of ours for a container");
    assert_eq!(lab.container_processes(1).len(), 50);
    let more = (memory(&own, "Rss:") - idle) / MIB;
    figures::tell("memory-50", more, "MiB");
    assert!(more < 50.0, "a container costs less than one MiB: {more}");
}

#[test]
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
    let own: Vec<u32> = (1..=3).flat_map(|board| lab.own_processes(board)).collect();
    // With `relatime`, the first listing of a directory updates its access time, which counts as a
    // write on ext4 without a journal. An appliance mounts its data with `noatime`.
    let find = |filter: &[&str]| {
        let data = (1..=3).map(|board| lab.socket(board).with_file_name("data/"));
        let found = std::process::Command::new("find").args(data).args(filter).output();
        String::from_utf8_lossy(&found.expect("find starts").stdout).into_owned()
    };
    assert!(find(&["-type", "d"]).contains("data/volumes"));
    let before = written(&own);
    std::thread::sleep(Duration::from_secs(60));
    assert_eq!(written(&own) - before, 0, "changed:\n{}{}", find(&["-mmin", "-1"]), lab.story());
}

#[test]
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
