use super::*;

fn staged(counter: u64) -> Staged {
    Staged { version: Version::new(0, 2, 0), counter, slot: Slot::B }
}

fn on_trial() -> Ledger {
    let mut ledger = Ledger { counter: 5, staged: Some(staged(7)), ..Ledger::default() };
    assert_eq!(ledger.begin_trial(1), Some(staged(7)));
    ledger
}

#[test]
fn the_ledger_round_trips_and_a_corrupt_one_is_empty() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(Ledger::read(directory.path()), Ledger::default());
    let ledger = on_trial();
    ledger.write(directory.path()).unwrap();
    assert_eq!(Ledger::read(directory.path()), ledger);
    fs::write(directory.path().join(NAME), b"{\"counter\":").unwrap();
    assert_eq!(Ledger::read(directory.path()), Ledger::default());
}

#[test]
fn a_commit_raises_the_counter() {
    let mut ledger = on_trial();
    assert!(ledger.started(Slot::B, false, 2));
    assert_eq!(ledger.trial.as_ref().map(|trial| trial.starts), Some(1));
    ledger.kept();
    assert_eq!(ledger, Ledger { counter: 7, ..Ledger::default() });
}

#[test]
fn a_trial_of_the_default_slot_counts_as_committed() {
    let mut ledger = on_trial();
    assert!(ledger.started(Slot::B, true, 2));
    assert_eq!(ledger, Ledger { counter: 7, ..Ledger::default() });
}

#[test]
fn a_rollback_is_recorded_with_its_reason() {
    let mut ledger = on_trial();
    assert!(ledger.started(Slot::A, true, 9));
    let failure = ledger.failure.clone().unwrap();
    assert!(failure.reason.contains("fell back to slot a"), "{}", failure.reason);
    assert_eq!((ledger.trial.clone(), ledger.staged.clone(), ledger.counter), (None, None, 5));
    assert!(!ledger.started(Slot::A, true, 10), "reported once");
}
