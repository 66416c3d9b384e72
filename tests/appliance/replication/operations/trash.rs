//! Puts a file and the database's whole volume in the trash, and gets both back after a failover.

use std::{collections::BTreeMap, mem, time::Instant};

use crate::replication::{cluster::Cluster, workload::VOLUME};

pub(super) struct Trashed {
    /// The ID of the entry with the deleted file.
    file: String,
    /// The ID of the entry with the replaced volume.
    volume: String,
    /// The acknowledged rows in that volume.
    rows: BTreeMap<u64, (u8, Instant)>,
}

impl Trashed {
    /// Deletes a photo, and restores a backup that lacks another photo and the newest rows.
    pub(super) fn create(cluster: &Cluster) -> Self {
        cluster.settle();
        pause(cluster);
        let backup = cluster.segment.directory().join("data.tar").display().to_string();
        cluster.bramble(&format!("volume backup {VOLUME} --to {backup}"));
        let saved = cluster.ledger.state().acknowledged.clone();
        let primary = resume(cluster);
        cluster.shell(primary, "enter_data && echo deleted >a.jpg && echo replaced >b.jpg && sync");
        let file = entry(&cluster.bramble(&format!("volume files rm {VOLUME}:a.jpg")));

        pause(cluster);
        let volume = entry(&cluster.bramble(&format!("volume restore --stop {VOLUME} {backup}")));
        let rows = mem::replace(&mut cluster.ledger.state().acknowledged, saved);
        assert_eq!(photos(cluster, resume(cluster)), "");
        Self { file, volume, rows }
    }

    /// Restores both entries while the node that created them has no power.
    pub(super) fn restore(self, cluster: &Cluster, survivor: u8) {
        pause(cluster);
        println!("{}", cluster.bramble(&format!("trash restore {}", self.volume)));
        cluster.ledger.state().acknowledged = self.rows;
        assert_eq!(resume(cluster), survivor);
        assert_eq!(photos(cluster, survivor), "replaced");
        println!("{}", cluster.bramble(&format!("trash restore {}", self.file)));
        assert_eq!(photos(cluster, survivor), "deleted replaced");
        cluster.audit();
    }
}

/// Stops the writes. The audit follows the last row that was sent.
fn pause(cluster: &Cluster) {
    cluster.ledger.state().is_paused = true;
    cluster.audit();
}

/// Returns the node that writes the next row.
fn resume(cluster: &Cluster) -> u8 {
    cluster.ledger.state().is_paused = false;
    cluster.wait_for_write()
}

/// The contents of the photos that the task sees.
fn photos(cluster: &Cluster, node: u8) -> String {
    cluster.shell(node, "enter_data && echo $(cat *.jpg 2>/dev/null)")
}

/// The ID of the entry that a command's output names.
fn entry(output: &str) -> String {
    let id = output.split('`').find_map(|text| text.strip_prefix("bramble trash restore "));
    id.unwrap_or_else(|| panic!("no advice in: {output}")).to_owned()
}
