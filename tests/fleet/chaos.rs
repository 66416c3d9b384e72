//! Injects link, power, daemon, clock and disk faults into any number of nodes while clients read
//! and write. Afterwards the cluster must converge promptly, with each acknowledged write applied
//! once and exactly the desired tasks running.

mod clients;
pub(crate) mod clock;
mod convergence;
mod faults;
mod history;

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
    convergence::wait,
    faults::{FaultRound, heal_all, replace_card},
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
struct Usage {
    memory: f64,
    files: usize,
    disk: f64,
}

impl Usage {
    fn of(lab: &Lab, disks: &[Disk]) -> Self {
        let nodes = || 1..=lab.nodes;
        let files = |process: &u32| {
            fs::read_dir(format!("/proc/{process}/fd")).map_or(0, std::iter::Iterator::count)
        };
        let files = |node| lab.node_processes(node).iter().map(files).sum();
        let free = disks.iter().map(Disk::free).min().unwrap_or_default();
        Self {
            memory: nodes().map(|node| resident(lab, node)).fold(0.0, f64::max) / MIB,
            files: nodes().map(files).max().unwrap_or_default(),
            disk: MEBIBYTES as f64 - free as f64 / MIB,
        }
    }

    /// The resources that grew beyond the noise threshold.
    fn drift(first: Self, last: Self) -> Vec<String> {
        let resources = [
            ("MiB of memory", first.memory, last.memory, 16.0),
            ("open files", first.files as f64, last.files as f64, 24.0),
            ("MiB on the disk", first.disk, last.disk, 32.0),
        ];
        let is_drift = |(_, first, last, threshold): &(_, f64, f64, f64)| last - first > *threshold;
        let describe =
            |(resource, first, last, _)| format!("{resource} grew from {first:.1} to {last:.1}");
        resources.into_iter().filter(is_drift).map(describe).collect()
    }
}

/// Stops the clients on drop, even if the test fails.
struct StopOnDrop<'a>(&'a Clients);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.should_stop.store(true, Ordering::Relaxed);
    }
}

#[tier::deep]
fn nothing_acknowledged_is_lost_or_applied_twice_under_node_faults() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |it| it.as_secs());
    let seed = figures::length("BRAMBLE_CHAOS_SEED", now);
    let duration =
        Duration::from_secs_f64(60.0 * figures::length("BRAMBLE_CHAOS_MINUTES", MINUTES));
    println!("to replay these faults: --seed {seed}");
    let lab = with_busybox(figures::length("BRAMBLE_CHAOS_BOARDS", 5));
    let disks: Vec<Disk> = (1..=lab.nodes).map(|it| Disk::attach(&lab, it, MEBIBYTES)).collect();
    let clients = Clients::new(&lab);
    thread::scope(|scope| {
        let _stop_guard = StopOnDrop(&clients);
        let random = |number| Random::new(seed.wrapping_add(number));
        for number in 1..=WRITERS {
            let (clients, random) = (&clients, random(number));
            scope.spawn(move || clients.write(random));
        }
        for node in 1..=lab.nodes {
            let clients = &clients;
            scope.spawn(move || clients.read(node));
        }
        run_rounds(&lab, &disks, &clients, random(0), duration);
    });
    clients.report((1..=lab.nodes).filter_map(|node| find_panic(&lab, node)));
    let violations = clients.violations();
    if !violations.is_empty() {
        let log_directory = save_logs(&lab, seed);
        panic!("seed {seed}, the nodes' logs are in {log_directory}:\n{}", violations.join("\n"));
    }
    // Stop the nodes before removing their disks.
    drop(lab);
}

fn run_rounds(
    lab: &Lab,
    disks: &[Disk],
    clients: &Clients,
    mut random: Random,
    duration: Duration,
) {
    let started = Instant::now();
    let (mut recovery_times, mut rounds, mut usage) = (Vec::new(), 0, Vec::new());
    while started.elapsed() < duration || usage.len() < 2 {
        for _ in 0..FAULT_ROUNDS {
            FaultRound::generate(&mut random, lab.nodes).inject(lab, disks);
            rounds += 1;
        }
        heal_all(lab, disks);
        let healed_at = Instant::now();
        let write_pause = clients.write_lock.write().unwrap_or_else(PoisonError::into_inner);
        let drain_time = healed_at.elapsed();
        match wait(lab, CONVERGENCE_TIMEOUT) {
            Ok((elapsed, services)) => {
                recovery_times.push((drain_time + elapsed).as_secs_f64());
                let violations = clients.history().reconcile(&services);
                clients.report(violations);
            }
            Err(error) => return clients.report([error]),
        }
        if random.percent(25) {
            replace_card(&mut random, lab, disks);
            if let Err(error) = wait(lab, CONVERGENCE_TIMEOUT) {
                return clients.report([error]);
            }
        }
        let is_last = started.elapsed() >= duration;
        if usage.is_empty() || is_last {
            clients.remove_all();
            if let Err(error) = wait(lab, CONVERGENCE_TIMEOUT) {
                return clients.report([error]);
            }
            usage.push(Usage::of(lab, disks));
        }
        drop(write_pause);
        let [acknowledged, refused, unknown] = clients.history().outcome_counts;
        println!(
            "{:.0} s: {rounds} rounds; changes: {acknowledged} acknowledged, {refused} refused, {unknown} \
             unknown; {} reads; {} violations",
            started.elapsed().as_secs_f64(),
            clients.reads.load(Ordering::Relaxed),
            clients.violations().len()
        );
    }
    recovery_times.sort_by(f64::total_cmp);
    println!(
        "converged {} times, median {:.2} s",
        recovery_times.len(),
        recovery_times[recovery_times.len() / 2]
    );
    println!("idle usage after the first and the last round: {usage:?}");
    clients.report(Usage::drift(usage[0], usage[usage.len() - 1]));
    let benchmark = "chaos-recovery";
    figures::record(benchmark, recovery_times.last().copied().unwrap_or_default(), "s");
}

/// The panic line in a node's log, if any.
fn find_panic(lab: &Lab, node: u8) -> Option<String> {
    let log = fs::read(lab.directory().join(node.to_string()).join("log")).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let is_panic = |line: &&str| line.contains("panicked at") || line.contains("stack overflow");
    log.lines().find(is_panic).map(|line| format!("node {node}: {line}"))
}

fn save_logs(lab: &Lab, seed: u64) -> String {
    let directory = std::env::temp_dir().join(format!("bramble-chaos-{seed}"));
    let copy = |node: u8| {
        let node = node.to_string();
        fs::create_dir_all(&directory)?;
        fs::copy(lab.directory().join(&node).join("log"), Path::new(&directory).join(node + ".log"))
    };
    let copied: Result<Vec<u64>, _> = (1..=lab.nodes).map(copy).collect();
    copied
        .map_or_else(|error| format!("no directory: {error}"), |_| directory.display().to_string())
}
