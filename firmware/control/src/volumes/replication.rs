//! Converts, grows, verifies and promotes replicated volumes. These operations run on the leader
//! and only record the request, so the work continues if the client disconnects.

use std::time::Duration;

use bramble_api_types::replication::Replication;
use bramble_cluster::{
    ClusterState, Feature, Labels, NodeId, ReplicationCommand, ReplicationStep, Version, Volume,
    replicated_size,
};

use super::{
    catalog::by_id,
    status::{self, Observations},
};
use crate::{Control, ControlError, lookup};

/// The route on which the leader serves [`check`].
pub const CHECK_ROUTE: &str = "/bramble/replication-check";

/// How long a conversion waits for the image of the previous one to be deleted.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Fails with the reason if a node could not be the primary of a new replicated volume.
pub fn check(state: &ClusterState, primary: &str) -> Result<(), ControlError> {
    Ok(state.check_replication(Some(lookup::node(state, primary)?.id))?)
}

/// The status of a volume, which may be a plain one.
pub async fn inspect(control: &Control, id: &str) -> Result<Replication, ControlError> {
    let state = control.cluster.state();
    let volume = by_id(&state, id)?;
    let observed = status::observe(control, &state, &[volume]).await;
    Ok(status::describe(&state, volume, &observed))
}

/// Starts to convert or grow a volume. The values are those of the driver options.
pub async fn replicate(
    control: &Control,
    id: &str,
    replicas: Option<&str>,
    size: Option<&str>,
) -> Result<Replication, ControlError> {
    let mut options = Labels::from([("replicas".to_owned(), replicas.unwrap_or("2").to_owned())]);
    options.extend(size.map(|size| ("size".to_owned(), size.to_owned())));
    let state = control.cluster.state();
    let (size, volume) = (replicated_size(&options)?, by_id(&state, id)?);
    if volume.replication.is_none() {
        if size.is_none() {
            return Err(not_replicated(volume));
        }
        state.check_replication(Some(volume.node))?;
        let mut states = control.cluster.states.clone();
        let deleted =
            states.wait_for(|it| !it.volumes().survey().is_retiring(volume.node, volume.copy.id));
        // After a timeout, the command is rejected with that reason.
        drop(tokio::time::timeout(CLEANUP_TIMEOUT, deleted).await);
    }
    let command = match size {
        Some(size) => ReplicationCommand::Enable { id: volume.copy.id, version: Version(0), size },
        None => ReplicationCommand::Disable { id: volume.copy.id },
    };
    submit(control, id, command).await
}

/// Makes a copy the primary although it may be stale. Without `to`, that is the only reachable one.
pub async fn promote(
    control: &Control,
    id: &str,
    to: Option<&str>,
    accepts_loss: bool,
) -> Result<Replication, ControlError> {
    let state = control.cluster.state();
    let volume = by_id(&state, id)?;
    let (node, host) = candidate(&state, volume, to)?;
    if !accepts_loss {
        return Err(ControlError::BadRequest(format!(
            "promoting the copy of {} on {host} discards every write that it has missed: confirm \
             with --accept-loss",
            volume.copy.name
        )));
    }
    submit(control, id, ReplicationCommand::Promote { id: volume.copy.id, node }).await
}

/// Requests a comparison of the copies.
pub async fn verify(control: &Control, id: &str) -> Result<Replication, ControlError> {
    submit_step(control, id, ReplicationStep::Verify).await
}

/// Resolves a mismatch: the copy on `keep` becomes the primary, and the other is rebuilt from it.
pub async fn repair(control: &Control, id: &str, keep: &str) -> Result<Replication, ControlError> {
    if keep.is_empty() {
        return Err(ControlError::BadRequest("name the node whose copy to keep".to_owned()));
    }
    let state = control.cluster.state();
    let (volume, node) = (by_id(&state, id)?, lookup::node(&state, keep)?.id);
    if volume.nodes().all(|holder| holder != node) {
        let (name, host) = (&volume.copy.name, state.hostname(node));
        return Err(ControlError::Conflict(format!("volume {name} has no copy on {host}")));
    }
    let may_wait_for_consent = volume.replication.as_ref().is_some_and(|replication| {
        replication.is_claim_unverified()
            && !replication.is_redundant()
            && replication.mismatch().is_none()
    });
    if may_wait_for_consent && node == volume.node {
        state.require(Feature::UnverifiedClaims)?;
        return submit_step(control, id, ReplicationStep::Trust).await;
    }
    submit_step(control, id, ReplicationStep::Keep(node)).await
}

async fn submit_step(
    control: &Control,
    id: &str,
    step: ReplicationStep,
) -> Result<Replication, ControlError> {
    let state = control.cluster.state();
    let volume = by_id(&state, id)?;
    let epoch = volume.replication.as_ref().ok_or_else(|| not_replicated(volume))?.epoch;
    state.require(Feature::Verification)?;
    submit(control, id, ReplicationCommand::Step { id: volume.copy.id, epoch, step }).await
}

fn candidate<'a>(
    state: &ClusterState,
    volume: &'a Volume,
    to: Option<&str>,
) -> Result<(NodeId, &'a str), ControlError> {
    let (name, replication) =
        (&volume.copy.name, volume.replication.as_ref().ok_or_else(|| not_replicated(volume))?);
    let copies = replication.copies.iter().map(|(node, copy)| (*node, copy.hostname.as_str()));
    let copies: Vec<_> = copies
        .filter(|(node, host)| match to {
            Some(to) => *host == to || lookup::node(state, to).is_ok_and(|it| it.id == *node),
            None => status::is_ready(state, *node),
        })
        .collect();
    let reason = match (copies.as_slice(), to) {
        _ if state.volume_outage(volume).is_none() => {
            "is available: to change its primary, use `bramble volume move`".to_owned()
        }
        ([only], _) => return Ok(*only),
        ([], Some(to)) => format!("has no copy on {to}"),
        ([], None) => "has no copy on a reachable node".to_owned(),
        ([(_, one), (_, other), ..], _) => {
            format!("has copies on {one} and {other}: choose one with --node")
        }
    };
    Err(ControlError::Conflict(format!("volume {name} {reason}")))
}

async fn submit(
    control: &Control,
    id: &str,
    command: ReplicationCommand,
) -> Result<Replication, ControlError> {
    control.cluster.change(command.into()).await?;
    let state = control.cluster.state();
    Ok(status::describe(&state, by_id(&state, id)?, &Observations::new()))
}

fn not_replicated(volume: &Volume) -> ControlError {
    ControlError::Conflict(format!("volume {} is not replicated", volume.copy.name))
}
