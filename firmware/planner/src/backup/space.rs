//! The free space that nodes publish, and when a backup target counts as filling.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bramble_cluster::{BackupTarget, Node};
use serde::{Deserialize, Serialize};

/// The engine label with a node's [`FreeSpace`] as JSON.
pub const SPACE_LABEL: &str = "board.space";
/// A target without a backup for this long is no longer watched. It covers a weekly schedule.
pub const UNUSED_AFTER: Duration = Duration::from_secs(8 * 24 * 3_600);

/// A target is filling when backups may take less than this share of it.
const MARGIN_PERCENT: u64 = 15;
/// The limit of that margin on a large disk.
const MARGIN_BYTES_MAX: u64 = 200 << 30;
const FOLLOW_UP: Duration = Duration::from_secs(5 * 60);
const RECHECK_OWN_DISK: Duration = Duration::from_secs(30);
const RECHECK_OTHER_DISK: Duration = Duration::from_secs(6 * 3_600);

/// A node's approximate free space, in GiB.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FreeSpace {
    /// On the disk with its volumes; `None` if that is unknown.
    pub data: Option<u64>,
    /// On its mounted, adopted disks, by name.
    pub disks: BTreeMap<String, u64>,
}

/// A measurement of a backup target, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TargetSpace {
    /// The space in use on its file system.
    pub used: u64,
    /// The space that backups may still take, which excludes the reserve.
    pub spare: u64,
    /// Its largest recent archive. The next one needs as much again.
    pub largest_archive: u64,
}

/// The facts that determine when a target is measured between backups.
#[derive(Debug, Clone, Copy)]
pub struct TargetWatch {
    /// Whether it was being written to at its last measurement.
    pub is_active: bool,
    /// Whether it is reported as filling.
    pub is_filling: bool,
    /// Whether a measurement could wake a disk or server.
    pub may_sleep: bool,
}

impl FreeSpace {
    /// What a node has published. Earlier releases publish nothing.
    pub fn of(node: &Node) -> Self {
        let label = node.description.engine_labels.get(SPACE_LABEL);
        label.and_then(|label| serde_json::from_str(label).ok()).unwrap_or_default()
    }

    /// The value of [`SPACE_LABEL`].
    pub fn label(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Whether a measurement differs enough to be published, which costs a write to the Raft log.
    pub fn is_outdated_by(&self, measured: &Self) -> bool {
        let published = self.data.iter().chain(self.disks.values());
        let current = measured.data.iter().chain(measured.disks.values());
        self.data.is_some() != measured.data.is_some()
            || !self.disks.keys().eq(measured.disks.keys())
            || published.zip(current).any(|(old, new)| !is_similar(*old, *new))
    }
}

impl TargetSpace {
    /// Whether to warn. A warning ends only with a third more space, so that it does not flap.
    ///
    /// The file system's size is deliberately not used: quotas and reserved blocks can put much of
    /// it out of reach.
    pub fn is_filling(self, was_filling: bool) -> bool {
        let share = self.used.saturating_add(self.spare) / 100 * MARGIN_PERCENT;
        let margin = share.min(MARGIN_BYTES_MAX).max(self.largest_archive.saturating_mul(2));
        self.spare < margin.saturating_add(if was_filling { margin / 3 } else { 0 })
    }
}

impl TargetWatch {
    /// The time from one measurement to the next; `None` to wait for the next backup.
    pub const fn interval(self) -> Option<Duration> {
        match self {
            Self { is_filling: true, may_sleep: false, .. } => Some(RECHECK_OWN_DISK),
            Self { is_active: true, .. } => Some(FOLLOW_UP),
            Self { is_filling: true, .. } => Some(RECHECK_OTHER_DISK),
            _ => None,
        }
    }
}

/// Whether one of `targets` is this location of a node.
pub fn names_location(
    targets: &BTreeSet<String>,
    location: &str,
    is_on_node: impl Fn(&BackupTarget) -> bool,
) -> bool {
    let mut parsed = targets.iter().filter_map(|target| BackupTarget::parse(target));
    parsed.any(|target| is_on_node(&target) && target.on_node(None).to_string() == location)
}

/// Whether two amounts in GiB are equal within the precision of [`FreeSpace`].
pub(crate) fn is_similar(one: u64, other: u64) -> bool {
    one.abs_diff(other) <= (one.max(other) / 4).max(1)
}

#[cfg(test)]
mod tests {
    use proptest::{
        prelude::{ProptestConfig, proptest},
        test_runner::RngSeed,
    };

    use super::*;

    fn target(used: u64, spare: u64) -> TargetSpace {
        TargetSpace { used: used << 30, spare: spare << 30, largest_archive: 0 }
    }

    #[test]
    fn a_warning_begins_at_the_margin_and_ends_above_it() {
        let verdicts = |space: TargetSpace| [space.is_filling(false), space.is_filling(true)];
        assert_eq!(verdicts(target(86, 14)), [true, true]);
        assert_eq!(verdicts(target(83, 17)), [false, true]);
        assert_eq!(verdicts(target(79, 21)), [false, false]);
        assert_eq!(verdicts(target(7_500, 500)), [false, false]);
        assert_eq!(verdicts(target(44, 46)), [false, false], "a 252 GB disk with a quota");
        assert_eq!(verdicts(target(0, 0)), [false, false], "a share that reports no size");
    }

    #[test]
    fn an_idle_disk_may_sleep() {
        let idle = |is_filling| TargetWatch { is_active: false, is_filling, may_sleep: true };
        assert_eq!(idle(false).interval(), None);
        assert!(idle(true).interval() > Some(Duration::from_secs(3_600)));
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn the_warning_comes_while_another_archive_fits(size in 4..4_000_u64, percent in 1..50_u64) {
            let mut space = target(0, size);
            let archive = space.spare / 100 * percent;
            while !space.is_filling(false) {
                space.used += archive;
                space.spare -= archive;
                space.largest_archive = archive;
            }
            assert!(space.spare >= archive, "{space:?}");
        }

        #[test]
        fn jitter_is_not_published_but_a_halving_or_a_new_disk_is(free in 4..10_000_u64) {
            let space = |free| FreeSpace { data: Some(free), ..FreeSpace::default() };
            let published = space(free);
            assert!(!published.is_outdated_by(&space(free - 1)));
            assert!(!published.is_outdated_by(&space(free + 1)));
            assert!(published.is_outdated_by(&space(free / 2)));
            assert!(published.is_outdated_by(&FreeSpace::default()));
            let disks = [("usb".to_owned(), free)].into();
            assert!(published.is_outdated_by(&FreeSpace { disks, ..space(free) }));
        }
    }
}
