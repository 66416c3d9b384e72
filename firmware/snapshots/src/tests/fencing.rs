//! A repository has one writer.

use std::{collections::BTreeMap, fs, io, path::PathBuf};

use super::{
    fixture::Fixture,
    proxy::{Rule, is_change, undisturbed},
    trees::{mirror, scratch},
};
use crate::{jobs::Reading, protocol::Call, records::PENDING};

/// Leaves out markers, which need no lock and list nothing.
fn contents(fixture: &Fixture) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = fixture.stored("");
    files.retain(|file| !file.to_string_lossy().ends_with(PENDING));
    files.into_iter().map(|file| (file.clone(), fs::read(file).unwrap())).collect()
}

/// Repeats `operation`, and lets a whole backup overtake each of its changes in turn.
fn displace(fixture: &Fixture, operation: impl Fn(Rule<'_>) -> io::Result<()>) {
    let saved = scratch();
    mirror(fixture.target.path(), saved.path());
    for position in 0_usize.. {
        mirror(saved.path(), fixture.target.path());
        let mut positions = 0_usize..;
        let mut left = None;
        let result = operation(&mut |call: &Call| {
            if is_change(call) && positions.next() == Some(position) {
                fixture.back_up();
                left = Some(contents(fixture));
            }
            None
        });
        let Some(left) = left else {
            result.unwrap();
            assert!(position > 3, "the operation makes only {position} changes");
            return;
        };
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::ResourceBusy, "change {position}");
        assert!(contents(fixture) == left, "change {position} has taken effect");
        fixture.assert_all_restore();
    }
}

#[test]
fn a_displaced_backup_changes_nothing() {
    let mut fixture = Fixture::new();
    fixture.keep = 1;
    fixture.write("photo", "photo");
    displace(&fixture, |rule| fixture.try_backup(rule).map(drop));
}

#[test]
fn a_displaced_prune_does_not_delete_what_is_needed_again() {
    let fixture = Fixture::new();
    fixture.write("returned", fixture.waste_space());
    displace(&fixture, |rule| fixture.try_check(rule, Reading::Nothing).map(drop));
}

#[test]
fn a_prune_gives_way_to_a_running_backup() {
    let fixture = Fixture::new();
    fixture.write("photo", "photo");
    let record = fixture.run(&mut undisturbed, |engine| {
        fixture.start(&engine)?;
        let error = fixture.try_check(&mut undisturbed, Reading::Nothing).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ResourceBusy);
        engine.publish(fixture.seal(&engine)?)
    });
    fixture.assert_restores(&record.unwrap());
}
