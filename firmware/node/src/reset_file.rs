//! Resets an appliance at the request of a file on its settings partition.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bramble_control::{Control, nodes::reset};
use bramble_host::data::RequestFile;
use bramble_planner::problems::Source;
use bramble_threads::blocking;
use tokio::time::{sleep, timeout};

use crate::HealthWarnings;

const FILE: &str = "reset.txt";
/// How long the node waits for its cluster, and for managers that are booting too.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Carries out a pending request. A refusal becomes a health warning, and so reaches `status.txt`.
pub async fn run(control: Arc<Control>, disk: PathBuf, warnings: HealthWarnings) -> ! {
    if let Err(reason) = carry_out(&control, disk).await {
        warnings.add(Source::Reset, format!("{FILE} had no effect: {reason}"));
    }
    std::future::pending().await
}

async fn carry_out(control: &Arc<Control>, disk: PathBuf) -> Result<(), String> {
    let Some(is_forced) = blocking(move || take(&disk)).await? else { return Ok(()) };
    let ready = async {
        while !reset::own_plan(control).await.is_ok_and(|it| is_forced || it.obstacles.is_empty()) {
            sleep(POLL_INTERVAL).await;
        }
    };
    // The reset checks again, and gives the reason.
    let _ = timeout(CLUSTER_TIMEOUT, ready).await;
    reset::start(control, is_forced).await.map_err(|error| error.to_string())
}

/// Consumes the request before it has any effect, so that it cannot repeat. Returns whether it is
/// forced.
fn take(disk: &Path) -> Result<Option<bool>, String> {
    let Some((request, mode)) = RequestFile::pending(disk, FILE) else { return Ok(None) };
    if mode != "reset" && mode != "force" {
        return Err("expected only the word `reset` or `force`".to_owned());
    }
    request.complete().map_err(|error| format!("failed to update the file: {error}"))?;
    Ok(Some(mode == "force"))
}
