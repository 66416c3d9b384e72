//! Tracks the volumes that were created for a dump that is not loaded yet.
//!
//! A named volume has a marker file, which fails over with it. The node's backup state covers bind
//! mounts, and a volume until its marker is written.

use std::{path::PathBuf, time::Duration};

use bramble_containers::dump_marker;
use tokio::time::{Instant, sleep};

use super::{
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot},
};
use crate::deletion::{Reason, delete_file};

/// How long this node may take to mount a replicated volume.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Backups {
    /// Whether a volume waits for its dump. If this node is mounting it, waits for that.
    pub async fn is_awaiting_dump(&self, name: &str) -> Result<bool> {
        let is_listed = self.state.saved().awaiting_dump.contains(name);
        let Some(path) = self.marker(name).await? else { return Ok(is_listed) };
        let exists =
            on_thread(move || path.try_exists().map_err(cannot("read the volume's state")));
        Ok(exists.await? || is_listed)
    }

    /// Records whether an existing volume waits for its dump.
    pub(super) async fn set_awaiting_dump(&self, name: &str, is_awaiting: bool) -> Result<()> {
        match self.marker(name).await? {
            Some(path) => {
                let change = move || match is_awaiting {
                    true => bramble_durable::write(&path, b""),
                    false => delete_file(&path, Reason::Scratch),
                };
                on_thread(move || change().map_err(cannot("record the volume's state"))).await?;
            }
            None if is_awaiting => return Ok(()),
            None => {}
        }
        self.state.update(|saved| saved.awaiting_dump.retain(|it| it != name)).await;
        Ok(())
    }

    /// The path of a volume's marker; `None` for a bind mount.
    async fn marker(&self, name: &str) -> Result<Option<PathBuf>> {
        if name.contains('/') {
            return Ok(None);
        }
        let home = self.engine.supervisor().layout().volumes().join(name);
        let deadline = Instant::now() + MOUNT_TIMEOUT;
        loop {
            if let Some(path) = dump_marker(&home) {
                return Ok(Some(path));
            }
            let (map, node) = (self.cluster.map(), self.cluster.node());
            let is_primary = map.volumes.values().any(|it| it.node == node && it.copy.name == name);
            if !is_primary || Instant::now() > deadline {
                let message = format!("volume {name} is not mounted on this node");
                return Err(BackupError::Conflict(message));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
