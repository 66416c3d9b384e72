//! How the daemon ends, or begins anew in its own place.

use std::{
    convert::Infallible, future::pending, io, os::unix::process::CommandExt, path::Path,
    process::Command, time::Duration,
};

use anyhow::{Result, anyhow};
use bramble_api::Socket;
use bramble_node::leave;
use bramble_storage::mirror;
use bramble_threads::JoinSet;
use tokio::time::sleep;
use tracing::{info, warn};

use super::{End, Parts};

/// How long the cluster has to start replacements elsewhere when this board ends in order.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long whoever told the board to leave or join a cluster has to read the answer.
const FAREWELL: Duration = Duration::from_millis(200);

/// Ends every part in order. Returns unless the daemon begins anew.
pub(super) async fn end(
    end: End,
    parts: &Parts,
    socket: &Socket,
    mut tasks: JoinSet<Result<Infallible>>,
) {
    info!(?end, "shutting down");
    if end == End::Restart {
        // Its cluster is another now, or none.
        socket.rest();
        sleep(FAREWELL).await;
    } else if let Some(agent) = parts.agent.get() {
        agent.leave(LEAVE_TIMEOUT).await;
        mirror::wait_for_handover(parts.peering.node_id(), agent.storage_map()).await;
    }
    tasks.shutdown().await;
    parts.manager.shutdown().await;
    parts.peering.shut_down().await;
    if end == End::Restart {
        let error = begin_anew(socket);
        warn!(%error, "failed to re-execute the daemon; the supervisor will restart it");
    }
}

/// Why the first part of the daemon ended that should not have. Many end with the agent of a board that
/// leaves its cluster.
pub(super) async fn first_failure(
    tasks: &mut JoinSet<Result<Infallible>>,
    data_dir: &Path,
) -> anyhow::Error {
    while let Some(ended) = tasks.join_next().await {
        let error = match ended {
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

/// Begins anew in this very process, so that whoever asks the board meanwhile waits a moment instead of
/// finding nobody.
fn begin_anew(socket: &Socket) -> io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    match socket.listener() {
        Ok(listener) => {
            Command::new("/proc/self/exe").arg0(name).args(arguments).stdin(listener).exec()
        }
        Err(error) => error,
    }
}
