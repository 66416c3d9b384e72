//! Health warnings for a data disk that is nearly full or slow.

use std::{convert::Infallible, path::PathBuf, time::Duration};

use bramble_manager::Manager;
use tokio::time::sleep;

use super::HealthWarnings;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Contains no measurement, because every change of a warning is a write to the Raft log.
const SLOW: &str = "the data disk is slow, which delays cluster changes and leader elections: use \
                    a faster SD card or an SSD, or reduce other writes to it";

/// Keeps these warnings current for the disk that holds `data_dir`.
pub async fn watch(data_dir: PathBuf, manager: Manager, warnings: HealthWarnings) -> Infallible {
    loop {
        warnings.set("slow_disk", Vec::from_iter(manager.is_disk_slow().then(|| SLOW.to_owned())));
        let directory = data_dir.clone();
        let shortage = bramble_threads::blocking(move || bramble_host::room::shortage(&directory));
        let shortage = shortage.await;
        warnings.set("disk", shortage.into_iter().map(str::to_owned).collect());
        sleep(POLL_INTERVAL).await;
    }
}
