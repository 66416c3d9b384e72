//! One command protects a stack whose Compose file knows nothing of replication. Both nodes keep
//! their data on USB disks.

use std::fs;

use super::super::{cluster::Cluster, ledger, workload::service};
use crate::rng::fresh_seed;

/// The ledger writes its rows to all three mounts in turn.
fn deploy(cluster: &Cluster) {
    let service = service("data:/data', './uploads:/uploads', '/opt/app:/conf", ledger::COMMAND);
    cluster.deploy("app", &format!("services:\n  db:\n{service}volumes: {{data: {{}}}}\n"));
}

fn status(cluster: &Cluster) -> String {
    cluster.bramble("protection ls --format {{.Name}}:{{.FailsOver}}:{{.Loss}}")
}

/// Returns the primary once the stack is reported as protected. Verification of the copies
/// continues for minutes under emulation, so the next fault interrupts it.
fn wait_until_protected(cluster: &Cluster) -> u8 {
    cluster.wait_for_write();
    cluster.wait_for_voters();
    cluster.wait("the stack can fail over", || status(cluster).trim() == "app:yes:nothing");
    cluster.wait_for_write()
}

#[tier::deep]
fn a_protected_stack_survives_a_power_cut_a_handover_and_the_end_of_its_policy() {
    let mut cluster = Cluster::start_on_disks(fresh_seed(), &[1, 2]);
    cluster.ledger.state().is_spread = true;
    fs::create_dir(cluster.segment.directory().join("uploads")).expect("create the directory");
    deploy(&cluster);
    cluster.wait("rows are written", || cluster.rows() >= 20);
    assert_eq!(status(&cluster).trim(), "app:no:everything");

    let tasks = cluster.ledger.state().tasks;
    let output = cluster.bramble("stack protect --yes app");
    println!("{output}");
    assert!(output.contains("Failover: yes"));
    let primary = wait_until_protected(&cluster);
    assert_eq!(cluster.ledger.state().tasks, tasks + 1, "the stack stops once");
    cluster.audit();

    let device = cluster.device_of_disk(primary);
    println!("cutting the power of board{primary}");
    cluster.cut_power(primary);
    assert!(cluster.continues_on(cluster.other(primary)));
    cluster.audit();
    assert_eq!(status(&cluster).trim().split(':').nth(1), Some("no"));
    cluster.boards.get_mut(&primary).expect("a node").swap_disks();
    cluster.repair();
    wait_until_protected(&cluster);
    assert_ne!(
        cluster.until("the disk is listed", || cluster.device_of_disk(primary)),
        device.expect("a disk")
    );

    deploy(&cluster);
    println!("{}", cluster.bramble("stack test-failover app"));
    assert_eq!(wait_until_protected(&cluster), primary);
    cluster.audit();

    println!("{}", cluster.bramble("stack unprotect app"));
    deploy(&cluster);
    cluster.wait_for_write();
    cluster.audit();
    super::expect_no_copies(&cluster);
}
