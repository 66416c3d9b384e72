//! Damage is found, named and repaired, and a passing fault does not become damage.

use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering},
};

use super::{
    fixture::Fixture,
    proxy::{Fault, is_repeatable, undisturbed, unreadable},
    trees::{flip_bit, noise},
};
use crate::{cipher::hash, jobs::Reading, protocol::Call};

const PHOTO: &str = "/album/photo";
/// An offset in the first encrypted part of a file.
const EARLY: usize = 20;

/// One backup, with a small pack of trees and a large one with the two blobs of a photo.
fn backed_up() -> Fixture {
    let fixture = Fixture::new();
    fixture.write("album/photo", noise(1, 70_000));
    fixture.back_up();
    fixture
}

fn assert_named(fixture: &Fixture, name: &str) {
    let record = fixture.records().remove(0);
    let error = fixture.export(&record).unwrap_err();
    assert!(error.to_string().contains(&format!("{name} is damaged")), "{error}");
    let report = fixture.check();
    assert_eq!(report.damaged_files, [name]);
    assert!(report.health.needs_repair);
    assert_eq!(Vec::from_iter(report.health.damaged), [record.snapshot]);
}

fn assert_intact(fixture: &Fixture) {
    let health = fixture.catalog().unwrap().health().unwrap();
    assert!(health.damaged.is_empty() && !health.needs_repair, "{health:?}");
    for file in ["data", "index", "keys", "snapshots"].map(|kind| fixture.stored(kind)).concat() {
        assert!(file.ends_with(hash(&fs::read(&file).unwrap()).to_hex().as_str()), "{file:?}");
    }
    assert_eq!(fixture.stored("keys").len(), 2);
    fixture.assert_all_restore();
    assert_eq!(fixture.check().damaged_file_count, 0);
}

fn assert_named_and_repaired(fixture: &Fixture, name: &str) {
    assert_named(fixture, name);
    fixture.back_up();
    assert_intact(fixture);
}

#[test]
fn a_flipped_bit_in_data_is_named_and_repaired() {
    let fixture = backed_up();
    flip_bit(&fixture.largest_pack(), EARLY);
    assert_named_and_repaired(&fixture, PHOTO);
}

#[test]
fn a_flipped_bit_in_a_tree_is_named_and_repaired() {
    let fixture = backed_up();
    let data = fixture.largest_pack();
    flip_bit(&fixture.stored("data")[0], EARLY);
    assert_named_and_repaired(&fixture, "/album");
    assert!(data.exists(), "the files below the damaged tree were pruned");
}

#[test]
fn a_missing_pack_is_named_and_repaired() {
    let fixture = backed_up();
    fs::remove_file(fixture.largest_pack()).unwrap();
    assert_named_and_repaired(&fixture, PHOTO);
}

#[test]
fn a_truncated_pack_is_named_and_repaired() {
    let fixture = backed_up();
    let pack = fixture.largest_pack();
    fs::write(&pack, &fs::read(&pack).unwrap()[..68_000]).unwrap();
    assert_named_and_repaired(&fixture, PHOTO);
}

#[test]
fn a_backup_replaces_a_missing_pack_without_a_verification() {
    let fixture = backed_up();
    fs::remove_file(fixture.largest_pack()).unwrap();
    fixture.back_up();
    assert_intact(&fixture);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_damaged_index_key_or_configuration_is_rebuilt_without_the_volume() {
    for kind in ["index", "keys", "config"] {
        for is_missing in [false, true] {
            println!("{kind}, missing: {is_missing}");
            let fixture = backed_up();
            let file = fixture.stored(kind).remove(0);
            match is_missing {
                true => fs::remove_file(file).unwrap(),
                false => flip_bit(&file, EARLY),
            }
            fixture.assert_all_restore();
            fixture.check();
            assert_intact(&fixture);
            fixture.assert_restic_accepts();
        }
    }
}

#[test]
fn a_repository_that_has_lost_all_keys_is_left_alone() {
    let fixture = backed_up();
    for file in fixture.stored("keys") {
        flip_bit(&file, EARLY);
    }
    let files = fixture.stored("");
    let error = fixture.try_backup(&mut undisturbed).unwrap_err();
    assert!(error.to_string().contains("missing or damaged"), "{error}");
    assert_eq!(fixture.stored(""), files);
}

#[test]
fn damage_that_a_restore_has_met_is_repaired_by_the_next_backup() {
    let fixture = backed_up();
    flip_bit(&fixture.largest_pack(), EARLY);
    fixture.export(&fixture.records()[0]).unwrap_err();
    assert!(fixture.catalog().unwrap().health().unwrap().needs_repair);
    fixture.back_up();
    assert_intact(&fixture);
}

#[test]
fn a_damaged_snapshot_file_is_replaced_by_its_second_copy() {
    let fixture = backed_up();
    flip_bit(&fixture.stored("snapshots")[0], EARLY);
    fixture.assert_all_restore();
    fixture.check();
    assert_intact(&fixture);
}

#[test]
fn losing_both_copies_of_a_snapshot_file_costs_only_its_own_backup() {
    let fixture = backed_up();
    flip_bit(&fixture.stored("bramble/backups")[0], EARLY);
    flip_bit(&fixture.stored("snapshots")[0], EARLY);
    assert_named(&fixture, "/");
    fixture.assert_restores(&fixture.back_up());
    fixture.forget(&fixture.records()[0]);
    fixture.check();
    assert_intact(&fixture);
}

#[test]
fn reads_that_start_to_fail_at_any_call_of_a_prune_lose_nothing() {
    let fixture = backed_up();
    for first in 0_usize.. {
        let mut calls = 0;
        let mut outage = |call: &Call| {
            calls += usize::from(is_repeatable(call));
            unreadable(call).filter(|_| calls > first)
        };
        let result = fixture.try_check(&mut outage, Reading::Everything);
        assert_eq!(fixture.check().damaged_file_count, 0, "from call {first}: {result:?}");
        if calls <= first {
            break;
        }
    }
    assert_intact(&fixture);
}

#[test]
fn a_lost_connection_is_never_reported_as_damage() {
    let fixture = backed_up();
    for position in 0_usize.. {
        let mut calls = 0;
        let mut cut = |_: &Call| {
            calls += 1;
            (calls > position).then_some(Fault::Unsent)
        };
        match fixture.try_check(&mut cut, Reading::Everything) {
            Err(error) => assert!(error.to_string().contains("was lost"), "{position}: {error}"),
            Ok(report) => {
                assert!(calls <= position, "the loss of call {position} went unnoticed");
                assert_eq!(report.health.damaged_at, None);
                break;
            }
        }
    }
}

#[test]
fn a_backup_is_not_listed_if_the_end_of_its_repair_drops_its_packs() {
    let fixture = backed_up();
    fs::remove_file(fixture.largest_pack()).unwrap();
    let is_failing = AtomicBool::new(false);
    let mut outage = |call: &Call| unreadable(call).filter(|_| is_failing.load(Ordering::SeqCst));
    let published = fixture.run(&mut outage, |engine| {
        fixture.start(&engine).unwrap();
        let destination = fixture.seal(&engine).unwrap();
        is_failing.store(true, Ordering::SeqCst);
        engine.publish(destination)
    });
    published.unwrap_err();
    assert_eq!(fixture.records().len(), 1);
    fixture.back_up();
    assert_intact(&fixture);
}
