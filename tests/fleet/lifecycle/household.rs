//! A model-based test of what happens to a household's cluster: nodes come and go, the router is
//! replaced, and disks and servers fail.
//!
//! After each of the [`changes`], a computer on the LAN runs the [`probes`]. Whenever one keeps
//! failing, a problem must name it. Unless a cable or a switch is at fault, that problem's remedy,
//! exactly as printed, must then make it pass. The [`super::model`] checks the application's data.

mod changes;
mod house;
mod probes;
mod servers;

use std::time::Instant;

use bramble_simulation::Random;
use bramble_tests::figures;

use self::{
    changes::{CHANGES, Change, REPAIRS},
    house::House,
};
use super::requested::for_each_seed;

#[tier::wide]
fn remedies_follow_a_lost_node_a_new_router_and_a_retirement() {
    play("stop-backup-target power-on lose-node renumber add-node retire-node");
}

/// Explores fresh seeds, unless the options of `tests/run household` give a sequence or seeds.
#[tier::deep]
fn sequences() {
    match std::env::var("BRAMBLE_HOUSEHOLD_SEQUENCE") {
        Ok(sequence) => play(&sequence),
        Err(_) => for_each_seed("BRAMBLE_HOUSEHOLD", explore),
    }
}

fn play(sequence: &str) {
    let mut house = House::new(figures::length("BRAMBLE_HOUSEHOLD_SEED", 0));
    for word in sequence.split_whitespace() {
        assert!(step(&mut house, named(word)), "`{word}` does not apply at this point");
    }
}

fn named(word: &str) -> &'static Change {
    let change = CHANGES.iter().find(|change| change.name == word);
    change.unwrap_or_else(|| panic!("unknown change `{word}`"))
}

fn explore(seed: u64, steps: usize) {
    let mut random = Random::new(seed);
    let mut house = House::new(seed);
    let weighted = CHANGES.iter().flat_map(|change| std::iter::repeat_n(change, change.weight));
    let weighted = Vec::from_iter(weighted);
    let mut done = 0;
    while done < steps {
        done += usize::from(step(&mut house, random.pick(&weighted)));
    }
    // After these no probe is excused, so the last check sees all data.
    for word in REPAIRS.split(' ') {
        step(&mut house, named(word));
    }
}

/// Makes a change while the client uploads, and checks the result. Returns false if it does not
/// apply now.
fn step(house: &mut House, change: &Change) -> bool {
    let started = Instant::now();
    house.begin_step(change.name);
    let client = std::sync::Arc::clone(&house.client);
    if client.upload_during(|| (change.run)(house)).is_none() {
        house.cancel_step();
        return false;
    }
    let changed = started.elapsed();
    let reports = house.check();
    println!(
        "seed {} step {}: {} ({changed:.1?}, checked after {:.1?}){reports}",
        house.seed,
        house.step_number(),
        change.name,
        started.elapsed()
    );
    true
}
