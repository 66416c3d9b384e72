use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

use super::*;
use crate::backup::order::next_sequence;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;
const LARGE: u64 = 100 << 20;

/// A target directory, to which retention applies after each backup.
struct Target {
    listing: Listing,
    keep: Retention,
    writes_snapshots: bool,
}

fn id(volume: u128) -> VolumeId {
    VolumeId::from_random(volume)
}

impl Target {
    fn new(keep: Retention) -> Self {
        Self { listing: Listing::default(), keep, writes_snapshots: true }
    }

    fn add(&mut self, volume: u128, seconds: u64, bytes: u64, kind: BackupKind) -> String {
        let name = BackupName {
            stem: "db".to_owned(),
            taken_at: Timestamp::from_millis(seconds * 1_000),
            volume: Some(id(volume)),
            sequence: next_sequence(&self.listing.history(id(volume)), id(volume)),
            kind,
        };
        let file = name.to_string();
        self.listing.sizes.insert(file.clone(), bytes);
        if self.writes_snapshots {
            self.listing.snapshots.insert(file.clone());
        }
        file
    }

    fn back_up(&mut self, volume: u128, seconds: u64, bytes: u64) -> String {
        let file = self.add(volume, seconds, bytes, BackupKind::Files);
        self.delete(self.listing.expired(id(volume), self.keep));
        file
    }

    /// Backs up volumes 1 and 2. The clock of the second is ten minutes ahead.
    fn back_up_stack(&mut self, seconds: u64, bytes: u64) {
        let files = [self.back_up(1, seconds, bytes), self.back_up(2, seconds + 600, LARGE)].into();
        self.add_manifest(files);
    }

    fn add_manifest(&mut self, files: BTreeSet<String>) {
        let sequence = self.sequences(1)[0];
        let manifest = format!("m{sequence}");
        self.listing.records.push(StackRecord {
            manifest,
            stack: "shop".to_owned(),
            sequence,
            files,
        });
        self.delete(self.listing.expired_of_stack("shop", self.keep));
    }

    fn delete(&mut self, files: Vec<String>) {
        for file in files {
            self.listing.sizes.remove(&file);
            self.listing.records.retain(|record| record.manifest != file);
            assert!(self.listing.records.iter().all(|record| !record.files.contains(&file)));
        }
    }

    fn sequences(&self, volume: u128) -> Vec<u64> {
        self.listing.history(id(volume)).iter().map(|name| name.sequence).collect()
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 8,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_stack_and_its_volumes_keep_the_same_moments(
        steps in vec(prop_oneof![0..HOUR, 0..9 * DAY], 30..40),
    ) {
        let mut target = Target::new("4h,3d,2w,2m".parse().unwrap());
        let mut now = 0;
        for step in steps {
            now += step;
            target.back_up_stack(now, LARGE);
            let records = target.listing.records.iter().rev();
            let moments = Vec::from_iter(records.map(|record| record.sequence));
            prop_assert!(moments.len() <= target.keep.count());
            prop_assert_eq!(&target.sequences(1), &moments);
            prop_assert_eq!(&target.sequences(2), &moments);
        }
    }

    #[test]
    fn a_wrong_clock_costs_at_most_one_backup_of_each_tier(
        hour in prop_oneof![0..9_600_u64, 0..900_000_u64],
    ) {
        let mut target = Target::new(Retention::TIERED);
        for day in (0..400).step_by(8) {
            target.back_up(1, day * DAY, LARGE);
        }
        let before = target.sequences(1);
        for second in 0..30 {
            target.back_up(1, hour * HOUR + second, LARGE);
        }
        let after = target.sequences(1);
        prop_assert!(after.starts_with(&[80, 79, 78]));
        prop_assert!(before.iter().filter(|sequence| !after.contains(sequence)).count() <= 4);
    }
}

#[test]
fn tiers_reach_back_a_year_and_dumps_do_not_displace_files() {
    let mut target = Target::new(Retention::TIERED);
    for hour in (0..400 * 24).step_by(24).chain(400 * 24..402 * 24) {
        target.add(1, hour * HOUR, LARGE, BackupKind::Dump);
        target.add(1, hour * HOUR, LARGE, BackupKind::Files);
    }
    target.delete(target.listing.expired(id(1), target.keep));
    let days = [61, 92, 122, 153, 183, 214, 244, 274, 305, 335, 366, 375, 382, 389];
    let daily = days.into_iter().chain(395..401).map(|day: u64| day * 24);
    let expected = Vec::from_iter(daily.chain(401 * 24..402 * 24));
    for kind in [BackupKind::Files, BackupKind::Dump] {
        let kept = target.listing.history(id(1)).into_iter().rev().filter(|name| name.kind == kind);
        let hours = kept.map(|name| name.taken_at.as_millis() / 1_000 / HOUR);
        assert_eq!(Vec::from_iter(hours), expected);
    }
}

#[test]
fn archives_are_phased_out_within_a_week_of_snapshots() {
    let mut target = Target::new(Retention::TIERED);
    let mut archives = Vec::new();
    for day in 0..15 {
        target.writes_snapshots = day >= 7;
        target.back_up_stack(day * DAY, LARGE);
        archives.push(target.sequences(1).into_iter().filter(|sequence| *sequence <= 7).count());
    }
    assert_eq!(archives, [1, 2, 3, 4, 5, 6, 7, 7, 6, 5, 4, 3, 2, 1, 0]);
}

#[test]
fn thinning_takes_the_oldest_and_spares_the_newest_and_the_outsized() {
    let mut target = Target::new(Retention::TIERED);
    for hour in 0..8 {
        target.back_up_stack(hour * HOUR, if hour == 0 { 9_000 } else { 100 });
    }
    assert_eq!(target.listing.expendable(id(1), 3).len(), 4);
    for expected in [&[8, 7, 6, 5, 1][..], &[8, 7, 6, 1]] {
        target.delete(target.listing.thinned(id(1), 3));
        assert_eq!(target.sequences(1), expected);
        assert_eq!(target.listing.records.len(), expected.len());
    }
    assert!(target.listing.thinned(id(1), 3).is_empty());
}

#[test]
fn nothing_of_a_stack_expires_until_a_shrunk_volume_recovers_or_is_accepted() {
    for is_accepted in [false, true] {
        let mut target = Target::new(Retention::Last(2));
        for bytes in [LARGE, LARGE, 0, 0, 0, 0] {
            target.back_up_stack(0, bytes);
        }
        let large = target.listing.shrinkage(id(1)).unwrap().file;
        assert!(large.ends_with("-2.tar.zst"), "{large}");
        for volume in [1, 2] {
            assert_eq!(target.sequences(volume), [6, 5, 4, 3, 2, 1]);
            assert!(target.listing.thinned(id(volume), 3).is_empty());
        }
        if is_accepted {
            target.listing.accepted = target.listing.outsized(id(1));
        }
        target.back_up_stack(0, if is_accepted { 0 } else { LARGE / 2 });
        assert_eq!(target.listing.shrinkage(id(1)), None);
        assert_eq!(target.sequences(1), [7, 6]);
    }
}

#[test]
fn small_losses_compression_and_slow_declines_are_not_reported() {
    let is_reported = |sizes: [u64; 2], snapshots: [bool; 2]| {
        let mut target = Target::new(Retention::ALL);
        for (bytes, is_snapshot) in sizes.into_iter().zip(snapshots) {
            target.writes_snapshots = is_snapshot;
            target.back_up(1, 0, bytes);
        }
        target.listing.shrinkage(id(1)).is_some()
    };
    assert!(is_reported([LARGE, LARGE / 3], [false, true]));
    assert!(!is_reported([LARGE, LARGE / 3], [true, false]));
    assert!(!is_reported([146, 0], [false, true]));
    assert!(!is_reported([5 << 20, 4_096], [true, true]));
    assert!(is_reported([5 << 20, 0], [true, true]));

    let mut target = Target::new(Retention::TIERED);
    for tenths in (1..=10).rev() {
        target.back_up(1, 0, LARGE * tenths / 10);
        assert_eq!(target.listing.shrinkage(id(1)), None);
    }
}

#[test]
fn a_fallback_to_archives_expires_neither_snapshots_nor_their_manifests() {
    let mut target = Target::new(Retention::TIERED);
    for month in 0..10 {
        target.back_up_stack(month * 31 * DAY, LARGE);
    }
    target.keep = Retention::Last(7);
    target.writes_snapshots = false;
    for day in 300..310 {
        target.back_up_stack(day * DAY, LARGE);
    }
    let expected = Vec::from_iter((1..=10_u64).chain(14..=20).rev());
    assert_eq!(target.sequences(1), expected);
    assert_eq!(target.listing.records.len(), expected.len());
}

#[test]
fn the_tiers_of_one_volume_do_not_multiply_the_archives_of_another() {
    let mut target = Target::new(Retention::TIERED);
    for day in 0..15 {
        target.keep = Retention::Last(7);
        target.writes_snapshots = day < 3;
        let first = target.back_up(1, day * DAY, LARGE);
        target.keep = Retention::TIERED;
        target.writes_snapshots = true;
        let second = target.back_up(2, day * DAY, LARGE);
        target.keep = Retention::TIERED.union(Retention::Last(7));
        target.add_manifest([first, second].into());
    }
    target.delete(target.listing.expired(id(1), Retention::Last(7)));
    assert_eq!(target.sequences(1), [15, 14, 13, 12, 11, 10, 9, 3, 2, 1]);
    assert_eq!(target.sequences(2).len(), 15);
    assert_eq!(target.listing.records.len(), 10);
}

#[test]
fn thinning_spares_the_requested_count_and_a_day_and_a_week_before_the_newest() {
    let mut target = Target::new(Retention::ALL);
    for hour in [0, 32, 33, 175, 176, 177, 196, 197, 198, 199, 200] {
        target.back_up_stack(hour * HOUR, LARGE);
    }
    for volume in [1, 2] {
        assert_eq!(target.listing.expendable(id(volume), 4).len(), 5);
        for _ in 0..3 {
            target.delete(target.listing.thinned(id(volume), 4));
        }
        assert_eq!(target.sequences(volume), [11, 10, 9, 8, 5, 2]);
    }
    assert_eq!(target.listing.records.len(), 6);
}

#[test]
fn an_unreadable_repository_suspends_only_its_own_stack() {
    let mut target = Target::new(Retention::ALL);
    for day in 0..3 {
        target.back_up(2, day * DAY, LARGE);
        target.back_up_stack(day * DAY, LARGE);
        target.back_up(3, day * DAY, LARGE);
    }
    target.listing.unreadable.insert(id(1));
    let keep = Retention::Last(1);
    assert!(target.listing.expired_of_stack("shop", keep).is_empty());
    assert!(target.listing.expired(id(2), keep).is_empty());
    assert_eq!(target.listing.expired(id(3), keep).len(), 2);
}
