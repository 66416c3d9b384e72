//! The status of replicated volumes: the catalog, combined with what their nodes observe.

use std::collections::{BTreeMap, BTreeSet};

use bramble_api_types::{
    json::rfc3339,
    replication::{ReplicaStatus, Replication, ReplicationState as State},
};
use bramble_cluster::{ClusterState, NodeId, NodeState, Volume, VolumeId};
use bramble_planner::health::Condition;
pub use bramble_storage::mirror::MirrorStatus;
use futures_util::FutureExt;

use crate::{
    Control, ControlError,
    peer::{self, Call},
};

/// The route on which the leader serves [`list`].
pub const ROUTE: &str = "/bramble/replicated-volumes";

/// The route on which a node serves [`local`] to other nodes.
pub const LOCAL_ROUTE: &str = "/bramble/mirrors";

/// The observed status of each copy. It changes too often for the Raft log.
pub type Observations = BTreeMap<(VolumeId, NodeId), MirrorStatus>;

/// The status of this node's copies.
pub fn local(control: &Control) -> Vec<(VolumeId, MirrorStatus)> {
    control.mirrors.status().into_iter().collect()
}

/// All replicated volumes, by name. Runs on the leader.
pub async fn list(control: &Control) -> Vec<Replication> {
    select(control, &control.cluster.state(), |_| true).await
}

/// The selected replicated volumes, by name.
pub(crate) async fn select(
    control: &Control,
    state: &ClusterState,
    is_selected: impl Fn(&Volume) -> bool,
) -> Vec<Replication> {
    let volumes: Vec<&Volume> =
        state.volumes().replicated().map(|(it, _)| it).filter(|it| is_selected(it)).collect();
    let observed = observe(control, state, &volumes).await;
    let mut all: Vec<_> = volumes.iter().map(|it| describe(state, it, &observed)).collect();
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all
}

/// Queries the nodes of these volumes. Those that do not respond are left out.
pub async fn observe(control: &Control, state: &ClusterState, volumes: &[&Volume]) -> Observations {
    let nodes: BTreeSet<NodeId> =
        volumes.iter().flat_map(|it| it.nodes()).filter(|node| is_ready(state, *node)).collect();
    let answers = peer::ask_each(control, Vec::from_iter(nodes), peer::QUERY_TIMEOUT, |node| {
        of_node(control, node).boxed()
    });
    let mut observed = Observations::new();
    for answer in answers.await {
        // Without an observation, a copy has the status that the catalog records.
        for (id, status) in answer.result.unwrap_or_default() {
            observed.insert((id, answer.node), status);
        }
    }
    observed
}

async fn of_node(
    control: &Control,
    node: NodeId,
) -> Result<Vec<(VolumeId, MirrorStatus)>, ControlError> {
    match node == control.cluster.node {
        true => Ok(local(control)),
        false => peer::call(control, node, &Call::get(LOCAL_ROUTE)).await,
    }
}

/// The status of a volume, which may be a plain one.
pub fn describe(state: &ClusterState, volume: &Volume, observed: &Observations) -> Replication {
    let mut status = recorded(volume, |node| is_ready(state, node));
    let Some((condition, message)) = Condition::of(state, volume) else {
        // The exported files take the image's place only when the node deletes it.
        if state.volumes().survey().is_retiring(volume.node, volume.copy.id) {
            status.state = State::Reverting;
        }
        return status;
    };
    (status.state, status.message) = (present(condition), message);
    let seen = |node: NodeId| observed.get(&(volume.copy.id, node));
    for (copy, node) in status.copies.iter_mut().zip(volume.nodes()) {
        if let Some(seen) = seen(node).filter(|_| copy.error.is_empty()) {
            copy.error.clone_from(&seen.error);
        }
    }
    if seen(volume.node).is_some_and(|it| it.is_frozen)
        && matches!(condition, Condition::Healthy | Condition::Syncing | Condition::Degraded)
    {
        status.state = State::Unavailable;
        status.message = format!(
            "blocks writes on {} until a quorum confirms the loss of the other copy",
            volume.hostname
        );
    } else if condition == Condition::Syncing {
        status.sync_percent = volume.nodes().find_map(|node| seen(node)?.resync_percent);
        if let Some(percent) = status.sync_percent {
            status.message.push_str(&format!(" ({percent}%)"));
        } else if seen(volume.node).is_some_and(|it| !it.is_connected) {
            status.message.push_str(" (not connected yet)");
            if let Some(copy) = status.copies.iter().find(|copy| !copy.error.is_empty()) {
                status.state = State::Degraded;
                status.message = format!("cannot sync on {}: {}", copy.hostname, copy.error);
            }
        }
    } else if condition == Condition::Healthy && status.size < status.requested_size {
        status
            .message
            .push_str(&format!(", and is growing to {} MiB", status.requested_size >> 20));
    }
    status
}

/// The part of the status that needs only the volume's record.
pub(super) fn recorded(volume: &Volume, is_ready: impl Fn(NodeId) -> bool) -> Replication {
    let plain = Replication {
        id: volume.copy.id.to_string(),
        name: volume.copy.name.clone(),
        version: volume.version.0,
        state: State::Plain,
        message: format!("is a plain volume on {}", volume.hostname),
        error: volume.replication_error.clone(),
        ..Replication::default()
    };
    let Some(replication) = &volume.replication else { return plain };
    let copies = volume.nodes().filter_map(|node| {
        let copy = replication.copies.get(&node)?;
        Some(ReplicaStatus {
            node: node.to_string(),
            hostname: copy.hostname.clone(),
            is_primary: node == volume.node,
            is_in_sync: copy.is_in_sync && !replication.needs_consent,
            is_reachable: is_ready(node),
            error: copy.failure.as_ref().map(|it| it.reason.clone()).unwrap_or_default(),
        })
    });
    let integrity = replication.integrity.clone().unwrap_or_default();
    let mismatch = integrity.mismatch.unwrap_or_default();
    Replication {
        state: State::Unknown,
        message: "is in an unknown state: no manager responded".to_owned(),
        size: replication.usable_size,
        requested_size: replication.size,
        epoch: replication.epoch,
        copies: copies.collect(),
        is_verifying: integrity.requested.is_some(),
        verified_at: integrity.verified_at.map(rfc3339),
        differing_bytes: mismatch.bytes,
        differing_files: mismatch.files,
        ..plain
    }
}

pub(super) fn is_ready(state: &ClusterState, node: NodeId) -> bool {
    state.member(node).is_some_and(|it| it.status.state == NodeState::Ready)
}

const fn present(condition: Condition) -> State {
    match condition {
        Condition::Healthy => State::Healthy,
        Condition::Converting => State::Converting,
        Condition::Reverting => State::Reverting,
        Condition::Mounting => State::Mounting,
        Condition::Syncing => State::Syncing,
        Condition::Degraded => State::Degraded,
        Condition::FailingOver => State::FailingOver,
        Condition::Unavailable => State::Unavailable,
    }
}
