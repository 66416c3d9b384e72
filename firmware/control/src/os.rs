//! The operating system of any node.

pub mod updates;

use std::sync::Arc;

use bramble_api_types::os::{OsProgress, OsStatus};
use bramble_cluster::NodeId;
use hyper::{Method, Request};
use tokio::sync::mpsc;
use tokio_util::io::ReaderStream;

use crate::{
    Control, ControlError,
    operating_system::Archive,
    peer::{self, Call},
    transfers::PROGRESS_LINES,
};

/// The size of the chunks in which an update is sent to another node.
const CHUNK_BYTES: usize = 64 << 10;

/// The active, trial and staged versions of a node.
pub async fn status(control: &Control, node: NodeId) -> Result<OsStatus, ControlError> {
    match node == control.cluster.node {
        true => Ok(control.system.status().await),
        false => peer::call(control, node, &Call::get("/bramble/os")).await,
    }
}

/// Starts to write an update to this node's inactive slot. The last item of the progress is the outcome.
/// The write finishes even if the receiver is dropped.
pub async fn install(
    control: &Control,
    file: Archive,
) -> Result<mpsc::Receiver<OsProgress>, ControlError> {
    let status = control.system.status().await;
    if !status.is_appliance {
        return Err(ControlError::Unsupported(status.problem.unwrap_or_default()));
    }
    let (system, (sender, progress)) = (Arc::clone(&control.system), mpsc::channel(PROGRESS_LINES));
    bramble_threads::spawn(async move {
        let outcome = match system.install(file, sender.clone()).await {
            Ok(version) => OsProgress::Staged { version },
            Err(error) => OsProgress::Failed(error.to_string()),
        };
        let _ = sender.send(outcome).await;
    });
    Ok(progress)
}

/// Writes an update to a node's inactive slot, and returns its version.
pub async fn stage(control: &Control, node: NodeId, file: Archive) -> Result<String, ControlError> {
    let outcome = if node == control.cluster.node {
        let (mut progress, mut last) = (install(control, file).await?, None);
        while let Some(line) = progress.recv().await {
            last = Some(line);
        }
        last
    } else {
        let chunks = ReaderStream::with_capacity(file, CHUNK_BYTES);
        let request = Request::post("/bramble/os").body(peer::stream_body(chunks));
        let request = request.map_err(|error| ControlError::internal(&error))?;
        let lines = peer::success(peer::send(control, node, request).await?).await?;
        serde_json::Deserializer::from_slice(&lines).into_iter().map_while(Result::ok).last()
    };
    match outcome {
        Some(OsProgress::Staged { version }) => Ok(version),
        Some(OsProgress::Failed(reason)) => Err(ControlError::BadRequest(reason)),
        _ => Err(ControlError::Unavailable("the node aborted the update".to_owned())),
    }
}

/// Reboots a node into its staged OS.
pub async fn try_boot(control: &Control, node: NodeId) -> Result<(), ControlError> {
    match node == control.cluster.node {
        true => Ok(control.system.start_trial_boot().await?),
        false => peer::call(control, node, &Call::new(Method::POST, "/bramble/os/try")).await,
    }
}
