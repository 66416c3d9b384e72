//! How a board leaves its cluster for good.
//!
//! What it knew of the cluster is forgotten at the next start of its daemon: nothing uses it then, and a
//! power cut in between changes nothing. Afterwards the board is a new one, under a new identity, and
//! seeks no cluster by itself: whoever took it out did so on purpose.

use std::{fs, io, path::Path};

use anyhow::{Context, Result};
use bramble_containers::Keeper;
use bramble_peering::forget_identity;
use futures_util::future::join_all;

/// The file in the data folder that is there while a board leaves.
const LEAVING: &str = "leaving";
/// The one that says that it has left: it seeks no other cluster.
const LEFT: &str = "left";
/// The one that says that the log is that of a cluster that this board has left for another.
const MOVED: &str = "moved";
/// How long a container has to stop when its board leaves.
const STOP_GRACE: std::time::Duration = std::time::Duration::from_secs(10);

/// From now on this board leaves, whatever happens to it.
pub(crate) fn begin(data_dir: &Path) -> io::Result<()> {
    bramble_durable::write(&data_dir.join(LEAVING), b"")
}

/// Whether it is about to leave.
pub(crate) fn is_under_way(data_dir: &Path) -> bool {
    data_dir.join(LEAVING).exists()
}

/// Whether it left its cluster and is in no other since.
pub(crate) fn has_left(data_dir: &Path) -> bool {
    data_dir.join(LEFT).exists()
}

/// This board is in another cluster now: its log is forgotten at the next start.
pub(crate) fn forget_log_later(data_dir: &Path) -> io::Result<()> {
    bramble_durable::write(&data_dir.join(MOVED), b"")
}

/// Forgets the cluster that this board is about to leave, or has left for another, if it has. Comes before
/// anything reads what it kept.
///
/// # Errors
/// If something cannot be removed.
pub(crate) fn finish(data_dir: &Path) -> Result<()> {
    let forget = || -> Result<()> {
        let (leaves, has_moved) = (is_under_way(data_dir), data_dir.join(MOVED).exists());
        if leaves || has_moved {
            remove(fs::remove_dir_all(data_dir.join("consensus")))?;
            bramble_durable::remove_file(&data_dir.join(MOVED))?;
        }
        if leaves {
            forget_identity(&data_dir.join("peering"))?;
            bramble_durable::write(&data_dir.join(LEFT), b"")?;
            bramble_durable::remove_file(&data_dir.join(LEAVING))?;
            tracing::info!("this node has left its cluster");
        }
        Ok(())
    };
    forget().context("failed to remove the state of the cluster that this node left")
}

/// The board is in a cluster again.
pub(crate) fn is_over(data_dir: &Path) {
    if let Err(error) = bramble_durable::remove_file(&data_dir.join(LEFT)) {
        tracing::warn!(%error, "failed to re-enable automatic cluster discovery");
    }
}

/// Stops what the cluster runs on this board. What people run here by themselves goes on.
pub(crate) async fn stop_tasks(keeper: &Keeper) {
    let containers = keeper.list();
    let tasks = containers.iter().filter(|container| container.owner.task().is_some());
    let stops = tasks.map(|container| async {
        let stopped = keeper.stop(container.id, Some(STOP_GRACE)).await;
        stopped.and(keeper.remove(container.id).await)
    });
    for stopped in join_all(stops).await {
        if let Err(error) = stopped {
            tracing::warn!(%error, "failed to remove a container");
        }
    }
}

fn remove(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_board_that_leaves_forgets_its_cluster_and_keeps_everything_else() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        for file in ["consensus/log/1", "peering/identity", "peering/membership", "images/index"] {
            fs::create_dir_all(data.join(file).parent().unwrap()).unwrap();
            fs::write(data.join(file), file).unwrap();
        }
        finish(data).unwrap();
        assert!(data.join("consensus").exists() && !has_left(data), "it does not leave yet");
        begin(data).unwrap();
        finish(data).unwrap();
        assert!(has_left(data) && !is_under_way(data));
        let is_there = |file| data.join(file).exists();
        assert!(!is_there("consensus") && !is_there("peering/identity"));
        assert!(!is_there("peering/membership") && is_there("images/index"));
        is_over(data);
        assert!(!has_left(data));
        fs::create_dir_all(data.join("consensus/log")).unwrap();
        fs::write(data.join("peering/membership"), "of the other").unwrap();
        forget_log_later(data).unwrap();
        finish(data).unwrap();
        assert!(!is_there("consensus") && is_there("peering/membership") && !has_left(data));
    }
}
