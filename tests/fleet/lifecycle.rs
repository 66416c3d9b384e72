//! A model-based test of what an administrator does to an application over its life.
//!
//! Three nodes run PostgreSQL, a connected application and a worker, while a [`client`] outside
//! the cluster uploads photos. Each step runs one of the [`actions`], possibly with a fault in the
//! middle, and then compares the services, rows, files, backups and trash with the [`model`].
//! The [`ledger`] checks that no acknowledged write is lost, whatever the step was.
//!
//! A sequence is a list of words such as `dumps deploy backup-stack restore-stack+kill-leader`:
//! first the options of the [`stack::Layout`], then the steps. To test another command, add a
//! function and a row to [`actions::ACTIONS`].

mod actions;
mod catalog;
mod checks;
mod client;
mod expiry;
mod household;
mod ledger;
mod mailbox;
mod model;
mod requested;
mod stack;
mod trash;
mod world;

use bramble_tests::figures;

use self::{
    actions::ACTIONS,
    stack::{Layout, Storage},
    world::{FAULTS, World},
};

#[tier::core]
fn edits_never_run_two_servers() {
    play(
        "deploy restart rename-without-prune slow-shutdown rename-database slow-shutdown edit \
         failed-deploy edit rollback remove-stack deploy edit+kill-leader",
    );
}

#[tier::core]
fn prunes_keep_backups_and_the_data_of_a_rollback() {
    play(
        "repositories deploy update bad-update backup-volumes remove-database prune rollback \
         remove-stack prune restore-database restore-uploads deploy refusals",
    );
}

#[tier::core]
fn dumps_restore_with_a_connected_client_and_leave_shared_files_alone() {
    play(
        "dumps shared repositories deploy backup-volumes restore-uploads restore-database \
         backup-stack edit restore-stack+kill-client stop restore-latest start restore-copy undo \
         delete-photo",
    );
}

#[tier::core]
fn a_rehearsal_predicts_the_cost_of_a_loss() {
    play(
        "deploy move-to-target backup-volumes rehearse move-off-target rehearse \
         destroy-database-node protect restore-stack+kill-node",
    );
}

#[tier::core]
fn an_offsite_backup_restores_a_destroyed_cluster() {
    play("dumps deploy backup-offsite rehearse destroy-cluster restore-offsite+kill-leader");
}

#[tier::core]
fn every_writer_keeps_its_work_beside_a_second_stack() {
    play(
        "deploy share-read-only exec edit-file restore-gallery replace-shared empty-trash unshare \
         share bad-update",
    );
}

fn play(sequence: &str) {
    let mut words = sequence.split_whitespace().peekable();
    let has_dumps = words.next_if_eq(&"dumps").is_some();
    let is_shared = words.next_if_eq(&"shared").is_some();
    let mut choices = Storage::ALL.into_iter();
    let storage = choices.find(|storage| words.next_if_eq(&storage.word()).is_some());
    let storage = storage.unwrap_or(Storage::Archives);
    let steps = Vec::from_iter(words.map(|word| {
        let (name, fault) = word.split_once('+').unwrap_or((word, ""));
        let action = ACTIONS.iter().find(|action| action.name == name);
        let action = action.unwrap_or_else(|| panic!("unknown action in `{word}`"));
        let found = FAULTS.iter().find(|known| known.name == fault && action.is_interruptible);
        assert!(fault.is_empty() || found.is_some(), "invalid fault in `{word}`");
        (action, found)
    }));
    let seed = figures::length("BRAMBLE_LIFECYCLE_SEED", 0);
    let mut world = World::new(seed, Layout { has_dumps, is_shared, storage });
    for (action, fault) in steps {
        assert!(world.step(action, fault), "`{}` does not apply at this point", action.name);
    }
}
