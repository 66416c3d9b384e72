//! Health warnings for a data disk that is nearly full or slow.

use std::{path::PathBuf, time::Duration};

use bramble_cluster::FULL_LABEL;
use bramble_host::{SystemPaths, data, disk_space};
use bramble_manager::Manager;
use bramble_peering::Peering;
use bramble_planner::problems::Source;
use tokio::time::sleep;

use super::HealthWarnings;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Contains no measurement, because every change of a warning is a write to the Raft log.
const SLOW: &str = "the data disk is slow, which delays cluster changes and leader elections: use \
                    a faster SD card or an SSD, or reduce other writes to it";

const ERRORS_INTERVAL: Duration = Duration::from_secs(30);
const ERRORS: &str = "the kernel has found errors in the data file system, and accepts no more \
                      writes to it: reboot the node to repair it";

/// Keeps these warnings and [`FULL_LABEL`] current for the disks that hold these directories.
pub async fn watch(
    directories: [PathBuf; 2],
    (manager, peering): (Manager, Peering),
    warnings: HealthWarnings,
) -> ! {
    let mut was_full = false;
    loop {
        warnings
            .set(Source::SlowDisk, Vec::from_iter(manager.is_disk_slow().then(|| SLOW.to_owned())));
        let all = directories.clone();
        let measure = move || {
            let is_full = all.iter().any(|directory| disk_space::is_full(directory, was_full));
            (all.iter().find_map(|directory| disk_space::shortage(directory)), is_full)
        };
        let (shortage, is_full) = bramble_threads::blocking(measure).await;
        if std::mem::replace(&mut was_full, is_full) != is_full {
            peering.set_label(FULL_LABEL, is_full.then(|| "true".to_owned()));
        }
        warnings.set(Source::DiskSpace, shortage.into_iter().map(str::to_owned).collect());
        sleep(POLL_INTERVAL).await;
    }
}

/// Warns once the kernel has found errors in an appliance's data file system.
pub async fn watch_for_errors(disk: PathBuf, warnings: HealthWarnings) -> ! {
    loop {
        sleep(ERRORS_INTERVAL).await;
        let disk = disk.clone();
        if bramble_threads::blocking(move || data::has_errors(&SystemPaths::default(), &disk)).await
        {
            warnings.add(Source::Boot, ERRORS);
        }
    }
}
