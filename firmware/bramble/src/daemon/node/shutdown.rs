//! Shutdown and re-execution of the daemon.

use std::{
    future::pending, io, os::unix::process::CommandExt, path::Path, process::Command,
    time::Duration,
};

use anyhow::{Result, anyhow};
use bramble_api::Socket;
use bramble_node::leave;
use bramble_storage::mirror;
use bramble_threads::JoinSet;
use tokio::time::sleep;
use tracing::{info, warn};

use super::{Components, ExitReason};

/// How long the cluster has to start replacement tasks during a clean shutdown.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Lets the response to a join or leave request reach the client.
const RESPONSE_DELAY: Duration = Duration::from_millis(200);

/// Stops all components in order. Does not return if the daemon re-executes.
pub(super) async fn shut_down(
    end: ExitReason,
    parts: &Components,
    socket: &Socket,
    mut tasks: JoinSet<Result<!>>,
) {
    info!(?end, "shutting down");
    if end == ExitReason::Restart {
        // The node has changed or left its cluster.
        socket.stop_accepting();
        sleep(RESPONSE_DELAY).await;
    } else if let Some(agent) = parts.agent.get() {
        agent.leave(LEAVE_TIMEOUT).await;
        mirror::wait_for_handover(parts.peering.node_id(), agent.storage_map()).await;
    }
    tasks.shutdown().await;
    parts.manager.shutdown().await;
    parts.peering.shut_down().await;
    if end == ExitReason::Restart {
        let error = reexecute(socket);
        warn!(%error, "failed to re-execute the daemon; the supervisor will restart it");
    }
}

/// Waits for the first unexpected task exit. Exits are expected while the node leaves its cluster,
/// because many tasks stop with the agent.
pub(super) async fn first_failure(
    tasks: &mut JoinSet<Result<!>>,
    data_dir: &Path,
) -> anyhow::Error {
    while let Some(result) = tasks.join_next().await {
        let error = match result {
            Ok(Ok(never)) => match never {},
            Ok(Err(error)) => error,
            Err(error) => anyhow!(error).context("a daemon component panicked"),
        };
        if !leave::is_in_progress(data_dir) {
            return error;
        }
    }
    pending().await
}

/// Re-executes the daemon with the API listener open, so that clients wait instead of failing.
fn reexecute(socket: &Socket) -> io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    match socket.listener() {
        Ok(listener) => {
            Command::new("/proc/self/exe").arg0(name).args(arguments).stdin(listener).exec()
        }
        Err(error) => error,
    }
}
