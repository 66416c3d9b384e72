//! The operating system of any node.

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
};

/// The active, trial and staged versions of a node.
pub async fn status(control: &Control, node: NodeId) -> Result<OsStatus, ControlError> {
    match node == control.cluster.node {
        true => Ok(control.system.status().await),
        false => peer::call(control, node, &Call::get("/bramble/os")).await,
    }
}

/// Writes an update to a node's inactive slot, and returns its version.
pub async fn stage(control: &Control, node: NodeId, file: Archive) -> Result<String, ControlError> {
    if node == control.cluster.node {
        let (system, (progress, mut lines)) = (Arc::clone(&control.system), mpsc::channel(1));
        // The write finishes even if the caller is canceled.
        let install = bramble_threads::spawn(async move { system.install(file, progress).await });
        while lines.recv().await.is_some() {}
        return Ok(install.await.map_err(|error| ControlError::internal(&error))??);
    }
    let request = Request::post("/bramble/os").body(peer::stream_body(ReaderStream::new(file)));
    let request = request.map_err(|error| ControlError::internal(&error))?;
    let lines = peer::success(peer::send(control, node, request).await?).await?;
    match serde_json::Deserializer::from_slice(&lines).into_iter().map_while(Result::ok).last() {
        Some(OsProgress::Staged { version }) => Ok(version),
        Some(OsProgress::Failed(reason)) => Err(ControlError::BadRequest(reason)),
        _ => Err(ControlError::Unavailable("the node aborted the update".to_owned())),
    }
}

/// Reboots a node into its staged OS.
pub async fn try_boot(control: &Control, node: NodeId) -> Result<(), ControlError> {
    match node == control.cluster.node {
        true => Ok(control.system.try_once().await?),
        false => peer::call(control, node, &Call::new(Method::POST, "/bramble/os/try")).await,
    }
}
