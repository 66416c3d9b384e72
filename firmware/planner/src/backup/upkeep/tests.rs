use super::*;

const NOW: u64 = 1_000 * DAY;

fn verified(at: u64) -> Facts {
    Facts { backups: 5, verified_at: Some(at), is_tiered: true, ..Facts::default() }
}

#[test]
fn a_slice_is_due_at_first_and_then_daily() {
    let chore = |facts: Facts| Findings::default().chore(&facts, NOW);
    assert_eq!(chore(Facts { backups: 1, ..Facts::default() }), Some(Chore::ReadSlice));
    assert_eq!(chore(verified(NOW - HOUR)), None);
    assert_eq!(chore(verified(NOW - 23 * HOUR)), Some(Chore::ReadSlice));
    assert_eq!(chore(verified(NOW + 300 * DAY)), Some(Chore::ReadSlice));
    assert!(TargetUpkeep::default().interval().as_secs() > DAY);
}

#[test]
fn an_interrupted_first_backup_keeps_its_packs_for_days() {
    let idle = |days: u64| Facts { idle_time: Duration::from_secs(days * DAY), ..Facts::default() };
    assert_eq!(Findings::default().chore(&idle(2), NOW), None);
    assert_eq!(Findings::default().chore(&idle(8), NOW), Some(Chore::Prune));
}

#[test]
fn damage_that_a_backup_found_is_named_once_and_ends_with_its_repair() {
    let damaged = Facts { damage: Some(Damage::default()), ..verified(NOW) };
    let mut findings = Findings::default();
    findings.observe(&damaged, NOW);
    assert_eq!(findings.chore(&damaged, NOW), Some(Chore::NameFiles));
    findings.files.push("/photo".to_owned());
    findings.observe(&damaged, NOW);
    assert_eq!(findings.chore(&damaged, NOW), None);
    findings.observe(&verified(NOW), NOW);
    assert_eq!(findings, Findings::default());
}

#[test]
fn failures_are_retried_and_end_when_any_node_succeeds() {
    let facts = verified(NOW - DAY);
    let mut findings = Findings::default();
    for attempt in 0..3 {
        let now = NOW + attempt * HOUR;
        findings.observe(&facts, now);
        assert_eq!(findings.chore(&facts, now), Some(Chore::ReadSlice));
        findings.fail("I/O error".to_owned(), now);
        assert_eq!(findings.chore(&facts, now + 60), None);
        assert_eq!(findings.failure.as_ref().unwrap().is_persistent(), attempt == 2);
    }
    findings.observe(&verified(NOW + DAY), NOW + DAY);
    assert!(findings.is_empty());
}

#[test]
fn backups_are_given_up_only_if_that_ends_a_shortage() {
    let room = |free: u64| Room { used: 1_000 - free, free, reserve: 100 };
    assert_eq!(room(150).next_to_thin(0, &[500]), None);
    assert_eq!(room(140).next_to_thin(0, &[0, 8, 4]), Some(1));
    assert_eq!(room(140).next_to_thin(0, &[0, 0]), None);
    assert_eq!(room(10).next_to_thin(0, &[60, 60]), None);
    assert_eq!(room(200).next_to_thin(100, &[60]), Some(0));
    assert_eq!(room(200).prune_budget(), 100);

    let target = TargetUpkeep::default();
    assert!(target.may_thin(&verified(NOW), NOW));
    assert!(!target.may_thin(&Facts { is_tiered: false, ..verified(NOW) }, NOW));
    assert!(!target.may_thin(&Facts { damage: Some(Damage::default()), ..verified(NOW) }, NOW));
    let futile = TargetUpkeep { futile_at: Some(NOW - DAY), ..target };
    assert!(!futile.may_thin(&verified(NOW), NOW));
}
