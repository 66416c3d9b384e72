//! Wherever an operation is interrupted, every listed backup restores, and the next one succeeds.

use std::{collections::BTreeSet, io, path::PathBuf};

use super::{
    fixture::Fixture,
    proxy::{Fault, Rule, is_change, is_repeatable, undisturbed},
    trees::{flip_bit, mirror, noise, populate, scratch},
};
use crate::{jobs::Reading, protocol::Call};

/// What an operation has left, apart from the random names of new files.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct State {
    files: Vec<PathBuf>,
    damaged_backups: usize,
    needs_repair: bool,
}

impl State {
    fn of(fixture: &Fixture, original: &[PathBuf]) -> Self {
        let mut files = fixture.stored("");
        for file in files.iter_mut().filter(|file| !original.contains(file)) {
            let is_pack = file.starts_with(fixture.repository().join("data"));
            let extension = file.extension().unwrap_or_default().to_owned();
            *file = file.ancestors().nth(1 + usize::from(is_pack)).unwrap().join(extension);
        }
        files.sort();
        let health = fixture.catalog().map(|catalog| catalog.health().unwrap()).unwrap_or_default();
        Self { files, damaged_backups: health.damaged.len(), needs_repair: health.needs_repair }
    }
}

/// A connection that ends at a read leaves the same files as one that ends before the next change.
fn faults_of(call: &Call) -> &'static [Fault] {
    match call {
        Call::Lock(_) | Call::Remove(_) => &[Fault::Unsent, Fault::Unanswered, Fault::Failed],
        _ if is_change(call) => &[Fault::Unsent, Fault::Torn, Fault::Unanswered, Fault::Failed],
        _ => &[Fault::Failed],
    }
}

/// Repeats `operation` with each fault at each call, and calls `verify` for each distinct state.
fn interrupt(
    fixture: &Fixture,
    operation: impl Fn(Rule<'_>) -> io::Result<()>,
    verify: impl Fn(&Fixture),
) {
    let saved = scratch();
    mirror(fixture.target.path(), saved.path());
    let original = fixture.stored("");
    let backups_before = fixture.records().len();
    let mut plan = Vec::new();
    operation(&mut |call: &Call| {
        plan.extend(is_repeatable(call).then(|| faults_of(call)));
        None
    })
    .unwrap();
    let sequences = || Vec::from_iter(fixture.records().iter().map(|record| record.sequence));
    let completed = sequences();
    let mut seen = BTreeSet::from([State::of(fixture, &original)]);
    verify(fixture);
    for (position, faults) in plan.into_iter().enumerate() {
        for &fault in faults {
            mirror(saved.path(), fixture.target.path());
            let mut positions = 0_usize..;
            let result = operation(&mut |call: &Call| {
                (is_repeatable(call) && positions.next() == Some(position)).then(|| {
                    println!("{fault:?} at call {position}: {call:?}");
                    fault
                })
            });
            assert!(fixture.records().len() >= backups_before, "a backup has expired too early");
            if result.is_ok() {
                assert_eq!(sequences(), completed);
            }
            if seen.insert(State::of(fixture, &original)) {
                verify(fixture);
            } else if result.is_ok() {
                // A tolerated error could change what the files hold without changing their number.
                fixture.assert_restores(fixture.records().last().unwrap());
            }
        }
    }
    assert!(seen.len() > 3, "the operation has only {} states", seen.len());
}

fn assert_usable(fixture: &Fixture) {
    for record in fixture.records() {
        fixture.assert_restores(&record);
        fixture.assert_restic_restores(&record);
    }
    if fixture.repository().join("config").exists() {
        fixture.assert_restic_accepts();
    } else {
        assert!(fixture.stored("data").is_empty());
    }
    fixture.assert_restores(&fixture.back_up());
}

fn populated() -> Fixture {
    let fixture = Fixture::new();
    populate(fixture.volume.path());
    fixture
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_first_backup_can_be_interrupted_at_every_call() {
    let fixture = populated();
    interrupt(&fixture, |rule| fixture.try_backup(rule).map(drop), assert_usable);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_backup_with_two_passes_and_expiry_can_be_interrupted_at_every_call() {
    let mut fixture = populated();
    fixture.keep = 1;
    fixture.back_up();
    let operation = |rule: Rule<'_>| {
        fixture.write("early", "from the first pass");
        fixture.write("late", "outdated");
        fixture.run(rule, |engine| {
            fixture.start(&engine)?;
            fixture.write("late", "from the second pass");
            engine.publish(fixture.seal(&engine)?).map(drop)
        })
    };
    interrupt(&fixture, operation, assert_usable);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_dump_can_be_interrupted_at_every_call() {
    let fixture = Fixture::new();
    fixture.try_dump(&mut undisturbed, b"earlier rows").unwrap();
    interrupt(&fixture, |rule| fixture.try_dump(rule, b"later rows").map(drop), assert_usable);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_change_of_key_can_be_interrupted_at_every_call() {
    let mut fixture = populated();
    fixture.back_up();
    fixture.keys.current = Some("recovery key".to_owned());
    interrupt(&fixture, |rule| fixture.try_backup(rule).map(drop), assert_usable);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_prune_that_repacks_can_be_interrupted_at_every_call() {
    let fixture = populated();
    fixture.waste_space();
    let wasteful = fixture.largest_pack();
    interrupt(
        &fixture,
        |rule| fixture.try_check(rule, Reading::Nothing).map(drop),
        |fixture| {
            assert_usable(fixture);
            assert_eq!(fixture.check().damaged_file_count, 0);
            assert!(!wasteful.exists());
            fixture.assert_all_restore();
        },
    );
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_repair_can_be_interrupted_at_every_call() {
    let fixture = populated();
    fixture.write("photo", noise(1, 30_000));
    let damaged = fixture.back_up();
    flip_bit(&fixture.largest_pack(), 15_000);
    let operation = |rule: Rule<'_>| {
        fixture.try_check(&mut *rule, Reading::Everything)?;
        fixture.try_backup(rule).map(drop)
    };
    interrupt(&fixture, operation, |fixture| {
        for record in fixture.records().iter().filter(|record| **record != damaged) {
            fixture.assert_restores(record);
            fixture.assert_restic_restores(record);
        }
        fixture.check();
        fixture.back_up();
        fixture.assert_all_restore();
        fixture.assert_restic_restores(&damaged);
        fixture.assert_restic_accepts();
    });
}
