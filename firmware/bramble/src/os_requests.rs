//! Sends the requests of an OS rollout to any node, through this node's API.

use std::{convert::Infallible, sync::Arc};

use anyhow::Result;
use bramble_api::{Router, system_of, try_system};
use bramble_cluster::NodeId;
use bramble_control::{
    Control,
    os_rollout::{Nodes, OsRollouts, WARNING_SOURCE},
};
use bramble_node::HealthWarnings;
use bramble_planner::os_update::System;

/// Drives OS rollouts whenever this node leads.
pub(crate) async fn drive(
    (control, router): (Arc<Control>, Router),
    warnings: HealthWarnings,
) -> Result<Infallible> {
    let warn = |texts| warnings.set(WARNING_SOURCE, texts);
    Ok(OsRollouts(&control.cluster).run(OsRequests(router), warn).await?)
}

/// The OS routes of all nodes.
struct OsRequests(Router);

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
        try_system(&self.0, node).await.map_err(|error| error.to_string())
    }
}
