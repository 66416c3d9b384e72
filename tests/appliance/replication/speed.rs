//! The benchmarks of replicated volumes.

use std::{thread, time::Duration};

use bramble_tests::figures;

use super::{
    cluster::Cluster,
    workload::{PLAIN, VOLUME},
};
use crate::{faulty_card::Disk, inspect::written, rng::fresh_seed};

/// Long enough for the volume's file system, and then the card's, to write back.
const REST: Duration = Duration::from_secs(45);
const IDLE: Duration = Duration::from_secs(60);

#[tier::release]
fn the_costs_of_replication_and_failover() {
    let mut cluster = Cluster::start(fresh_seed());
    cluster.deploy_database(PLAIN);
    cluster.ledger.state().is_busy = true;
    cluster.wait_for_write();
    let (plain, memory) = (bytes_per_row(&cluster), pinned_memory(&cluster));
    cluster.bramble(&format!("volume replicate {VOLUME} --size 32m"));
    cluster.settle();
    figures::record("replication-wear", bytes_per_row(&cluster) / plain, "times");
    figures::record(
        "replication-memory",
        growth(&memory, &pinned_memory(&cluster)) / 1024.0,
        "MiB",
    );

    cluster.ledger.state().is_paused = true;
    cluster.audit();
    cluster.on_both(|node| cluster.shell(node, "sync"));
    thread::sleep(REST);
    let before = bytes_written(&cluster);
    thread::sleep(IDLE);
    figures::record("replication-idle-writes", growth(&before, &bytes_written(&cluster)), "bytes");
    cluster.ledger.state().is_paused = false;

    for _ in 0..figures::rounds(3) {
        let primary = cluster.settle();
        figures::record("replication-failover", outage(&mut cluster, primary), "s");
        let secondary = cluster.other(cluster.settle());
        figures::record("replication-stall", outage(&mut cluster, secondary), "s");
    }
}

#[tier::release]
fn the_outages_of_three_volumes() {
    let mut cluster = Cluster::start(fresh_seed());
    cluster.deploy_group();
    cluster.ledger.state().is_busy = true;
    cluster.settle();
    // After a handover, both nodes have run the task.
    cluster.bramble("stack test-failover app");
    let primary = cluster.settle();
    let warm = outage(&mut cluster, primary);
    figures::record("replication-group-failover", warm, "s");
    let primary = cluster.settle();
    figures::record("replication-cold-survivor", outage(&mut cluster, primary) / warm, "times");

    let primary = cluster.settle();
    cluster.wait_for_voters();
    let first = cluster.rows() - 1;
    cluster.boards[&primary].set_disk(Disk::Hung);
    assert!(cluster.continues_on(cluster.other(primary)), "the surviving copy was stale");
    figures::record("replication-hung-disk", longest_gap(&cluster, first), "s");
}

/// Cuts a node's power, and returns the longest time between two commits.
fn outage(cluster: &mut Cluster, node: u8) -> f64 {
    cluster.wait_for_voters();
    let first = cluster.rows() - 1;
    cluster.cut_power(node);
    assert!(cluster.continues_on(cluster.other(node)), "the surviving copy was stale");
    let gap = longest_gap(cluster, first);
    cluster.audit();
    cluster.repair();
    gap
}

/// The longest time between two commits since row number `first`.
pub(super) fn longest_gap(cluster: &Cluster, first: usize) -> f64 {
    let times: Vec<_> = cluster.ledger.state().acknowledged.values().map(|it| it.1).collect();
    times[first..].windows(2).map(|pair| (pair[1] - pair[0]).as_secs_f64()).fold(0.0, f64::max)
}

/// The bytes written per row on the node that writes the most.
fn bytes_per_row(cluster: &Cluster) -> f64 {
    cluster.on_both(|node| cluster.shell(node, "sync"));
    let (before, rows) = (bytes_written(cluster), cluster.rows());
    cluster.wait("200 rows are written", || cluster.rows() >= rows + 200);
    growth(&before, &bytes_written(cluster)) / (cluster.rows() - rows) as f64
}

fn bytes_written(cluster: &Cluster) -> Vec<u64> {
    cluster.on_both(|node| written(&cluster.shell(node, "cat /proc/diskstats"), "vda").unwrap())
}

fn pinned_memory(cluster: &Cluster) -> Vec<u64> {
    cluster.on_both(|node| cluster.shell(node, "pinned_memory").parse().expect("a number"))
}

/// The largest increase on any node.
fn growth(before: &[u64], after: &[u64]) -> f64 {
    before.iter().zip(after).map(|(old, new)| new.saturating_sub(*old) as f64).fold(0.0, f64::max)
}
