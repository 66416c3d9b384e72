//! Health warnings for a data disk that is nearly full or slow.

use std::{convert::Infallible, path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use bramble_manager::Manager;
use tokio::time::sleep;

use super::Problems;

const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Contains no measurement, because every change of a warning is a write to the Raft log.
const SLOW: &str = "the data disk is slow, which delays cluster changes and leader elections: use \
                    a faster SD card or an SSD, or reduce other writes to it";

/// Watches the disk that the board keeps its data on, for as long as the board runs.
///
/// # Errors
/// Only when the board ends.
pub(crate) async fn watch(
    data_dir: PathBuf,
    manager: Manager,
    problems: Problems,
) -> Result<Infallible> {
    loop {
        problems.set("slow_disk", Vec::from_iter(manager.is_disk_slow().then(|| SLOW.to_owned())));
        let folder = data_dir.clone();
        // A disk may take its time.
        let shortage =
            bramble_threads::spawn_blocking(move || bramble_host::room::shortage(&folder));
        let shortage = shortage.await.context("failed to check free disk space")?;
        problems.set("disk", shortage.into_iter().map(str::to_owned).collect());
        sleep(LOOK_EVERY).await;
    }
}
