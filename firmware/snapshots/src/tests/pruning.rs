//! Pruning frees what no backup needs, and nothing else.

use std::{env, fs, io};

use rustic_core::{LimitOption, PruneOptions};

use super::{
    fixture::{Fixture, REPOSITORY},
    proxy::{connect, undisturbed},
    trees::{EMPTY_TREE, Random, noise},
};
use crate::{
    jobs::{Check, Reading},
    protocol::Purpose,
    records::Record,
    repository::{Chunks, Repository},
    store::Connection,
};

/// One backup in which a file equals a tree, in packs that are worth rewriting.
fn with_twins() -> Fixture {
    let fixture = Fixture::new();
    fixture.write("file", EMPTY_TREE);
    fs::create_dir(fixture.path("directory")).unwrap();
    fixture.waste_space();
    fixture
}

/// Prunes a repository that has one backup.
fn prune_with_rustic(fixture: &Fixture) -> io::Result<()> {
    connect(fixture.target.path(), &mut undisturbed, |socket| {
        let store = Connection::new(socket)?.store(REPOSITORY);
        let repository = Repository::lock(store, &fixture.keys, Purpose::Upkeep)?;
        // The backend takes the name of a snapshot file for the ID of its tree.
        let tree = repository.snapshot(&fixture.records()[0].snapshot)?.tree;
        let file = fixture.stored("snapshots").remove(0);
        let alias = file.with_file_name(tree.to_hex().as_str());
        fs::rename(&file, &alias)?;
        let options = PruneOptions::default()
            .instant_delete(true)
            .repack_all(true)
            .max_repack(LimitOption::Unlimited)
            .max_unused(LimitOption::Percentage(0));
        let handle = repository.handle(Chunks::Small)?;
        let pruned = handle.prune_plan(&options).and_then(|plan| handle.prune(&options, plan));
        fs::rename(alias, file)?;
        repository.checked(pruned)
    })
}

#[test]
fn a_prune_keeps_both_a_tree_and_a_file_that_equals_it() {
    let fixture = with_twins();
    assert!(fixture.check().freed_bytes > 25_000);
    fixture.assert_all_restore();
}

#[test]
fn the_prune_of_rustic_core_loses_a_tree_or_a_file_that_equals_it() {
    let fixture = with_twins();
    fixture.assert_all_restore();
    prune_with_rustic(&fixture).unwrap();
    let damaged = fixture.check().damaged_files;
    assert!(damaged == ["/file"] || damaged == ["/directory"], "{damaged:?}");
}

#[test]
fn only_the_prune_of_rustic_core_refuses_a_repository_that_lacks_a_blob() {
    let mut fixture = Fixture::new();
    fixture.keep = 1;
    fixture.write("photo", noise(1, 30_000));
    fixture.back_up();
    fixture.write("photo", noise(2, 60_000));
    fixture.back_up();
    fs::remove_file(fixture.largest_pack()).unwrap();
    assert!(fixture.check().freed_bytes > 25_000);
    let error = prune_with_rustic(&fixture).unwrap_err();
    assert!(error.to_string().contains("is missing in index files"), "{error}");
}

#[test]
fn the_history_is_what_only_the_expendable_snapshots_need() {
    let fixture = Fixture::new();
    let records = [1, 1, 2, 3, 4, 5].map(|seed| {
        fixture.write("photo", noise(seed, 30_000));
        fixture.back_up()
    });
    let expendable = &records[1..3];
    let job = Check {
        repository: REPOSITORY.to_owned(),
        reading: Reading::Nothing,
        prune_budget: Some(u64::MAX),
        expendable: expendable.iter().map(|record| record.snapshot.clone()).collect(),
    };
    let measured = fixture.run(&mut undisturbed, |engine| engine.check(job)).unwrap().history_bytes;
    assert!((25_000..40_000).contains(&measured), "{measured}");
    expendable.iter().for_each(|record| fixture.forget(record));
    assert!(fixture.check().freed_bytes > 25_000);
}

/// Few names and contents, so that both return after they were deleted.
fn change(fixture: &Fixture, random: &mut Random) {
    const NAMES: [&str; 6] = ["a", "b", "d.e", "d/a", "d/b", "d/e/a"];
    let name = random.pick(&NAMES);
    let path = fixture.path(name);
    let other = fixture.path(random.pick(&NAMES));
    fs::create_dir_all(other.parent().unwrap()).unwrap();
    match random.number() % 7 {
        0 | 1 if path.exists() => fs::remove_file(path).unwrap(),
        2 if path.exists() => fs::rename(path, other).unwrap(),
        3 if path.exists() && !other.exists() => fs::hard_link(path, other).unwrap(),
        4 => fixture.write(name, EMPTY_TREE),
        _ => {
            fixture.write(name, noise(random.number() % 3, random.pick(&[0, 900, 65_536, 70_000])))
        }
    }
}

/// Returns `None` if the backup was abandoned.
fn back_up_in_use(fixture: &Fixture, random: &mut Random) -> io::Result<Option<Record>> {
    fixture.run(&mut undisturbed, |engine| {
        fixture.start(&engine)?;
        for _ in 0..random.number() % 3 {
            engine.prepare(random.pick(&[false, true]))?;
            change(fixture, random);
        }
        let destination = fixture.seal(&engine)?;
        change(fixture, random);
        random.pick(&[true, true, true, false]).then(|| engine.publish(destination)).transpose()
    })
}

#[test]
fn random_changes_backups_expiries_and_prunes_match_a_model() {
    let seed = env::var("BRAMBLE_UNIT_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = Random(seed);
    let mut fixture = Fixture::new();
    fixture.keep = 4;
    let mut listed = vec![fixture.back_up()];
    for step in 0..50 {
        println!("seed {seed}, step {step}");
        match random.number() % 8 {
            0 | 1 => listed.extend(back_up_in_use(&fixture, &mut random).unwrap()),
            2 => listed.push(fixture.back_up()),
            3 => {
                let dump = noise(random.number() % 3, random.pick(&[0, 900]));
                listed.push(fixture.try_dump(&mut undisturbed, &dump).unwrap());
            }
            4 if listed.len() > 1 => {
                let position = random.pick(&[0, 1, listed.len() - 1]);
                fixture.forget(&listed.remove(position));
            }
            5 => {
                assert_eq!(fixture.check().damaged_file_count, 0);
                fixture.assert_all_restore();
            }
            _ => (0..3).for_each(|_| change(&fixture, &mut random)),
        }
        listed.drain(..listed.len().saturating_sub(fixture.keep));
        assert_eq!(fixture.records(), listed);
        fixture.assert_restores(listed.last().unwrap());
    }
    fixture.assert_all_restore();
    for record in &listed {
        fixture.forget(record);
    }
    assert_eq!(fixture.check().health.stored_bytes, 0);
}
