//! The operating system of any node.

use std::sync::Arc;

use bramble_api_types::os::{OsProgress, OsStatus};
use bramble_cluster::{NodeId, chain};
use hyper::{Method, Request};
use tokio::sync::mpsc;
use tokio_util::io::{ReaderStream, StreamReader};

use crate::{
    Control, ControlError,
    operating_system::Archive,
    peer::{self, Call},
    transfers::PROGRESS_LINES,
};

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
        let request = Request::post("/bramble/os").body(peer::stream_body(ReaderStream::new(file)));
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

/// Starts to download the offered update to a node's inactive slot. The receiver gets only the outcome.
pub fn stage_offer(
    control: Arc<Control>,
    name: &str,
) -> Result<mpsc::Receiver<OsProgress>, ControlError> {
    let node = peer::find_node(&control, name)?;
    let offer = control.os_offer.borrow().clone();
    if !offer.versions.contains_key(&node) {
        return Err(ControlError::Conflict(format!("no OS update is offered for node {name}")));
    }
    let (sender, outcome) = mpsc::channel(1);
    bramble_threads::spawn(async move {
        let staged = match download(&control, &offer.url).await {
            Ok(file) => stage(&control, node, file).await,
            Err(error) => Err(error),
        };
        let outcome = match staged {
            Ok(version) => OsProgress::Staged { version },
            Err(error) => OsProgress::Failed(error.to_string()),
        };
        let _ = sender.send(outcome).await;
    });
    Ok(outcome)
}

async fn download(control: &Control, url: &str) -> Result<Archive, ControlError> {
    let response = control.images.registries().download(url).await.map_err(|error| {
        let cause = chain(&error).replace(url, "[mqtt] updates");
        ControlError::Unavailable(format!("failed to download the OS update: {cause}"))
    })?;
    Ok(Box::new(StreamReader::new(response.chunks())))
}

/// Reboots a node into its staged OS.
pub async fn try_boot(control: &Control, node: NodeId) -> Result<(), ControlError> {
    match node == control.cluster.node {
        true => Ok(control.system.try_once().await?),
        false => peer::call(control, node, &Call::new(Method::POST, "/bramble/os/try")).await,
    }
}
