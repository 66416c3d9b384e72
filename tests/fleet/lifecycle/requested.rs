//! The sequences that are too slow for the core tier.

use std::{
    sync::Mutex,
    thread,
    time::{SystemTime, UNIX_EPOCH},
};

use bramble_tests::figures;

use super::{
    actions::ACTIONS,
    play,
    stack::{Layout, Storage},
    world::{FAULTS, World},
};

/// How many of the steps that can be interrupted get a fault, in percent.
const FAULT_PERCENT: u64 = 25;

#[tier::deep]
fn an_interrupted_undo_returns_everything_or_keeps_its_entry() {
    play(
        "deploy backup-stack edit restore-stack undo+kill-leader undo+kill-node undo update \
         rollback-with-data undo",
    );
}

#[tier::deep]
fn installations_and_removed_images_lose_nothing() {
    play("deploy install rmi update rollback-with-data+kill-node prune destroy-node install");
}

#[tier::deep]
fn pruned_repositories_restore_after_the_leader_is_lost() {
    play(
        "expiring deploy move-off-target expire-backups+kill-leader restore-stack \
         prune-backups+kill-leader restore-stack+kill-leader restore-any backup-stack \
         destroy-database-node",
    );
}

/// Explores fresh seeds, unless the options of `tests/run lifecycle` give a sequence or seeds.
#[tier::deep]
fn sequences() {
    if let Ok(sequence) = std::env::var("BRAMBLE_LIFECYCLE_SEQUENCE") {
        return play(&sequence);
    }
    for_each_seed("BRAMBLE_LIFECYCLE", explore);
}

/// Calls `explore` with each seed and the number of steps, as the variables with `prefix` request.
pub(super) fn for_each_seed(prefix: &str, explore: fn(u64, usize)) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let first = figures::length(&format!("{prefix}_SEED"), now);
    let count = figures::length(&format!("{prefix}_SEEDS"), 1);
    let steps = figures::length(&format!("{prefix}_STEPS"), 50);
    let (seeds, failed) = (Mutex::new(first..first + count), Mutex::new(Vec::new()));
    let next_seed = || seeds.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..figures::length(&format!("{prefix}_JOBS"), 3) {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    if std::panic::catch_unwind(|| explore(seed, steps)).is_err() {
                        failed.lock().unwrap().push(seed);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
    println!("{count} seeds from {first} passed {steps} steps each");
}

fn explore(seed: u64, steps: usize) {
    let mut random = bramble_simulation::Random::new(seed);
    let storage = Storage::ALL[usize::try_from(seed % 3).unwrap()];
    let layout = Layout { has_dumps: seed & 1 != 0, is_shared: seed & 2 != 0, storage };
    let mut world = World::new(seed, layout);
    let weighted = ACTIONS.iter().flat_map(|action| std::iter::repeat_n(action, action.weight));
    let weighted = Vec::from_iter(weighted);
    let mut done = 0;
    while done < steps {
        let action = random.pick(&weighted);
        let has_fault = action.is_interruptible && random.percent(FAULT_PERCENT);
        let fault = has_fault.then(|| &FAULTS[random.index(FAULTS.len())]);
        done += usize::from(world.step(action, fault));
    }
}
