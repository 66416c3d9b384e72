use bramble_cluster::{
    BackupHistory, BackupKind, BackupName, Labels, NodeId, OperationId, Timestamp, VolumeId,
    operation::{Operation, Phase, Restore, RestorePart, RestoreSource, Update, Work},
};

use super::{Choice, choose_file, newer_shared_backup};
use crate::backup::{
    rollbacks::{ROLLED_BACK_KEY, Rollbacks, needs_backup},
    selection::{Candidate, Lineage, latest},
};

const CURRENT: u128 = 2;

fn at(seconds: u64) -> Timestamp {
    Timestamp::from_millis(seconds * 1_000)
}

fn file(volume: u128, sequence: u64, seconds: u64, bytes: u64) -> Candidate {
    let name = BackupName {
        stem: "db".to_owned(),
        taken_at: at(seconds),
        volume: Some(VolumeId::from_random(volume)),
        sequence,
        kind: BackupKind::Files,
    };
    let is_orphaned = volume != CURRENT;
    Candidate {
        name,
        location: String::new(),
        bytes,
        is_rolled_back: false,
        is_orphaned,
        is_snapshot: false,
        is_damaged: false,
    }
}

fn default_of(stored: &[Candidate], labels: &Labels) -> Result<Choice, String> {
    let lineage = Lineage::of(labels);
    let newest = latest(stored, VolumeId::from_random(CURRENT), &lineage);
    choose_file(stored, "db", newest, &lineage).map(Option::unwrap)
}

fn part(source: RestoreSource) -> RestorePart {
    let existing = Some(VolumeId::from_random(CURRENT));
    RestorePart { name: "db".to_owned(), existing, source, ..RestorePart::default() }
}

/// Rejects the data between the seconds 10 and 20.
fn rollback() -> Operation {
    let work = Update {
        checkpoint: OperationId::from_random(7),
        parts: vec![part(RestoreSource::Checkpoint([].into()))],
        taken_at: at(10),
        ..Update::default()
    };
    Operation {
        work: Work::Update(Box::new(work)),
        phase: Phase::Finished,
        created_at: at(20),
        ..Operation::default()
    }
}

#[test]
fn only_the_first_backup_of_a_volume_that_started_empty_needs_a_choice() {
    let mut labels = Labels::new();
    let old = file(1, 5, 1, 9_000);
    let first = file(CURRENT, 1, 2, 100);
    let refusal = default_of(&[old.clone(), first.clone()], &labels).unwrap_err();
    assert!(refusal.contains(&format!("earlier data with --backup {}", old.name)), "{refusal}");
    for filled in [file(CURRENT, 2, 3, 100), file(CURRENT, 1, 2, 9_000)] {
        let choice = default_of(&[old.clone(), filled], &labels).unwrap();
        assert_eq!((choice.index, choice.warnings.len()), (1, 1));
    }
    let accepted = Ok(Choice { index: 1, warnings: Vec::new() });
    let sibling = Candidate { is_orphaned: false, ..old.clone() };
    assert_eq!(default_of(&[sibling, first.clone()], &labels), accepted);
    Lineage::extend(&mut labels, None, Some(&old.name));
    assert_eq!(default_of(&[old, first], &labels), accepted);
}

#[test]
fn the_backup_of_a_rejected_revision_is_never_the_default() {
    let rollbacks = Rollbacks::among([rollback()].iter());
    let stored = [5, 15, 25].map(|seconds| {
        let found = file(CURRENT, seconds, seconds, 100);
        Candidate { is_rolled_back: rollbacks.rejects_file(&found.name), ..found }
    });
    let labels = Labels::new();
    assert_eq!(default_of(&stored, &labels), Ok(Choice { index: 2, warnings: Vec::new() }));
    let choice = default_of(&stored[..2], &labels).unwrap();
    assert_eq!((choice.index, choice.warnings.len()), (0, 1));
    assert!(default_of(&stored[1..2], &labels).unwrap_err().contains("rolled back"));
    assert!(!rollbacks.rejects_file(&file(1, 1, 15, 100).name));
}

#[test]
fn a_failed_or_undone_rollback_rejects_nothing() {
    let rejects = |operations: &[Operation]| {
        Rollbacks::among(operations.iter()).rejects_file(&file(CURRENT, 1, 15, 100).name)
    };
    let undo = |checkpoint: u128| {
        let key = format!("{}-0", OperationId::from_random(checkpoint));
        let parts = vec![part(RestoreSource::Trash { key, holder: NodeId::default() })];
        Operation { work: Work::Restore(Restore { parts, ..Restore::default() }), ..rollback() }
    };
    assert!(rejects(&[rollback(), undo(8)]));
    assert!(!rejects(&[rollback(), undo(7)]));
    assert!(!rejects(&[Operation { error: Some("cancelled".to_owned()), ..rollback() }]));
}

#[test]
fn each_undo_in_a_chain_reverses_the_one_before() {
    let mut operations = vec![rollback()];
    for step in 0..4_u64 {
        let undone = 7 + u128::from(step);
        let key = format!("{}-0", OperationId::from_random(undone));
        let parts = vec![part(RestoreSource::Trash { key, holder: NodeId::default() })];
        operations.push(Operation {
            id: OperationId::from_random(undone + 1),
            work: Work::Restore(Restore { parts, ..Restore::default() }),
            created_at: at(30 + 10 * step),
            ..rollback()
        });
        let rollbacks = Rollbacks::among(operations.iter());
        let rejected = [15, 25, 35, 45]
            .map(|seconds| rollbacks.rejects_file(&file(CURRENT, 1, seconds, 100).name));
        let stands = step % 2 == 1;
        assert_eq!(rejected, [stands, false, stands, false], "step {step}");
    }
}

#[test]
fn the_newest_usable_backup_of_shared_data_is_named() {
    let rejected = Candidate { is_rolled_back: true, ..file(CURRENT, 3, 3, 100) };
    let stored = [file(CURRENT, 1, 1, 100), file(CURRENT, 2, 2, 100), rejected, file(1, 1, 4, 100)];
    let warning = newer_shared_backup(&stored, "db", &stored[0].name, None).unwrap();
    assert!(warning.contains(&format!("restore db --backup {} --stop", stored[1].name)));
    assert_eq!(newer_shared_backup(&stored, "db", &stored[1].name, None), None);
    assert!(newer_shared_backup(&stored, "db", &stored[1].name, stored[3].name.volume).is_some());
}

#[test]
fn a_rollback_makes_one_backup_due() {
    let rule = Labels::from([(ROLLED_BACK_KEY.to_owned(), "20000".to_owned())]);
    let is_due = |attempted: u64, now: u64| {
        let history =
            BackupHistory { attempted_at: Some(at(attempted)), ..BackupHistory::default() };
        needs_backup(&rule, &history, at(now))
    };
    assert_eq!([is_due(15, 19), is_due(15, 21), is_due(21, 22)], [false, true, false]);
}

#[test]
fn only_a_larger_snapshot_than_the_earlier_snapshot_shows_that_a_volume_was_filled() {
    let snapshot = |found: Candidate| Candidate { is_snapshot: true, ..found };
    let old = |bytes: u64| file(1, 5, 1, bytes);
    let new = |bytes: u64| file(CURRENT, 1, 2, bytes);
    for stored in [
        [old(9_000), snapshot(new(40_000))],
        [snapshot(old(5)), new(147)],
        [snapshot(old(0)), snapshot(new(0))],
    ] {
        assert!(default_of(&stored, &Labels::new()).unwrap_err().contains("may be empty"));
    }
    let filled = [snapshot(old(5)), snapshot(new(6))];
    assert_eq!(default_of(&filled, &Labels::new()).unwrap().index, 1);
}

#[test]
fn neither_a_damaged_backup_nor_an_older_one_is_the_default() {
    let mut stored = [1, 2, 3].map(|number| file(CURRENT, number, number, 100));
    stored[1].is_damaged = true;
    let labels = Labels::new();
    assert_eq!(default_of(&stored, &labels), Ok(Choice { index: 2, warnings: Vec::new() }));
    let refusal = default_of(&stored[..2], &labels).unwrap_err();
    assert!(refusal.contains(&format!("--backup {}", stored[0].name)), "{refusal}");
    assert!(default_of(&stored[1..2], &labels).unwrap_err().contains("no intact one"));
}
