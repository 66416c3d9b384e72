//! Injects link, power, daemon, clock and disk faults into any number of nodes while clients read
//! and write. Afterwards the cluster must converge promptly, with each acknowledged write applied
//! once and exactly the desired tasks running.

mod clients;
pub(crate) mod clock;
mod faults;
mod ledger;
mod rest;

use std::{
    fs,
    path::Path,
    sync::{PoisonError, atomic::Ordering},
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use bramble_simulation::Random;
use bramble_tests::figures;

use self::{
    clients::{Clients, WRITERS},
    faults::{FaultRound, heal_all, replace_card},
    rest::wait,
};
use crate::{disks::Disk, footprint::resident, lab::Lab, network_faults::with_busybox};

/// The size of each node's disk.
const MEBIBYTES: u64 = 160;
/// The duration in `fleet-extra`; `tests/run chaos` runs longer.
const MINUTES: f64 = 2.0;
/// Rounds of faults between convergence checks.
const FAULT_ROUNDS: u64 = 4;
/// The convergence timeout.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(45);
const MIB: f64 = 1_048_576.0;

/// The highest per-node usage of supervisor, daemon and disk while no service exists.
#[derive(Debug, Clone, Copy)]
struct Cost {
    memory: f64,
    files: usize,
    disk: f64,
}

impl Cost {
    fn of(lab: &Lab, disks: &[Disk]) -> Self {
        let nodes = || 1..=lab.nodes;
        let files = |process: &u32| {
            fs::read_dir(format!("/proc/{process}/fd")).map_or(0, std::iter::Iterator::count)
        };
        let files = |node| lab.own_processes(node).iter().map(files).sum();
        let free = disks.iter().map(Disk::free).min().unwrap_or_default();
        Self {
            memory: nodes().map(|node| resident(lab, node)).fold(0.0, f64::max) / MIB,
            files: nodes().map(files).max().unwrap_or_default(),
            disk: MEBIBYTES as f64 - free as f64 / MIB,
        }
    }

    /// The resources that grew beyond the noise threshold.
    fn drift(first: Self, last: Self) -> Vec<String> {
        let grown = [
            ("MiB of memory", first.memory, last.memory, 16.0),
            ("open files", first.files as f64, last.files as f64, 24.0),
            ("MiB on the disk", first.disk, last.disk, 32.0),
        ];
        let is_drift = |(_, first, last, chance): &(_, f64, f64, f64)| last - first > *chance;
        let tell = |(what, first, last, _)| format!("{what} grew from {first:.1} to {last:.1}");
        grown.into_iter().filter(is_drift).map(tell).collect()
    }
}

/// Stops the clients on drop, even if the test fails.
struct StopOnDrop<'a>(&'a Clients);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

#[test]
fn nothing_acknowledged_is_lost_or_applied_twice_under_node_faults() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |it| it.as_secs());
    let seed = figures::length("BRAMBLE_CHAOS_SEED", now);
    let lasts = Duration::from_secs_f64(60.0 * figures::length("BRAMBLE_CHAOS_MINUTES", MINUTES));
    println!("to have the same faults again: --seed {seed}");
    let lab = with_busybox(figures::length("BRAMBLE_CHAOS_BOARDS", 5));
    let disks: Vec<Disk> = (1..=lab.nodes).map(|it| Disk::give(&lab, it, MEBIBYTES)).collect();
    let clients = Clients::new(&lab);
    thread::scope(|scope| {
        let _ending = StopOnDrop(&clients);
        let random = |number| Random::new(seed.wrapping_add(number));
        for number in 1..=WRITERS {
            let (clients, random) = (&clients, random(number));
            scope.spawn(move || clients.write(random));
        }
        for node in 1..=lab.nodes {
            let clients = &clients;
            scope.spawn(move || clients.read(node));
        }
        campaign(&lab, &disks, &clients, random(0), lasts);
    });
    clients.complain((1..=lab.nodes).filter_map(|node| panic_of(&lab, node)));
    let complaints = clients.complaints();
    if !complaints.is_empty() {
        let evidence = keep_evidence(&lab, seed);
        panic!("seed {seed}, the nodes' logs are in {evidence}:\n{}", complaints.join("\n"));
    }
    // Stop the nodes before removing their disks.
    drop(lab);
}

fn campaign(lab: &Lab, disks: &[Disk], clients: &Clients, mut random: Random, lasts: Duration) {
    let began = Instant::now();
    let (mut rests, mut blows, mut costs) = (Vec::new(), 0, Vec::new());
    while began.elapsed() < lasts || costs.len() < 2 {
        for _ in 0..FAULT_ROUNDS {
            FaultRound::draw(&mut random, lab.nodes).strike(lab, disks);
            blows += 1;
        }
        heal_all(lab, disks);
        let good = Instant::now();
        let nobody_writes = clients.writing.write().unwrap_or_else(PoisonError::into_inner);
        let answered = good.elapsed();
        match wait(lab, CONVERGENCE_TIMEOUT) {
            Ok((took, services)) => {
                rests.push((answered + took).as_secs_f64());
                let complaints = clients.ledger().settle(&services);
                clients.complain(complaints);
            }
            Err(wrong) => return clients.complain([wrong]),
        }
        if random.percent(25) {
            replace_card(&mut random, lab, disks);
            if let Err(wrong) = wait(lab, CONVERGENCE_TIMEOUT) {
                return clients.complain([wrong]);
            }
        }
        let is_last = began.elapsed() >= lasts;
        if costs.is_empty() || is_last {
            clients.remove_all();
            if let Err(wrong) = wait(lab, CONVERGENCE_TIMEOUT) {
                return clients.complain([wrong]);
            }
            costs.push(Cost::of(lab, disks));
        }
        drop(nobody_writes);
        let [made, refused, unknown] = clients.ledger().told;
        println!(
            "{:.0} s: {blows} blows; changes: {made} acknowledged, {refused} refused, {unknown} \
             open; {} reads; {} faults found",
            began.elapsed().as_secs_f64(),
            clients.reads.load(Ordering::Relaxed),
            clients.complaints().len()
        );
    }
    rests.sort_by(f64::total_cmp);
    println!("at rest {} times, the median after {:.2} s", rests.len(), rests[rests.len() / 2]);
    println!("without a service, after the first blows and in the end: {costs:?}");
    clients.complain(Cost::drift(costs[0], costs[costs.len() - 1]));
    let what = "chaos-recovery";
    figures::tell(what, rests.last().copied().unwrap_or_default(), "s");
}

/// The panic line in a node's log, if any.
fn panic_of(lab: &Lab, node: u8) -> Option<String> {
    let log = fs::read(lab.directory().join(node.to_string()).join("log")).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let is_panic = |line: &&str| line.contains("panicked at") || line.contains("stack overflow");
    log.lines().find(is_panic).map(|line| format!("board {node}: {line}"))
}

fn keep_evidence(lab: &Lab, seed: u64) -> String {
    let directory = std::env::temp_dir().join(format!("bramble-chaos-{seed}"));
    let copy = |node: u8| {
        let node = node.to_string();
        fs::create_dir_all(&directory)?;
        fs::copy(lab.directory().join(&node).join("log"), Path::new(&directory).join(node + ".log"))
    };
    let kept: Result<Vec<u64>, _> = (1..=lab.nodes).map(copy).collect();
    kept.map_or_else(|error| format!("no folder: {error}"), |_| directory.display().to_string())
}
