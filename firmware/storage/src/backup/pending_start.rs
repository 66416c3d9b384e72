//! Restarts the standalone containers that were stopped for a change when the daemon ended.
//!
//! An operation needs none of this, because its leader repeats the job that restarts them.

use std::{fs, time::Duration};

use futures_util::FutureExt;

use super::{
    context::{Backups, on_thread},
    error::{Result, cannot},
};
use crate::deletion::{Reason, delete_file};

/// Begins the name of a marker in the data directory. The container's ID follows.
const MARKER_PREFIX: &str = "pending-start-";
/// A container's disk or network may not be ready when the daemon starts.
const ATTEMPTS: usize = 12;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

impl Backups {
    /// Records whether the next daemon must start a container. A full disk must not prevent the
    /// change, so a failure is only logged.
    pub(super) async fn set_pending_start(&self, id: &str, is_pending: bool) {
        let marker = self.scratch().join(format!("{MARKER_PREFIX}{id}"));
        let recorded = on_thread(move || {
            let changed = match is_pending {
                true => bramble_durable::write(&marker, b""),
                false => delete_file(&marker, Reason::Scratch),
            };
            changed.map_err(cannot("change the marker"))
        });
        if let Err(error) = recorded.await {
            tracing::warn!(container = id, %error, "failed to record a pending start");
        }
    }

    /// Starts the containers that the previous daemon has left stopped.
    pub async fn finish_pending_starts(&self) {
        let directory = self.scratch();
        let listed = bramble_threads::blocking(move || {
            let entries = fs::read_dir(directory).into_iter().flatten().flatten();
            Vec::from_iter(entries.filter_map(|entry| {
                let name = entry.file_name().into_string().ok()?;
                name.strip_prefix(MARKER_PREFIX).map(str::to_owned)
            }))
        });
        for id in listed.await {
            for _ in 0..ATTEMPTS {
                let Err(error) = self.start_again(&id).await else { break };
                tracing::warn!(container = id, %error, "failed to restart a container");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            self.set_pending_start(&id, false).await;
        }
    }

    async fn start_again(&self, id: &str) -> Result<()> {
        let Ok(container) = self.engine.find(id) else { return Ok(()) };
        // The supervisor may still be stopping it.
        let stopped = self.engine.stop(container.id, None, None).boxed().await;
        stopped.map_err(cannot("stop the container"))?;
        let started = self.engine.start(container.id).boxed().await;
        started.map(drop).map_err(cannot("start the container"))
    }
}
