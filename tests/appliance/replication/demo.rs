//! `tests/run failover-demo`: a narrated failover.

use std::time::Instant;

use super::{cluster::Cluster, workload::REPLICATED};
use crate::rng::fresh_seed;

#[tier::deep]
fn a_database_survives_the_loss_of_its_node() {
    println!("\n1. Booting two emulated boards with 512 MB each, and starting a witness.");
    let mut cluster = Cluster::start(fresh_seed());
    show(&cluster, "node ls");

    println!("\n2. Deploying SQLite on a volume with {REPLICATED}.");
    cluster.deploy_database(REPLICATED);
    cluster.settle();
    show(&cluster, "volume ls");
    cluster.wait("twenty rows are written", || cluster.rows() >= 20);

    let primary = cluster.settle();
    let survivor = cluster.other(primary);
    cluster.cut_power(primary);
    let (cut, rows) = (Instant::now(), cluster.rows());
    println!("\n3. Cutting the power of board{primary}, where SQLite has committed {rows} rows.");
    assert!(cluster.continues_on(survivor), "the second copy was stale: is this host overloaded?");
    println!("   SQLite writes again on board{survivor}, after {:.1?}.", cut.elapsed());
    cluster.audit();
    println!("   All {rows} rows are there, and integrity_check passes.");
    show(&cluster, "volume ls");

    println!("\n4. Restoring the power. board{primary} boots and catches up.");
    cluster.repair();
    cluster.settle();
    cluster.audit_copies();
    println!("   Both copies are identical, with all {} rows.", cluster.rows());
    show(&cluster, "volume ls");
}

fn show(cluster: &Cluster, command: &str) {
    println!("\n   $ bramble {command}");
    for line in cluster.bramble(command).lines() {
        println!("   {line}");
    }
}
