use super::*;

fn staged(counter: u64) -> Staged {
    Staged { version: Version::new(0, 2, 0), counter, slot: Slot::B }
}

fn on_trial() -> UpdateHistory {
    let mut history =
        UpdateHistory { counter: 5, staged: Some(staged(7)), ..UpdateHistory::default() };
    assert_eq!(history.begin_trial(1), Some(staged(7)));
    history
}

#[test]
fn the_history_round_trips_and_a_corrupt_one_is_empty() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(UpdateHistory::read(directory.path()), UpdateHistory::default());
    let history = on_trial();
    history.write(directory.path()).unwrap();
    assert_eq!(UpdateHistory::read(directory.path()), history);
    fs::write(directory.path().join(NAME), b"{\"counter\":").unwrap();
    assert_eq!(UpdateHistory::read(directory.path()), UpdateHistory::default());
}

#[test]
fn a_commit_raises_the_counter() {
    let mut history = on_trial();
    assert!(history.started(Slot::B, false, 2));
    assert_eq!(history.trial.as_ref().map(|trial| trial.starts), Some(1));
    history.mark_committed();
    assert_eq!(history, UpdateHistory { counter: 7, ..UpdateHistory::default() });
}

#[test]
fn a_trial_of_the_default_slot_counts_as_committed() {
    let mut history = on_trial();
    assert!(history.started(Slot::B, true, 2));
    assert_eq!(history, UpdateHistory { counter: 7, ..UpdateHistory::default() });
}

#[test]
fn a_rollback_is_recorded_with_its_reason() {
    let mut history = on_trial();
    assert!(history.started(Slot::A, true, 9));
    let failure = history.failure.clone().unwrap();
    assert!(failure.reason.contains("fell back to slot a"), "{}", failure.reason);
    assert_eq!((history.trial.clone(), history.staged.clone(), history.counter), (None, None, 5));
    assert!(!history.started(Slot::A, true, 10), "reported once");
}
