//! Seeded faults while SQLite writes to three volumes. A seed repeats the faults and their delays, not the nodes' timing.

use std::{env, iter, time::Instant};

use bramble_tests::figures;

use super::{
    cluster::Cluster,
    faults::{FAULTS, Fault, Round, USB_NODE},
};
use crate::rng::{Rng, fresh_seed};

const DEFAULT: &str = "isolate-primary,split,cut-primary";
/// How often in a row a fault may miss the state that it aims at.
const ATTEMPTS: u32 = 5;

#[tier::board]
fn no_acknowledged_row_is_lost() {
    let seed = figures::length("BRAMBLE_REPLICATION_SEED", fresh_seed());
    let mut rng = Rng(seed);
    let faults = env::var("BRAMBLE_REPLICATION_FAULTS").unwrap_or_else(|_| DEFAULT.to_owned());
    let faults = schedule(&faults, &mut rng);
    println!("{} faults, BRAMBLE_REPLICATION_SEED={seed}", faults.len());
    let has_disk = faults.iter().any(|fault| fault.name.starts_with("unplug"));
    let mut cluster = Cluster::start_on_disks(seed, if has_disk { &[USB_NODE] } else { &[] });
    cluster.deploy_group();
    cluster.settle();
    let mut missed = 0;
    for (number, fault) in (1..).zip(&faults) {
        let seed = rng.below(u64::MAX);
        let misses = (0..ATTEMPTS).position(|_| run(&mut cluster, number, fault, seed));
        missed += misses.unwrap_or_else(|| panic!("{} missed {ATTEMPTS} times", fault.name));
    }
    expect_cheap_commit_after_sync(&cluster);
    let (faults, rows) = (faults.len(), cluster.rows());
    println!("{faults} faults and {missed} uncounted ones, {rows} acknowledged rows, none lost");
}

/// SQLite maps its index file. Dirty-page throttling must not write that page out over and over.
fn expect_cheap_commit_after_sync(cluster: &Cluster) {
    let writes = || -> usize {
        let counts = cluster.on_both(|node| cluster.shell(node, "sync; count_writes"));
        counts.iter().map(|count| count.parse::<usize>().expect("a number")).sum()
    };
    let (rows, before) = (cluster.rows(), writes());
    cluster.wait_for_write();
    let (writes, rows) = (writes().saturating_sub(before), cluster.rows() - rows);
    assert!(writes < 100 + 20 * rows, "{rows} rows took {writes} write requests");
}

fn run(cluster: &mut Cluster, number: u32, fault: &Fault, seed: u64) -> bool {
    println!("{:.0} round {number}: {}", jiff::Timestamp::now(), fault.name);
    let started = Instant::now();
    cluster.ledger.state().is_busy = true;
    let has_hit = (fault.inject)(&mut Round::new(cluster, seed));
    cluster.ledger.state().is_busy = false;
    let duration = started.elapsed();
    cluster.repair();
    let primary = cluster.settle();
    let healthy = started.elapsed();
    cluster.audit_copies();
    cluster.wait_for_voters();
    println!(
        "  repaired after {duration:.1?}, healthy after {healthy:.1?} on board{primary}, {} rows intact{}",
        cluster.rows(),
        if has_hit { "" } else { "; not counted" }
    );
    has_hit
}

/// The faults for a list of names or for a count. Every kind occurs before any is repeated.
fn schedule(request: &str, rng: &mut Rng) -> Vec<&'static Fault> {
    let Ok(count) = request.parse::<usize>() else {
        let names: Vec<_> = FAULTS.iter().map(|fault| fault.name).collect();
        let find = |name| {
            let fault = FAULTS.iter().find(|fault| fault.name == name);
            fault.unwrap_or_else(|| panic!("unknown fault `{name}`: expected one of {names:?}"))
        };
        return request.split(',').map(find).collect();
    };
    let repeats = FAULTS.iter().flat_map(|fault| iter::repeat_n(fault, fault.weight - 1));
    let decks: [Vec<_>; 2] = [FAULTS.iter().collect(), repeats.collect()];
    let shuffled = decks.into_iter().cycle().flat_map(|mut deck| {
        deck.sort_by_cached_key(|_| rng.below(u64::MAX));
        deck
    });
    shuffled.take(count).collect()
}

#[tier::board]
fn a_hundred_rounds_have_every_fault_by_its_weight() {
    let faults = schedule("100", &mut Rng(7));
    for fault in FAULTS {
        assert_eq!(faults.iter().filter(|it| it.name == fault.name).count(), fault.weight * 2);
    }
}
