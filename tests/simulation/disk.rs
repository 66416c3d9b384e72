//! A simulated node's volumes, and the memory of its storage reconciler.

use std::{collections::BTreeMap, sync::Arc};

use bramble_cluster::{NetworkMap, VolumeCopy, VolumeId};
use bramble_planner::volumes::{LocalCopy, ReportBasis, StorageStep};

/// The volumes by name. They survive a power cut, but not a new SD card.
#[derive(Debug, Default)]
pub(super) struct Disk(pub(super) BTreeMap<String, Stored>);

/// A copy with its contents, which the product never sees.
#[derive(Debug, Clone)]
pub(super) struct Stored {
    pub(super) local: LocalCopy,
    /// The empty volume that these contents grew from.
    pub(super) lineage: VolumeId,
    pub(super) writes: u64,
}

/// Lost when the daemon stops.
#[derive(Debug, Default)]
pub(super) struct StorageMemory {
    pub(super) map: Arc<NetworkMap>,
    pub(super) reported: ReportBasis,
    /// The report in flight: its ticket, its deadline and its basis.
    pub(super) pending: Option<(u64, u64, ReportBasis)>,
    /// The transfers in flight, each with the time at which it is repeated.
    pub(super) sending: Vec<(StorageStep, u64)>,
}

impl Disk {
    pub(super) fn create(&mut self, name: &str, id: VolumeId) {
        let copy = VolumeCopy { id, name: name.to_owned(), ..VolumeCopy::default() };
        let local = LocalCopy { copy, is_untouched: false };
        self.0.entry(name.to_owned()).or_insert(Stored { local, lineage: id, writes: 0 });
    }

    pub(super) fn holds(&self, expected: &VolumeCopy) -> bool {
        self.0.get(&expected.name).is_some_and(|stored| stored.local.copy.holds(expected))
    }

    pub(super) fn inventory(&self) -> Vec<LocalCopy> {
        self.0.values().map(|stored| stored.local.clone()).collect()
    }
}
