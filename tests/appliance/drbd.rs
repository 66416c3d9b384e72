//! The DRBD driver on the locked kernel, without a cluster: each test takes Raft's part.
//!
//! `replica` is `firmware/drbd/examples/replica.rs`. Every call is a new process, as after a
//! daemon restart. A kernel oops ends the guest and so fails the test.

mod guest;

use std::time::Instant;

use self::guest::Guest;
use crate::{faulty_card::Disk, machine::Model};

const IN_SYNC: &str = "in_sync: true";
const FROZEN: &str = "is_frozen: true";
const DISK_FAILED: &str = "has_disk_failed: true";
const CLAIM: &str = "replica attach disconnect promote mount connect";

#[tier::deep]
fn an_acknowledged_overwrite_survives_a_power_cut_of_both_nodes() {
    let [mut first, mut second] = replicated(Model::Virt);
    for round in 1..=3 {
        second.set_disk(Disk::Slow(5));
        first.run(&format!("replica overwrite={round}1 overwrite={round}2 overwrite={round}3"));
        second.cut_power();
        first.reboot();
        second.reboot();
        second.run(CLAIM);
        assert_eq!(record(&second), round * 10 + 3);
        rejoin(&first, &second);
        (first, second) = (second, first);
    }
    assert_identical(&first, &second);
}

#[tier::deep]
fn a_fenced_primary_acknowledges_nothing_and_goes_down_without_an_oops() {
    let [mut first, mut second] = replicated(Model::Virt);
    for round in 2..=4 {
        first.run("ip link set eth0 down");
        // These reach the local disk before the copy freezes. No flush follows the second.
        start_write(&first, 99);
        first.run(
            "(dd if=/dev/zero of=/volume/record bs=4k count=1 oflag=direct conv=notrunc \
             && echo direct >>/acknowledged) 2>/dev/null &",
        );
        first.wait_for(FROZEN);
        first.run("(echo late | dd of=/volume/late conv=fsync && echo late >>/acknowledged) 2>/dev/null &");
        second.run(CLAIM);
        assert_eq!(record(&second), round - 1);
        second.run(&format!("replica overwrite={round}"));
        assert_eq!(first.run("cat /sys/module/drbd/parameters/usermode_helper"), "");
        first.run(if round == 4 { "replica shut-down && sync" } else { "replica down" });
        assert_eq!(finish_write(&first), "");
        assert_released(&first);
        first.run("ip link set eth0 up");
        rejoin(&first, &second);
        (first, second) = (second, first);
    }
    assert_identical(&first, &second);
}

#[tier::deep]
fn a_disk_error_on_the_secondary_stalls_writes_until_it_is_dropped() {
    let [first, mut second] = replicated(Model::Virt);
    second.set_disk(Disk::Failing);
    start_write(&first, 2);
    second.wait_for(DISK_FAILED);
    assert_stalled(&first);
    second.run("replica down");
    assert_released(&second);
    first.wait_for(FROZEN);
    assert_stalled(&first);
    first.run("replica resume connect");
    assert_eq!(finish_write(&first), "2");

    // The same if the secondary's daemon does nothing.
    second.reboot();
    rejoin(&second, &first);
    second.set_disk(Disk::Failing);
    start_write(&first, 3);
    first.wait_for(FROZEN);
    assert_stalled(&first);
    second.run("replica down");
    first.run("replica resume connect");
    assert_eq!(finish_write(&first), "3");
    second.reboot();
    rejoin(&second, &first);
    assert_identical(&first, &second);
}

#[tier::deep]
fn a_disk_error_on_the_primary_acknowledges_nothing() {
    let [mut first, second] = replicated(Model::Virt);
    first.set_disk(Disk::Failing);
    start_write(&first, 2);
    first.wait_for(DISK_FAILED);
    assert_stalled(&first);
    assert!(first.try_run("replica resume").unwrap_err().contains("DiskFailed"));
    first.run("replica down");
    assert_eq!(finish_write(&first), "");
    assert_released(&first);
    second.run(CLAIM);
    assert!(matches!(record(&second), 1 | 2));
    second.run("replica overwrite=3");
    first.reboot();
    rejoin(&first, &second);
    assert_identical(&second, &first);
}

#[tier::deep]
fn a_volume_grows_and_a_lost_copy_is_rebuilt_on_x86() {
    let [first, second] = replicated(Model::Pc);
    assert!(first.try_run("unshare -n replica probe").unwrap_err().contains("Namespace"));
    assert!(first.run("replica active").contains("\"/data/a copy\", minor: 7788"));
    assert_eq!(first.run("COPY=/data/other replica remove status"), "None in_sync: false");
    assert!(first.try_run("replica grow=100000").unwrap_err().contains("StorageFull"));
    assert!(first.run("replica format=32 attach promote mount connect status").contains(IN_SYNC));

    // The primary grows alone, and then both grow before they reconnect.
    assert_eq!(first.run("replica grow=64"), "false");
    assert_eq!(first.run("replica resume grow=64"), "true");
    second.run("replica grow=64");
    rejoin(&second, &first);
    second.run("replica grow=160");
    assert_eq!(first.run("replica grow=160"), "false");
    rejoin(&second, &first);
    assert!(first.run("replica grow=160 status").contains(IN_SYNC));
    first.run("fallocate -l 120M /volume/large && sync");

    // Even a graceful disconnect of the secondary needs the cluster's approval.
    second.run("replica remove blank=160 attach");
    first.wait_for(FROZEN);
    assert!(second.try_run("replica promote").unwrap_err().contains("not up to date"));
    first.run("replica resume connect overwrite=2");
    second.run("SECRET=wrong replica follow");
    second.wait_for("StandAlone, disk: Inconsistent");
    rejoin(&second, &first);

    // A stale copy takes over, and the newer one gives way.
    first.run("replica resume overwrite=3 reset");
    second.run("replica disconnect accept-loss mount connect");
    assert_eq!(record(&second), 2);
    rejoin(&first, &second);
    assert_identical(&second, &first);

    // A copy without history keeps its data, and needs consent to take over.
    first.run("replica attach reset attach");
    assert!(first.try_run("replica promote").unwrap_err().contains("not up to date"));
    assert!(!first.run("replica status").contains("disk: Inconsistent"));
    first.run("replica accept-loss mount");
    assert_eq!(record(&first), 2);
}

#[tier::deep]
fn a_volume_costs_little_memory_and_wear() {
    let guests = Guest::pair(Model::Virt);
    let [first, second] = &guests;
    let before = guests.each_ref().map(kernel_kibibytes);
    replicate(first, second);
    // The first pass through the journal also initializes its extents in the image.
    first.run("(cd /volume && replica append=300)");
    for (guest, before) in guests.iter().zip(before) {
        let used = kernel_kibibytes(guest).saturating_sub(before);
        println!("memory of a replicated volume: {used} KiB");
        assert!(used < 10 << 10);
    }
    let written_by = |line: &str| {
        let total = |guest| number(guest, "sync; sync; awk '{print $7 / 2}' /sys/block/vda/stat");
        let before = guests.each_ref().map(total);
        first.run(line);
        [total(first) - before[0], total(second) - before[1]]
    };
    for work in ["replica append=200", "dd if=/dev/urandom of=bulk bs=1M count=16 conv=fsync"] {
        let [plain, _] = written_by(&format!("(cd /data && {work})"));
        let copies = written_by(&format!("(cd /volume && {work})"));
        println!("KiB written by `{work}`: {plain} on ext4, {copies:?} on the copies");
        assert!(copies.iter().all(|copy| copy * 2 <= plain * 5));
    }
    first.run("replica grow=32; sleep 6");
    assert_eq!(written_by("replica attach mount connect grow=32 status; sleep 12"), [0, 0]);
    first.run("replica remove");
    let started = Instant::now();
    let [written, _] = written_by("replica format=4096 attach promote mount");
    println!("creating 4 GiB: {written} KiB written in {:?}", started.elapsed());
    assert!(written < 16 << 10);
    assert!(number(first, "fstrim /volume 2>/dev/null; du -m \"$COPY\" | cut -f 1") >= 4096);
}

#[tier::deep]
fn writes_continue_when_both_nodes_run_out_of_memory() {
    let guests = replicated(Model::Virt);
    let [first, second] = &guests;
    first.run(
        "(until [ -e /done ]; do dd if=/dev/urandom of=/volume/bulk bs=1M count=16 conv=fsync \
         || exit; done; replica overwrite=2) >/acknowledged 2>/dev/null &",
    );
    for guest in &guests {
        guest.run(
            "for n in 1 2; do sh -c 'echo 1000 >/proc/self/oom_score_adj; \
             exec dd if=/dev/zero of=/dev/null bs=450M count=1'; done 2>/dev/null &",
        );
    }
    for guest in &guests {
        guest.run("until [ $(dmesg | grep -c 'Out of memory') -ge 2 ]; do sleep 1; done");
    }
    first.run("touch /done; replica resume connect");
    assert_eq!(finish_write(first), "2");
    rejoin(second, first);
    assert_identical(first, second);
}

/// A mounted primary with record 1, and its secondary.
fn replicated(model: Model) -> [Guest; 2] {
    let [first, second] = Guest::pair(model);
    replicate(&first, &second);
    [first, second]
}

fn replicate(first: &Guest, second: &Guest) {
    first.run("replica format=32 attach promote mount connect");
    second.run("replica blank=32");
    rejoin(second, first);
    first.run("replica overwrite=1 && sync");
}

fn rejoin(stale: &Guest, primary: &Guest) {
    primary.run("replica resume connect");
    stale.run("replica attach follow");
    primary.wait_for(IN_SYNC);
    stale.wait_for(IN_SYNC);
}

fn start_write(guest: &Guest, record: u64) {
    guest.run(&format!("replica overwrite={record} >/acknowledged 2>/dev/null &"));
}

/// Waits for the writers and returns the acknowledged writes.
fn finish_write(guest: &Guest) -> String {
    guest.run("wait");
    guest.run("cat /acknowledged")
}

fn assert_stalled(guest: &Guest) {
    assert_eq!(guest.run("sleep 2; kill -0 $! && cat /acknowledged"), "");
}

fn assert_released(guest: &Guest) {
    assert_eq!(guest.run("replica active; losetup -a; ls /sys/block | grep -v loop"), "[]\nvda");
}

fn assert_identical(primary: &Guest, secondary: &Guest) {
    let digests = [primary, secondary].map(|guest| {
        guest.run("replica down && /sbin/e2fsck -fn \"$COPY/data\"");
        guest.run("md5sum \"$COPY/data\"")
    });
    assert_eq!(digests[0], digests[1]);
}

fn record(guest: &Guest) -> u64 {
    number(guest, "head -1 /volume/record")
}

/// Memory that is neither free nor page cache. Free pages on per-CPU lists count as free.
fn kernel_kibibytes(guest: &Guest) -> u64 {
    let program = "/^MemTotal/ {n += $2} /^(MemFree|Cached|Buffers)/ {n -= $2} /count:/ {n -= 4 * $2} END {print n}";
    guest.run("sync; echo 3 >/proc/sys/vm/drop_caches; sleep 1");
    number(guest, &format!("awk '{program}' /proc/meminfo /proc/zoneinfo"))
}

fn number(guest: &Guest, line: &str) -> u64 {
    guest.run(line).parse().expect(line)
}
