//! The cluster's volume catalog.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bramble_api_types::escape_component;
use bramble_cluster::{
    ClusterState, Command, Feature, NodeId, Version, Volume, VolumeCommand, VolumeId,
};
pub use bramble_planner::volumes::edits::obstacle;
use bramble_planner::{
    references::references,
    volumes::{best_node_for, choice::Choice, edits::copy_obstacle},
};
use hyper::StatusCode;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use crate::{
    Control, ControlError, leader,
    membership::MembershipState,
    peer::{self, Call},
};

/// The leader's route for [`obstacle`].
pub const OBSTACLE_ROUTE: &str = "/bramble/edit-obstacle";
/// How long the cluster may take to record a volume of this node.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(15);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Binds services to a volume, in place of the one that it `replaces`.
pub async fn choose(
    control: &Control,
    id: &str,
    replaces: Option<&str>,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let known = |id: &str| by_id(&state, id).map(|volume| volume.copy.id);
    let (id, replaces) = (known(id)?, replaces.map(known).transpose()?);
    control.cluster.change(Command::Volume(VolumeCommand::Use { id, replaces })).await.map(drop)
}

/// Switches an application to its superseded copies on the node of this one. Returns their names.
pub async fn choose_all(control: &Control, id: &str) -> Result<Vec<String>, ControlError> {
    let state = control.cluster.state();
    let choice = choice_of(&state, id)?;
    control.cluster.change(Command::Volume(choice.switch())).await?;
    Ok(choice.names())
}

/// Leaves an application's superseded copies on the node of this one unused. Returns their names.
pub async fn dismiss(control: &Control, id: &str) -> Result<Vec<String>, ControlError> {
    let state = control.cluster.state();
    let choice = choice_of(&state, id)?;
    control.cluster.change(Command::Volume(choice.dismiss())).await?;
    Ok(choice.names())
}

fn choice_of<'a>(state: &'a ClusterState, id: &str) -> Result<Choice<'a>, ControlError> {
    state.require(Feature::Trash)?;
    let volume = by_id(state, id)?;
    Choice::of(state, volume).ok_or_else(|| {
        ControlError::Conflict(format!(
            "no service uses another copy in place of volume {} on {}: see `bramble volume ls`",
            volume.copy.name, volume.hostname
        ))
    })
}

/// Gives up a volume, so that its services may start with a new one.
pub async fn discard(control: &Control, id: &str) -> Result<(), ControlError> {
    let id = by_id(&control.cluster.state(), id)?.copy.id;
    control.cluster.change(Command::Volume(VolumeCommand::Discard { id })).await.map(drop)
}

/// The node on which to restore a volume.
pub fn destination(state: &ClusterState, id: &str) -> Result<NodeId, ControlError> {
    let volume = by_id(state, id)?;
    best_node_for(state, volume).ok_or_else(|| {
        ControlError::Conflict(format!(
            "no active node without a volume {} meets the constraints of its services: choose one \
             with --node",
            volume.copy.name
        ))
    })
}

/// The nodes on which services have a volume.
pub fn nodes_of(state: &ClusterState, name: &str) -> BTreeSet<NodeId> {
    let tracked = state.volumes().named(name).filter(|it| !state.services_using(it).is_empty());
    let users =
        state.services().values().filter(|it| it.spec.task.local_volumes().any(|n| n == name));
    let untracked =
        users.flat_map(|service| service.volumes.values().map(|location| location.node));
    tracked.map(|volume| volume.node).chain(untracked).collect()
}

/// The names, possibly with templates, of the volumes that the cluster refers to.
pub fn needed_names(state: &ClusterState) -> BTreeSet<String> {
    references(state).volumes
}

/// [`needed_names`] from any node. A member that cannot reach the leader must not prune.
pub(super) async fn fetch_needed(control: &Control) -> Result<BTreeSet<String>, ControlError> {
    if control.membership.state() != MembershipState::Member {
        return Ok(BTreeSet::new());
    }
    let needed =
        read_from_leader(control, "/bramble/needed-volumes", |state| Ok(needed_names(state))).await;
    needed.map_err(|error| {
        ControlError::Unavailable(format!(
            "failed to find out which volumes services need: {error}"
        ))
    })
}

/// [`obstacle`] for a volume of this node. No operation advances without a leader, so a manager
/// then decides from what it knows.
pub(crate) async fn fetch_obstacle(
    control: &Control,
    id: VolumeId,
    name: &str,
) -> Result<Option<String>, ControlError> {
    if control.membership.state() != MembershipState::Member {
        return Ok(None);
    }
    let node = control.cluster.node;
    let call =
        Call::get(format!("{OBSTACLE_ROUTE}?on={node}&id={id}&name={}", escape_component(name)));
    match leader::forward(control, &call).await? {
        // A leader of an earlier release lacks the route.
        Some(response) if response.status() != StatusCode::NOT_FOUND => peer::json(response).await,
        _ => Ok(obstacle(&control.cluster.state(), node, id, name).or_else(|| {
            let is_leader = control.cluster.leadership.borrow().is_leader_here;
            copy_obstacle(control.node.network_map().volumes.get(&id).filter(|_| !is_leader)?, node)
        })),
    }
}

/// Waits until the cluster has recorded a volume of this node.
pub(super) async fn register(control: &Control, name: &str) -> Result<VolumeId, ControlError> {
    let identity = control.engine.volumes().identity(name).await;
    let id = identity.map_err(|error| ControlError::internal(&error))?.id;
    let is_pending = || {
        let map = control.node.network_map();
        map.survey.is_some() && !map.volumes.contains_key(&id)
    };
    let recorded = async {
        while is_pending() {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(REGISTER_TIMEOUT, recorded).await.map(|()| id).map_err(|_| {
        let cause = "the cluster has not recorded it yet; check that there is a leader";
        ControlError::Unavailable(format!("volume {name} exists on this node, but {cause}"))
    })
}

/// The record of a volume of this node.
pub(super) async fn record_of(control: &Control, name: &str) -> Option<Arc<Volume>> {
    let map = control.node.network_map();
    let is_ours = |it: &&Arc<Volume>| it.node == control.cluster.node && it.copy.name == name;
    map.volumes.values().find(is_ours)?;
    let id = control.engine.volumes().identity(name).await.ok()?.id;
    map.volumes.get(&id).filter(is_ours).cloned()
}

/// Records that a user deleted a volume. If this fails, the volume counts as missing, and its
/// services wait until it is discarded.
pub(super) async fn forget(control: &Control, volume: &Volume) {
    let command = VolumeCommand::Remove { id: volume.copy.id, version: Version(0) };
    match control.cluster.change(Command::Volume(command)).await {
        Ok(_) | Err(ControlError::Missing(_)) => {}
        Err(error) => {
            tracing::warn!(volume.copy.name, %error, "failed to record a volume's removal")
        }
    }
}

/// Reads `path` from the leader, or evaluates `local` if this node is the leader. It never falls back
/// to a follower's state, because the result decides what happens to data.
pub(crate) async fn read_from_leader<T: DeserializeOwned>(
    control: &Control,
    path: &str,
    local: impl FnOnce(&ClusterState) -> Result<T, ControlError>,
) -> Result<T, ControlError> {
    let call = Call { is_read: false, ..Call::get(path) };
    leader::run(control, call, async { local(&control.cluster.state()) }).await
}

pub(super) fn by_id<'a>(state: &'a ClusterState, id: &str) -> Result<&'a Volume, ControlError> {
    state.require(Feature::Volumes)?;
    let volume = id.parse().ok().and_then(|id| state.volumes().get(id));
    volume.ok_or_else(|| ControlError::NotFound { kind: "volume", name: id.to_owned() })
}
