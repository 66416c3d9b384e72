//! A disk that gets full, while there is time to do something about it.

use std::{convert::Infallible, path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use tokio::time::sleep;

use super::Problems;

const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Watches the disk that the board keeps its data on, for as long as the board runs.
///
/// # Errors
/// Only when the board ends.
pub(crate) async fn watch(data_dir: PathBuf, problems: Problems) -> Result<Infallible> {
    loop {
        let folder = data_dir.clone();
        // A disk may take its time.
        let shortage =
            bramble_threads::spawn_blocking(move || bramble_host::room::shortage(&folder));
        let shortage = shortage.await.context("failed to check free disk space")?;
        problems.set("disk", shortage.into_iter().map(str::to_owned).collect());
        sleep(LOOK_EVERY).await;
    }
}
