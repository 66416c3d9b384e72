//! Simulated cluster-hours: the committed seeds, then fresh ones. Each world is a cluster
//! of its own; see [`bramble_simulation`].

use std::{
    fs,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use bramble_simulation::{
    MIGRATION_FAULTS, Options, Summary,
    replication::{self, Weakening},
    simulate,
};

#[global_allocator]
static ALLOCATOR: bramble_allocator::Allocator = bramble_allocator::Allocator;

/// Cluster-hours of fresh seeds. The soak test runs thousands: `tests/run simulated-hours`.
const FRESH_HOURS: usize = 10;

/// Replays each seed that once violated an invariant. Its file describes the failure and holds
/// `<seed> <hours>`. If the simulator's use of randomness changes, the seeds become ordinary
/// samples.
#[test]
fn regression_seeds_pass() {
    let worlds: Vec<(u64, u64)> = seed_files().iter().map(|path| read_seed(path)).collect();
    assert!(worlds.len() >= 10, "the committed seeds are gone");
    let total = run(&worlds);
    assert!(total.cold_starts > 0, "no global task started without a quorum");
    println!("committed seeds: {total}");
}

/// The invariants hold for any seed.
#[test]
fn fresh_seeds_pass() {
    let worlds: Vec<(u64, u64)> = (now()..).take(FRESH_HOURS).map(|seed| (seed, 1)).collect();
    println!("fresh seeds: {}", run(&worlds));
}

/// A heartbeat response confirms the node's current assignment.
#[test]
fn a_response_that_overtakes_a_changed_assignment_lets_a_task_run_twice() {
    let options = Options { responses_overtake: true, ..Options::default() };
    let failure = (7..200).find_map(|seed| simulate(seed, 1, options).err()).expect("a run fails");
    assert_eq!(failure.violation.invariant, "task_never_runs_on_two_nodes", "{failure}");
}

/// Fixed seeds run until the source, the destination and the leader have each failed at every step
/// of a migration. Fresh seeds follow.
#[test]
fn tasks_find_their_data_with_a_crash_at_every_step_of_a_migration() {
    let options = Options { tracks_volumes: true, ..Options::default() };
    let run = |seed| simulate(seed, 1, options).unwrap_or_else(|failure| panic!("{failure}"));
    let mut total = Summary::default();
    let is_covered = (1..40).any(|seed| {
        total.add(&run(seed));
        total.migration_faults.count_ones() == MIGRATION_FAULTS
    });
    assert!(is_covered, "faults injected: {:b}", total.migration_faults);
    (now()..).take(3).for_each(|seed| total.add(&run(seed)));
    assert!(total.cold_starts > 0, "no task started on its volume without a quorum");
    println!("with volumes: {total}");
}

/// A new service shares a volume with a removed one, and a stray copy lies beside its other volume.
#[test]
fn a_stray_copy_is_not_preferred_to_that_of_a_removed_service() {
    let options = Options { tracks_volumes: true, ..Options::default() };
    assert_eq!(simulate(1004, 1, options).err().map(|failure| failure.to_string()), None);
}

#[test]
fn a_start_on_another_volume_without_consent_is_detected() {
    let options = Options { tracks_volumes: true, ignores_consent: true, ..Options::default() };
    let failure = (1..20).find_map(|seed| simulate(seed, 1, options).err()).expect("a run fails");
    assert_eq!(failure.violation.invariant, "task_finds_its_data", "{failure}");
}

#[test]
fn a_volume_has_one_writer_while_services_are_renamed() {
    let options = Options { tracks_volumes: true, renames_services: true, ..Options::default() };
    for seed in 1..=12 {
        simulate(seed, 1, options).unwrap_or_else(|failure| panic!("{failure}"));
    }
    let weakened = Options { skips_handover: true, ..options };
    let failure = (1..20).find_map(|seed| simulate(seed, 1, weakened).err()).expect("a run fails");
    assert_eq!(failure.violation.invariant, "data_is_handed_over", "{failure}");
}

/// `BRAMBLE_REPLICATION_SEEDS=FIRST..END` runs other worlds, and traces a single one.
#[test]
fn a_replicated_volume_has_one_writer_loses_nothing_and_recovers() {
    let range = std::env::var("BRAMBLE_REPLICATION_SEEDS").unwrap_or_else(|_| "1..41".to_owned());
    let (first, end) = range.split_once("..").expect("FIRST..END");
    let [first, end] = [first, end].map(|it| it.parse::<u64>().expect("a seed"));
    let counts = replication::simulate(first..end, None, end == first + 1)
        .unwrap_or_else(|it| panic!("{it}"));
    println!("{counts:?}");
    for step in [
        "Claim", "Drop", "Add", "Fail", "Released", "Resized", "Exported", "Promote", "Revert",
        "Verified", "Discard", "Distrust", "Preserve",
    ] {
        assert!(end - first < 40 || counts.contains_key(step), "no {step} was committed");
    }
}

#[test]
fn each_weakening_of_the_replication_protocol_is_detected() {
    for (weakening, invariants) in [
        (Weakening::StaleClaim, &["no_stale_promotion", "one_writer"][..]),
        (Weakening::NoFence, &["one_writer"]),
        (Weakening::EarlyDrop, &["no_stale_promotion", "one_writer"]),
        (Weakening::LateWaiting, &["no_stale_promotion"]),
        (Weakening::ResumeAfterRestart, &["no_stale_promotion", "one_writer"]),
        (Weakening::UncheckedEpoch, &["no_stale_promotion"]),
    ] {
        let mut failures = (1..99)
            .filter_map(|seed| replication::simulate(seed..=seed, Some(weakening), false).err());
        let found = failures.find(|it| invariants.contains(&it.violation.invariant));
        let found = found.unwrap_or_else(|| panic!("{weakening:?} went unnoticed"));
        println!("{weakening:?}: {} in world {}", found.violation.invariant, found.seed);
    }
}

/// A seed determines the whole run, so a failure can be replayed.
#[test]
fn runs_with_one_seed_are_identical() {
    for seed in [5, 36] {
        let summaries = [(); 2]
            .map(|()| simulate(seed, 1, Options::default()).expect("the run passes").to_string());
        assert_eq!(summaries[0], summaries[1]);
    }
}

/// Simulates worlds until the first failure.
fn run(worlds: &[(u64, u64)]) -> Summary {
    let mut total = Summary::default();
    for (seed, hours) in worlds {
        total.add(
            &simulate(*seed, *hours, Options::default())
                .unwrap_or_else(|failure| panic!("{failure}")),
        );
    }
    total
}

/// The time as a seed. Milliseconds are short to type, and keep runs on one day from overlapping.
fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is after 1970");
    u64::try_from(since.as_millis()).expect("the time fits a u64")
}

fn seed_files() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("seeds");
    let entries = fs::read_dir(directory).expect("tests/simulation/seeds exists");
    let mut paths: Vec<PathBuf> =
        entries.map(|entry| entry.expect("read the directory entry").path()).collect();
    paths.sort();
    paths
}

fn read_seed(path: &Path) -> (u64, u64) {
    let text = fs::read_to_string(path).expect("a seed file is text");
    let mut numbers = text.split_whitespace().map(|word| word.parse().expect("two numbers"));
    let (seed, hours) = (numbers.next(), numbers.next());
    seed.zip(hours).unwrap_or_else(|| panic!("{}: <seed> <hours>", path.display()))
}
