//! Leaving a cluster permanently.
//!
//! The cluster state is erased at the next daemon start, when nothing uses it, so a power cut does not
//! change the outcome. The node then has a new identity and does not discover clusters automatically,
//! unless it was reset.

use std::{fs, io, path::Path};

use bramble_containers::Supervisor;
use bramble_peering::forget_identity;
use futures_util::future::join_all;

/// The file with the dashboard's certificate and key, which belong to the cluster.
pub const DASHBOARD_CERTIFICATE: &str = "page";
/// Marks a node that is leaving.
const LEAVING: &str = "leaving";
/// The content of [`LEAVING`] for a reset.
const RESET: &[u8] = b"reset";
/// Marks a node that has left, which disables discovery.
const LEFT: &str = "left";
/// Marks a Raft log that belongs to a cluster that this node has left for another.
const MOVED: &str = "moved";
/// How long a task has to stop when its node leaves.
const STOP_GRACE: std::time::Duration = std::time::Duration::from_secs(10);

/// Commits this node to leaving.
///
/// # Errors
/// If the marker cannot be written.
pub fn begin(data_dir: &Path) -> io::Result<()> {
    if is_in_progress(data_dir) {
        return Ok(());
    }
    bramble_durable::write(&data_dir.join(LEAVING), b"")
}

/// Commits this node to leaving, and to discovering a cluster afterwards.
pub(crate) fn begin_reset(data_dir: &Path) -> io::Result<()> {
    bramble_durable::write(&data_dir.join(LEAVING), RESET)
}

/// Whether this node is leaving.
pub fn is_in_progress(data_dir: &Path) -> bool {
    data_dir.join(LEAVING).exists()
}

/// Whether this node left its cluster and has not joined another.
pub fn has_left(data_dir: &Path) -> bool {
    data_dir.join(LEFT).exists()
}

/// Marks the Raft log for removal, because this node has joined another cluster.
pub(crate) fn discard_log_at_next_start(data_dir: &Path) -> io::Result<()> {
    bramble_durable::write(&data_dir.join(MOVED), b"")
}

/// Erases the state of a cluster that this node has left. Call it before anything reads that state.
///
/// # Errors
/// If a file cannot be removed.
pub fn finish(data_dir: &Path) -> io::Result<()> {
    let is_leaving = is_in_progress(data_dir);
    if is_leaving || data_dir.join(MOVED).exists() {
        bramble_durable::remove_file(&data_dir.join(bramble_agent::COLD_START_FILE))?;
        match fs::remove_dir_all(data_dir.join("consensus")) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => bramble_durable::remove_file(&data_dir.join(MOVED))?,
        }
    }
    if is_leaving {
        bramble_durable::remove_file(&data_dir.join(DASHBOARD_CERTIFICATE))?;
        forget_identity(&data_dir.join("peering")).map_err(io::Error::other)?;
        bramble_durable::remove_file(&data_dir.join(crate::hostname::ASSIGNED_FILE))?;
        if fs::read(data_dir.join(LEAVING))? == RESET {
            bramble_durable::remove_file(&data_dir.join(LEFT))?;
        } else {
            bramble_durable::write(&data_dir.join(LEFT), b"")?;
        }
        bramble_durable::remove_file(&data_dir.join(LEAVING))?;
        tracing::info!("this node has left its cluster");
    }
    Ok(())
}

/// Enables discovery again, because this node is in a cluster.
pub(crate) fn clear(data_dir: &Path) {
    if let Err(error) = bramble_durable::remove_file(&data_dir.join(LEFT)) {
        tracing::warn!(%error, "failed to re-enable automatic cluster discovery");
    }
}

/// Stops and removes the tasks. Standalone containers keep running.
pub async fn stop_tasks(supervisor: &Supervisor) {
    let containers = supervisor.list();
    let tasks = containers.iter().filter(|container| container.owner.task().is_some());
    let stops = tasks.map(|container| async {
        let stopped = supervisor.stop(container.id, Some(STOP_GRACE)).await;
        stopped.and(supervisor.remove(container.id).await)
    });
    for stopped in join_all(stops).await {
        if let Err(error) = stopped {
            tracing::warn!(%error, "failed to remove a container");
        }
    }
    let logs = bramble_containers::logs::LogStore::new(supervisor.layout());
    if let Err(error) = bramble_threads::blocking(move || logs.retain_tasks(&[].into())).await {
        tracing::warn!(%error, "failed to remove the saved task logs");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaving_erases_only_the_cluster_state() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        for file in ["consensus/log/1", "peering/identity", "peering/membership", "images/index"] {
            fs::create_dir_all(data.join(file).parent().unwrap()).unwrap();
            fs::write(data.join(file), file).unwrap();
        }
        finish(data).unwrap();
        assert!(data.join("consensus").exists() && !has_left(data), "the node is not leaving yet");
        begin(data).unwrap();
        finish(data).unwrap();
        assert!(has_left(data) && !is_in_progress(data));
        let exists = |file| data.join(file).exists();
        assert!(!exists("consensus") && !exists("peering/identity"));
        assert!(!exists("peering/membership") && exists("images/index"));
        clear(data);
        assert!(!has_left(data));
        fs::create_dir_all(data.join("consensus/log")).unwrap();
        fs::write(data.join("peering/membership"), "of the other").unwrap();
        discard_log_at_next_start(data).unwrap();
        finish(data).unwrap();
        assert!(!exists("consensus") && exists("peering/membership") && !has_left(data));
    }
}
