//! Random power cuts during cluster and volume writes. The node must always boot and keep every
//! acknowledged write.
//!
//! `BRAMBLE_POWER_CUTS` sets the number of cuts; `BRAMBLE_POWER_CUTS_SEED` replays their timing. A
//! cut sends SIGKILL to QEMU, so unflushed data is lost as on real hardware. A third of the cuts
//! happen during boot and the rest under load.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use bramble_tests::figures;

use crate::{
    busybox::IMAGE,
    machine::{BOOT, Machine, Settings},
    observer::Observer,
    one_board::BOOTSTRAPPING,
    rng::{Rng, fresh_seed},
    segment::Segment,
};

/// The soak test, `tests/run power-cuts`, uses 500.
const CUTS: u32 = 2;
/// The time window for cuts during boot, from power-on.
const BOOT_CUT_WINDOW: Duration = Duration::from_secs(8);
/// The time window for cuts under load.
const LOAD_CUT_WINDOW: Duration = Duration::from_secs(5);
/// How long a response may be in flight.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);
/// The maximum number of services that the load keeps.
const SERVICES_MAX: usize = 20;

/// Writes numbers to a volume and prints each after flushing it. Reports existing files at startup.
/// Files are renamed after the flush, so each is complete or absent.
const WRITER: &str = "cd /data; n=0; for file in number.*; do \
    [ -e $file ] || continue; read at words < $file; \
    [ \"$file\" = \"number.$at\" ] && [ \"$words\" = \"is whole\" ] || echo broken $file; \
    [ $at -gt $n ] && n=$at; done; echo found $n; \
    while true; do n=$((n+1)); echo $n is whole > new; sync; mv new number.$n; sync; \
    rm -f number.$((n-5)); echo wrote $n; sleep 0.1; done";

/// The acknowledged writes.
#[derive(Debug, Default)]
struct History {
    created: BTreeSet<String>,
    removed: BTreeSet<String>,
    /// Unacknowledged requests, whose outcome is unknown.
    unacknowledged: BTreeSet<String>,
    /// The last number that the writer printed.
    number: u64,
    counter: u32,
}

#[tier::board]
fn a_node_boots_without_data_loss_after_a_power_cut_at_any_moment() {
    let cuts = figures::length("BRAMBLE_POWER_CUTS", CUTS);
    let seed = figures::length("BRAMBLE_POWER_CUTS_SEED", fresh_seed());
    let mut rng = Rng(seed);
    let segment = Segment::new();
    // The seed picks one or two CPUs: real boards have several, but one boots faster in QEMU.
    let processors = if rng.below(2) == 0 { 1 } else { 2 };
    println!("{cuts} cuts, {processors} processors, BRAMBLE_POWER_CUTS_SEED={seed}");
    let mut board = Machine::with(&segment, 1, Settings { processors, ..Settings::default() });
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    let observer = Observer::join(&segment, 1);
    observer.load_busybox();
    let options = [
        "--constraint",
        "node.platform.arch==aarch64",
        "--mount",
        "type=volume,source=numbers,target=/data",
    ];
    observer.serve("writer", &options, WRITER);
    let name = observer.machine_at(&board.address()).hostname;
    let mut history = History::default();
    let started = Instant::now();
    let (mut done, mut while_booting) = (0, 0);
    while done < cuts {
        let machines = observer.wait_for_machines(1);
        assert_eq!(machines[0].hostname, name, "after {done} cuts: the hostname changed");
        history.check(&observer, done);
        history.load_until(&observer, rng.within(LOAD_CUT_WINDOW), || board.cut_power());
        done += 1;
        while done < cuts && rng.below(3) == 0 {
            board.start();
            std::thread::sleep(rng.within(BOOT_CUT_WINDOW));
            board.cut_power();
            while_booting += 1;
            done += 1;
        }
        board.boot();
        // Show progress during long runs.
        let (seconds, writes) = (started.elapsed().as_secs(), history.counter);
        println!("cut {done}, after {seconds} s: nothing lost so far, {writes} writes requested");
    }
    observer.wait_for_machines(1);
    history.check(&observer, cuts);
    board.cut_power();
    assert_eq!(board.card().check_data(), Ok(()), "the file system is intact");
    println!(
        "power cuts at random moments: {cuts}, {while_booting} of them while booting; writes requested: {}, acknowledged writes lost: 0",
        history.counter
    );
}

impl History {
    /// Checks that every acknowledged write has survived `cuts` power cuts.
    fn check(&mut self, observer: &Observer, cuts: u32) {
        let listing = observer.docker(&["service", "ls", "--format", "{{.Name}}"]);
        let listing: BTreeSet<&str> = listing.lines().collect();
        for name in &self.created {
            assert!(listing.contains(name.as_str()), "after {cuts} cuts: {name} was lost");
        }
        for name in &self.removed {
            assert!(!listing.contains(name.as_str()), "after {cuts} cuts: {name} came back");
        }
        self.removed.clear();
        // The outcome of these requests is now known.
        for name in std::mem::take(&mut self.unacknowledged) {
            if listing.contains(name.as_str()) {
                self.created.insert(name);
            }
        }
        let mut log = String::new();
        // Poll the API first: starting the CLI fifty times a second would slow the machine.
        observer.wait("the volume's writer has a task", || observer.running("writer").len() == 1);
        observer.wait("the volume's writer runs again", || {
            log = writer_log(observer);
            log.contains("wrote ")
        });
        assert!(!log.contains("broken"), "after {cuts} cuts: the volume is torn:\n{log}");
        let found = last_number(&log, "found ").expect("the writer reports its files");
        assert!(
            found >= self.number,
            "after {cuts} cuts: acknowledged {}, found {found}",
            self.number
        );
    }

    /// Writes to the cluster, and calls `cut` under load once `after` has elapsed.
    fn load_until(&mut self, observer: &Observer, after: Duration, cut: impl FnOnce()) {
        let is_finished = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let load = scope.spawn(|| {
                while !is_finished.load(Ordering::Relaxed) {
                    self.write(observer);
                    if let Some(number) = last_number(&writer_log(observer), "wrote ") {
                        self.number = self.number.max(number);
                    }
                }
            });
            std::thread::sleep(after);
            cut();
            is_finished.store(true, Ordering::Relaxed);
            std::thread::sleep(RESPONSE_TIMEOUT);
            // The client would otherwise wait seconds for the dead node.
            while !load.is_finished() {
                observer.interrupt();
                std::thread::sleep(Duration::from_millis(10));
            }
            load.join().expect("the load does not panic");
        });
    }

    fn write(&mut self, observer: &Observer) {
        self.counter += 1;
        if self.created.len() >= SERVICES_MAX
            && let Some(name) = self.created.pop_first()
        {
            if observer.try_docker(&["service", "rm", &name]).status.success() {
                self.removed.insert(name);
            } else {
                self.unacknowledged.insert(name);
            }
            return;
        }
        let name = format!("write{:05}", self.counter);
        let create = ["service", "create", "--detach", "--quiet", "--replicas", "0", "--network"];
        let arguments = [&create[..], &["host", "--name", &name, IMAGE]].concat();
        if observer.try_docker(&arguments).status.success() {
            self.created.insert(name);
        } else {
            self.unacknowledged.insert(name);
        }
    }
}

/// The log of the writer's current container.
fn writer_log(observer: &Observer) -> String {
    let output = observer.try_docker(&["service", "logs", "--raw", "writer"]);
    let log = String::from_utf8_lossy(&output.stdout).into_owned();
    log.rfind("found ").and_then(|at| log.get(at..)).unwrap_or(&log).to_owned()
}

fn last_number(log: &str, before: &str) -> Option<u64> {
    let line = log.lines().rev().find_map(|line| line.strip_prefix(before))?;
    line.trim().parse().ok()
}
