use std::time::Duration;

use bramble_cluster::{
    BACKUP_LABEL, BACKUP_TARGET_LABEL, BackupHistory, BackupKind, BackupName, BackupRule, Labels,
    Retention, Timestamp, VolumeId,
};
use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};

use super::{
    schedule::{CLOCK_TOLERANCE, GRACE, RETRY_MAX},
    *,
};

const MINUTE: Duration = Duration::from_secs(60);

fn rule(schedule: &str, target: &str) -> BackupRule {
    let labels = [(BACKUP_LABEL, schedule), (BACKUP_TARGET_LABEL, target)];
    let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
    BackupRule::of(&labels.into()).unwrap().unwrap()
}

fn rules() -> impl Strategy<Value = BackupRule> {
    let schedules = vec!["*/20 * * * *", "@hourly", "0 3 * * *", "@weekly", "@monthly", "@yearly"];
    select(schedules).prop_map(|schedule| rule(schedule, "/backups"))
}

fn times() -> impl Strategy<Value = Timestamp> {
    (0..40_000_000_u64).prop_map(|minutes| Timestamp::from_millis(minutes * 60_000))
}

fn succeeded(rule: &BackupRule, at: Timestamp) -> BackupHistory {
    let mut history = BackupHistory::default();
    record_attempt(&mut history, rule, Ok(("file".to_owned(), 1)), at);
    history
}

fn name(volume: u128, sequence: u64, taken_at: Timestamp) -> BackupName {
    let volume = Some(VolumeId::from_random(volume));
    BackupName { stem: "db".to_owned(), taken_at, volume, sequence, kind: BackupKind::Files }
}

fn listing(names: &[BackupName]) -> Listing {
    Listing {
        sizes: names.iter().map(|name| (name.to_string(), 1)).collect(),
        ..Listing::default()
    }
}

fn candidates(names: &[BackupName]) -> Vec<Candidate> {
    names
        .iter()
        .map(|name| Candidate {
            name: name.clone(),
            location: String::new(),
            bytes: 1,
            is_rolled_back: false,
            is_orphaned: false,
            is_snapshot: false,
            is_damaged: false,
        })
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 128,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn missed_runs_are_made_up_exactly_once(rule in rules(), at in times(), off in 0..900_000_u32) {
        let mut history = succeeded(&rule, at);
        let missed = rule.schedule.next(at).unwrap();
        let just_before = Timestamp::from_millis(missed.as_millis() - 1);
        prop_assert!(!is_due(&rule, &history, just_before));
        let back = missed + MINUTE * off;
        prop_assert!(is_due(&rule, &history, back));
        prop_assert_eq!(is_overdue(&rule, &history, back), MINUTE * off > GRACE);
        record_attempt(&mut history, &rule, Ok(("file".to_owned(), 1)), back);
        let soon = back + MINUTE / 2;
        prop_assert!(!is_due(&rule, &history, soon) && !is_overdue(&rule, &history, soon));
    }

    #[test]
    fn a_record_from_the_future_does_not_stop_backups(
        rule in rules(), now in times(), ahead in 1..900_000_u32,
    ) {
        let history = succeeded(&rule, now + CLOCK_TOLERANCE + MINUTE * ahead);
        prop_assert!(is_due(&rule, &history, now));
        prop_assert!(!is_due(&rule, &succeeded(&rule, now + MINUTE), now));
    }

    #[test]
    fn failures_are_retried_and_become_overdue(rule in rules(), at in times(), count in 2..40) {
        let mut history = succeeded(&rule, at);
        let mut now = rule.schedule.next(at).unwrap();
        for _ in 0..count {
            record_attempt(&mut history, &rule, Err("disk full".to_owned()), now);
            prop_assert!(!is_due(&rule, &history, now));
            now = now + RETRY_MAX;
            prop_assert!(is_due(&rule, &history, now));
        }
        prop_assert!(is_overdue(&rule, &history, now));
        prop_assert_eq!(history.succeeded_at, Some(at));
    }

    #[test]
    fn volumes_of_one_name_keep_their_own_newest_backups_under_any_clock(
        runs in vec((0..3_u128, times()), 1..40), keep in 1..5_usize,
    ) {
        let legacy = BackupName::parse("db-20261222T0300Z.tar.gz").unwrap();
        let (mut stored, mut made) = (vec![legacy.clone()], Vec::new());
        for (volume, clock) in runs {
            let id = VolumeId::from_random(volume);
            let new = name(volume, next_sequence(&stored, id), clock);
            prop_assert!(!made.contains(&new));
            made.push(new.clone());
            stored.push(new.clone());
            let deleted = listing(&stored).expired(id, Retention::Last(keep));
            stored.retain(|name| !deleted.contains(&name.to_string()));
            let chosen = latest(&candidates(&stored), id, &Lineage::default());
            prop_assert_eq!(&stored[chosen.unwrap()], &new);
        }
        prop_assert!(stored.contains(&legacy));
        for id in (0..3).map(VolumeId::from_random) {
            let is_own = |name: &&BackupName| name.volume == Some(id);
            let expected = made.iter().rev().filter(is_own).take(keep);
            prop_assert!(stored.iter().rev().filter(is_own).eq(expected));
        }
    }

    #[test]
    fn every_volume_has_a_file_name_that_parses(
        volume in "[a-z/].{0,300}", id: u128, sequence: u64, at in times(),
    ) {
        let name = BackupName { stem: BackupName::stem_of(&volume), ..name(id, sequence, at) };
        let file = name.to_string();
        prop_assert!(file.len() < 240 && name.is_named(&volume));
        prop_assert_eq!(BackupName::parse(&file), Some(name));
    }
}

#[test]
fn other_files_are_not_backups() {
    for file in ["../db-20261222T0300Z.tar.gz", "db-20261222T0300Z.sh.gz", "db-x.tar.gz", "db"] {
        assert_eq!(BackupName::parse(file), None, "{file}");
    }
}

#[test]
fn a_new_volume_or_target_is_backed_up_at_once() {
    let (old, new, now) = (rule("@daily", "/a"), rule("@daily", "/b"), Timestamp::default());
    assert!(is_due(&old, &BackupHistory::default(), now));
    assert!(is_due(&new, &succeeded(&old, now), now));
}

#[test]
fn a_restored_volume_inherits_its_backup_until_it_has_its_own() {
    let (id, at) = (VolumeId::from_random, Timestamp::from_millis);
    let mut stored = vec![name(1, 1, at(0)), name(1, 2, at(1_000)), name(99, 9, at(9_000))];
    let mut labels = Labels::new();
    assert_eq!(latest(&candidates(&stored), id(2), &Lineage::of(&labels)), None);
    for lost in 1..20 {
        // The administrator chose the older backup, and the newer one must not take its place.
        Lineage::extend(&mut labels, Some(id(lost)), Some(&stored[0]));
        assert_eq!(latest(&candidates(&stored), id(lost + 1), &Lineage::of(&labels)), Some(0));
    }
    stored.push(name(20, 1, at(0)));
    assert_eq!(latest(&candidates(&stored), id(20), &Lineage::of(&labels)), Some(3));
}

#[test]
fn stack_retention_keeps_shared_files_and_the_backups_of_lost_volumes() {
    let file = |volume, sequence| name(volume, sequence, Timestamp::default());
    let backups = [
        ("shop", file(1, 1), "old"),
        ("shop", file(2, 1), "unused"),
        ("shop", file(2, 2), "old"),
        ("blog", file(2, 2), "new"),
        ("shop", file(2, 3), "new"),
    ];
    let records =
        Vec::from_iter(backups.iter().zip(1..).map(|((stack, volume, image), sequence)| {
            let files = [volume.to_string(), (*image).to_owned()].into();
            StackRecord {
                manifest: format!("m{sequence}"),
                stack: (*stack).to_owned(),
                sequence,
                files,
            }
        }));
    let stored = [file(1, 1), file(2, 1), file(2, 2), file(2, 3)];
    let mut directory = Listing { records, ..listing(&stored) };
    let expired = |keep| directory.expired_of_stack("shop", Retention::Last(keep));
    assert_eq!(expired(1), ["m3", "m2", &file(2, 1).to_string(), "unused"]);
    assert_eq!(expired(3), [""; 0]);
    directory.sizes.insert(file(2, 1).to_string(), 9_000);
    assert_eq!(directory.expired_of_stack("shop", Retention::Last(1)), ["m3"]);
}

#[test]
fn archives_that_were_numbered_without_the_snapshots_rank_by_their_time() {
    let volume = VolumeId::from_random(1);
    let at = |seconds: u64| Timestamp::from_millis(seconds * 1_000);
    let mut names = vec![name(1, 40, at(10)), name(1, 1, at(20)), name(1, 2, at(30))];
    let latest_in = |names: &[BackupName]| {
        let mut stored = candidates(names);
        stored.iter_mut().for_each(|file| file.is_snapshot = file.name.sequence >= 40);
        latest(&stored, volume, &Lineage::default())
    };
    assert_eq!(latest_in(&names), Some(2));
    // The second case is a clock that went back.
    for now in [at(40), at(5)] {
        names.truncate(3);
        let sequence = snapshot_sequence_min(&names[1..], volume, now).max(41);
        assert_eq!(sequence == 41, now == at(40));
        names.push(name(1, sequence, now));
        assert_eq!(latest_in(&names), Some(3));
        let snapshots = [names[0].to_string(), names[3].to_string()].into();
        let directory = Listing { snapshots, ..listing(&names) };
        assert_eq!(directory.expired(volume, Retention::Last(3)), [names[0].to_string()]);
    }
}
