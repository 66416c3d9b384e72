//! Selects the backups that a count or tiers keep.
//!
//! Nothing here depends on the current time. Tiers count the periods that have a backup, in the
//! order of sequence numbers, and each period keeps its first backup. A clock that jumps forward
//! therefore costs one period of each tier, and one that returns to a period displaces nothing.

use std::collections::BTreeSet;

use bramble_cluster::{Retention, Tiers, Timestamp};

const HOUR_MILLIS: u64 = 3_600_000;
/// Full archives are phased out over this many days with a snapshot.
const ARCHIVE_DAYS: usize = 7;

/// A backup of a volume or a stack.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) file: String,
    pub(super) taken_at: Timestamp,
    pub(super) is_dump: bool,
    pub(super) is_snapshot: bool,
}

/// The files to keep.
pub(super) fn select(newest_first: &[Entry], keep: Retention) -> BTreeSet<String> {
    let all = Vec::from_iter(newest_first);
    let tiers = match keep {
        Retention::Last(count) => return by_count(newest_first, count),
        Retention::Tiered(tiers) => tiers,
    };
    let mut kept = BTreeSet::new();
    // A dump that accompanies the files may not be restorable, so it must not take their place.
    for is_dump in [false, true] {
        let own = Vec::from_iter(newest_first.iter().filter(|entry| entry.is_dump == is_dump));
        let oldest_snapshot = own.iter().rposition(|entry| entry.is_snapshot);
        let (current, archives) =
            own.split_at(oldest_snapshot.map_or(own.len(), |index| index + 1));
        kept.extend(in_tiers(current, tiers));
        let days = BTreeSet::from_iter(current.iter().map(|entry| day(entry.taken_at))).len();
        let remaining =
            if days > 1 { (ARCHIVE_DAYS + 1).saturating_sub(days) } else { archives.len() };
        kept.extend(files(archives.iter().copied().take(remaining)));
    }
    // A kind or format that is no longer written must not outlast the tiers.
    let overall = in_tiers(&all, tiers);
    for entry in all.iter().rev().take_while(|entry| !overall.contains(&entry.file)) {
        if entry.is_dump != all[0].is_dump || entry.is_snapshot != all[0].is_snapshot {
            kept.remove(&entry.file);
        }
    }
    kept.extend(files(all.into_iter().take(tiers.last.max(1))));
    kept
}

/// Archives never displace snapshots: a policy that falls back to archives also falls back to a
/// count, which would otherwise delete all that its tiers have kept.
fn by_count(newest_first: &[Entry], count: usize) -> BTreeSet<String> {
    let writes_archives = newest_first.first().is_some_and(|newest| !newest.is_snapshot);
    let spared = newest_first.iter().filter(|entry| writes_archives && entry.is_snapshot);
    files(newest_first.iter().take(count.max(1)).chain(spared))
}

fn in_tiers(newest_first: &[&Entry], tiers: Tiers) -> BTreeSet<String> {
    let mut kept = files(newest_first.iter().copied().take(tiers.last));
    let mut add_tier = |count: usize, period: fn(Timestamp) -> u64| {
        let mut seen = BTreeSet::new();
        let mut firsts = Vec::from_iter(newest_first.iter().rev().copied());
        firsts.retain(|entry| seen.insert(period(entry.taken_at)));
        kept.extend(files(firsts.into_iter().rev().take(count)));
    };
    add_tier(tiers.hourly, hour);
    add_tier(tiers.daily, day);
    add_tier(tiers.weekly, week);
    add_tier(tiers.monthly, month);
    kept
}

fn files<'a>(entries: impl Iterator<Item = &'a Entry>) -> BTreeSet<String> {
    entries.map(|entry| entry.file.clone()).collect()
}

const fn hour(time: Timestamp) -> u64 {
    time.as_millis() / HOUR_MILLIS
}

const fn day(time: Timestamp) -> u64 {
    hour(time) / 24
}

/// Weeks start on Monday, in UTC.
const fn week(time: Timestamp) -> u64 {
    (day(time) + 3) / 7
}

/// Months have their average length: four years have 48 months and 1,461 days.
const fn month(time: Timestamp) -> u64 {
    day(time) * 48 / 1_461
}
