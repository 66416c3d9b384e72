//! A single node forms a cluster and isolates its containers.

use std::time::Duration;

use bramble_tests::figures;

use crate::{
    console::Console,
    inspect::{data_size, run_on, run_on_with, used_memory, written},
    machine::{BOOT, Machine, Settings},
    observer::Observer,
    segment::Segment,
};

/// The boot phases, in order.
pub const PHASES: &[&str] = &[
    "mounts",
    "console",
    "cgroups",
    "modules",
    "watchdog",
    "disk",
    "clock",
    "configuration",
    "data",
    "memory",
    "log",
];
/// The message that a node logs when it discovers no cluster with its key.
pub const BOOTSTRAPPING: &str = "bootstrapping a cluster";
/// The delay before a board counts as idle, while the kernel initializes the new file system.
const SETTLE_TIME: Duration = Duration::from_secs(75);

const MEGABYTE: f64 = 1e6;

#[tier::board]
fn a_board_boots_to_a_ready_single_node_cluster_within_four_seconds() {
    let segment = Segment::new();
    let settings = Settings { counts_instructions: true, ..Settings::default() };
    let mut board = Machine::with(&segment, 1, settings);
    let console = board.boot();
    console.wait_for(BOOTSTRAPPING, BOOT);
    println!("{}", phase_table(&console));
    assert_eq!(console.problems(), Vec::<String>::new(), "a healthy node has no warnings");
    let kernel = console.number("PID 1 started after").expect("the kernel's boot time");
    println!("kernel -> PID 1: {:.3} s", kernel / 1e3);
    let ready = console.number("API ready after").expect("the API start time");
    figures::record("boot", ready / 1e3, "s");
    assert!(ready <= 4000.0, "the boot took {ready} ms");
    let observer = Observer::join(&segment, 1);
    let node = observer.machine_at(&board.address());
    assert!(node.is_leader, "the node bootstrapped its cluster: {node:?}");
}

#[tier::board]
fn a_container_is_isolated_from_its_node() {
    let segment = Segment::new();
    let mut board = Machine::parallel(&segment, 1);
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    let observer = Observer::join(&segment, 1);
    observer.load_busybox();
    let node = observer.machine_at(&board.address());

    let output = run_on(
        &observer,
        &node,
        "uname -m; cat /proc/self/cgroup /proc/mounts; grep Seccomp: /proc/self/status",
    );
    assert!(output.starts_with("aarch64"), "{output}");
    assert!(output.lines().any(|line| line == "0::/"), "cgroup v2 and no other: {output}");
    assert!(output.contains("overlay / overlay "), "the root is an overlay: {output}");
    assert!(output.contains("Seccomp:\t2"), "seccomp is active: {output}");

    let data_bytes =
        data_size(&run_on(&observer, &node, "df -Pk /")).expect("the size is reported");
    assert!(data_bytes > 1 << 30, "the data partition has grown to the card: {data_bytes} bytes");

    // Containers must not open any block device, so try the first one listed.
    let line = "read major minor name rest < /proc/diskstats; mknod /dev/disk b $major $minor; \
                head -c 1 /dev/disk && echo the disk is open";
    let output = run_on(&observer, &node, line);
    assert!(output.contains("not permitted") && !output.contains("is open"), "{output}");

    let limits = ["--limit-memory", "32m", "--limit-cpu", "0.5", "--limit-pids", "20"];
    let line = "cd /sys/fs/cgroup; cat memory.max cpu.max pids.max; \
                (dd if=/dev/zero of=/dev/null bs=128M count=1 2>/dev/null; echo dd ended with $?); \
                (for one in $(seq 40); do sleep 5 & done; wait) 2>&1 | tail -n 1";
    let output = run_on_with(&observer, &node, &limits, line);
    for limit in ["33554432", "50000 100000", "20"] {
        assert!(output.lines().any(|line| line == limit), "the limit {limit} is set: {output}");
    }
    assert!(output.contains("dd ended with 137"), "128 MB exceed the limit: {output}");
    assert!(output.contains("fork"), "40 processes exceed the limit: {output}");

    // Modify an image file first, because overlayfs copies it up through its work directory.
    let line =
        "mv /bin/seq /bin/count && dd if=/dev/zero of=/big bs=1M count=20; stat -c 'has %s' /big";
    let constraint = format!("node.id=={}", node.id);
    let create = "service create --detach --name small --storage-size 8m --restart-condition none --constraint";
    let create: Vec<_> =
        create.split(' ').chain([&*constraint, crate::busybox::IMAGE, "sh", "-c", line]).collect();
    let created = observer.try_bramble(&create);
    assert!(created.status.success(), "{created:?}");
    let logs =
        || crate::command::all_output(&observer.try_docker(&["service", "logs", "--raw", "small"]));
    observer.wait("the write has finished", || logs().contains("has "));
    let logs = logs();
    let written = logs.lines().find_map(|line| line.strip_prefix("has ")?.parse::<u64>().ok());
    assert!(written.is_some_and(|bytes| (5 << 20..=8 << 20).contains(&bytes)), "{logs}");
    assert!(logs.contains("quota exceeded"), "{logs}");
}

#[tier::deep]
fn an_idle_board_writes_nothing() {
    let segment = Segment::new();
    let mut board = Machine::parallel(&segment, 1);
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    let observer = Observer::join(&segment, 1);
    observer.load_busybox();
    let node = observer.machine_at(&board.address());
    let line = format!(
        "sync; sleep {}; cat /proc/meminfo /proc/diskstats; echo a minute; sleep 60; cat /proc/diskstats",
        SETTLE_TIME.as_secs()
    );
    let output = run_on(&observer, &node, &line);
    let (before, after) = output.split_once("a minute").expect("the container completed");
    let bytes = |text| written(text, "vda").expect("disk statistics");
    #[expect(clippy::cast_precision_loss, reason = "only for display")]
    let memory = used_memory(before).expect("memory is reported") as f64;
    let benchmark = "appliance-memory";
    figures::record(benchmark, memory / MEGABYTE, "MB");
    assert_eq!(bytes(after) - bytes(before), 0, "bytes were written");
}

/// Every phase of a boot, as printed; the test fails if one is missing.
pub fn phase_table(console: &Console) -> String {
    let mut table = String::new();
    for phase in PHASES {
        let before = format!("bramble: {phase} ");
        let elapsed = console.number(&before);
        let elapsed = elapsed.unwrap_or_else(|| panic!("the boot reports no time for `{phase}`"));
        table.push_str(&format!("{phase:<14} {elapsed:>6} ms\n"));
    }
    table
}
