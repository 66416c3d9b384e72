//! Sends the requests of an OS rollout to any node, through this node's API.

use anyhow::{Result, bail};
use axum::{
    body::{Body, Bytes, to_bytes},
    http::Request,
};
use bramble_api::{Router, system_of};
use bramble_api_types::os::OsProgress;
use bramble_cluster::NodeId;
use bramble_control::{local_node::Archive, peer::JSON_BYTES};
use bramble_node::os_rollout::Nodes;
use bramble_planner::os_update::System;
use serde::Deserialize;
use tokio_util::io::ReaderStream;
use tower::ServiceExt;

/// The OS routes of all nodes.
pub(crate) struct OsRequests(pub(crate) Router);

#[derive(Deserialize)]
struct ErrorBody {
    message: String,
}

impl OsRequests {
    /// Writes an update to a node's inactive slot, and returns its version.
    pub(crate) async fn stage(&self, node: NodeId, file: Archive) -> Result<String> {
        let file = Body::from_stream(ReaderStream::new(file));
        let lines = self.post(&format!("/bramble/os?node={node}"), file).await?;
        match serde_json::Deserializer::from_slice(&lines).into_iter().map_while(Result::ok).last()
        {
            Some(OsProgress::Staged { version }) => Ok(version),
            Some(OsProgress::Failed(reason)) => bail!(reason),
            _ => bail!("the node aborted the update"),
        }
    }

    async fn post(&self, path: &str, body: Body) -> Result<Bytes> {
        let response = self.0.clone().oneshot(Request::post(path).body(body)?).await?;
        let is_success = response.status().is_success();
        let body = to_bytes(response.into_body(), JSON_BYTES).await?;
        if !is_success {
            bail!(serde_json::from_slice::<ErrorBody>(&body)?.message);
        }
        Ok(body)
    }
}

impl Nodes for OsRequests {
    async fn system(&self, node: NodeId) -> Option<System> {
        let status = system_of(&self.0, node).await.ok()?;
        Some(System {
            version: status.version,
            slot: status.slot,
            is_trial: status.is_trial,
            staged: status.staged,
            failure: status.failure.map(|failure| (failure.version, failure.reason)),
        })
    }

    async fn try_boot(&self, node: NodeId) -> Result<(), String> {
        let response = self.post(&format!("/bramble/os/try?node={node}"), Body::empty()).await;
        response.map(drop).map_err(|error| format!("{error:#}"))
    }
}
