//! Publishes this node's approximate free space, by which the leader chooses backup targets.

use std::{path::Path, time::Duration};

use bramble_containers::Layout;
use bramble_planner::backup::space::FreeSpace;
pub use bramble_planner::backup::space::SPACE_LABEL;
use tokio::time::sleep;

use super::{Disks, mounts::Mounts, on_thread};
use crate::free_space::spare_bytes;

const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// The free space for volumes, with which a node starts. Blocks.
pub fn of_data_disk(layout: &Layout) -> FreeSpace {
    let data = free_gib(&layout.volumes()).or_else(|| free_gib(layout.data_dir()));
    FreeSpace { data, ..FreeSpace::default() }
}

impl Disks {
    /// Passes each new value of [`SPACE_LABEL`] to `publish`, forever.
    pub async fn publish_space(self, publish: impl Fn(String) + Send) -> ! {
        let layout = self.layout().clone();
        let mut published = bramble_threads::blocking(move || of_data_disk(&layout)).await;
        loop {
            sleep(POLL_INTERVAL).await;
            let disks = self.clone();
            if let Ok(measured) = on_thread(move || Ok(disks.free_space())).await
                && published.is_outdated_by(&measured)
            {
                publish(measured.label());
                published = measured;
            }
        }
    }

    /// The kernel has the figures of a mounted disk in memory, so this wakes none.
    fn free_space(&self) -> FreeSpace {
        let adopted = self.own().into_iter().filter(|(_, disk)| !disk.is_share());
        let disks = adopted.filter_map(|(name, disk)| {
            let point = self.layout().disk_mount(&name, &disk);
            let free = free_gib(&Mounts::of("self").at(&point)?.point)?;
            Some((name, free))
        });
        FreeSpace { disks: disks.collect(), ..of_data_disk(self.layout()) }
    }
}

fn free_gib(path: &Path) -> Option<u64> {
    rustix::fs::statvfs(path).ok().map(|space| spare_bytes(&space) >> 30)
}
