//! Runs operations on the leader, from any node.
//!
//! While there is no leader, a manager serves reads from its own state. Changes fail at once if the
//! quorum is lost, and otherwise wait for the election.

use std::time::{Duration, Instant};

use bramble_cluster::NodeId;
use bramble_manager::{
    Leadership,
    consensus::{LEADER_TIMEOUT, ProposeError},
};
use bramble_planner::problems::AFTER_REMOVAL;
use hyper::{HeaderMap, Response, StatusCode, body::Incoming};
use serde::de::DeserializeOwned;

use crate::{
    Control, ControlError,
    membership::MembershipState,
    peer::{self, Call, FORWARDED, Lost},
};

/// How long a change waits for an election while this node reaches no majority.
const ELECTION_WAIT: Duration = Duration::from_secs(3);
/// How long a read waits before this node serves it from its own state.
const READ_WAIT: Duration = Duration::from_secs(1);
/// How long the leader may take to start its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(25);
/// How long a deposed leader may still respond. One that hands over finishes its requests, and a
/// node that was just promoted does not know the leader at first.
pub const DEPOSED_GRACE: Duration = Duration::from_millis(500);
/// How long a standby keeps forwarding to a manager whose heartbeats are late.
const STANDBY_GRACE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs `local` if this node should serve the request, and otherwise sends `call`, the route of the
/// same operation, to the leader.
pub async fn run<T: DeserializeOwned>(
    control: &Control,
    call: Call,
    local: impl Future<Output = Result<T, ControlError>>,
) -> Result<T, ControlError> {
    match forward(control, &call).await? {
        Some(response) => peer::json(response).await,
        None => local.await,
    }
}

/// [`run`] on behalf of a user, which a locked manager refuses.
pub async fn run_unlocked<T: DeserializeOwned>(
    control: &Control,
    call: Call,
    local: impl Future<Output = Result<T, ControlError>>,
) -> Result<T, ControlError> {
    require_unlocked(control)?;
    run(control, call, local).await
}

/// The leader's response, whatever its status; `None` if this node should serve the request.
pub async fn forward(
    control: &Control,
    call: &Call,
) -> Result<Option<Response<Incoming>>, ControlError> {
    let cluster = &control.cluster;
    if cluster.leadership.borrow().is_leader_here {
        return Ok(None);
    }
    require_forwardable(control, &call.headers)?;
    let started = Instant::now();
    loop {
        match presumed_leader(control) {
            Some(leader) if leader != cluster.node => {
                let deposed = until_deposed(control, leader);
                match peer::try_send(control, leader, call.to_request()?, deposed).await {
                    Ok(response) if response.status() != StatusCode::MISDIRECTED_REQUEST => {
                        return Ok(Some(response));
                    }
                    Err(Lost::NoResponse) if !call.is_read => {
                        return Err(ProposeError::Uncertain.into());
                    }
                    Ok(_) | Err(_) => {}
                }
            }
            Some(_) if cluster.leadership.borrow().is_leader_here => return Ok(None),
            Some(_) | None => {}
        }
        let quorum = require_quorum(control);
        let can_serve = call.is_read && cluster.states.borrow().cluster().is_some();
        if can_serve && (quorum.is_err() || started.elapsed() >= READ_WAIT) {
            return Ok(None);
        }
        quorum?;
        // Slow disks prolong an election.
        let can_elect = cluster.leadership.borrow().reaches_majority();
        if started.elapsed() >= if can_elect { LEADER_TIMEOUT } else { ELECTION_WAIT } {
            return Err(match control.membership.state() {
                MembershipState::Member => quorum_lost(control, &cluster.leadership.borrow()),
                _ => ControlError::Discovering,
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The node to forward to. No election can replace a sole voter, so its standby does not give up on
/// it after a few missed heartbeats.
fn presumed_leader(control: &Control) -> Option<NodeId> {
    (control.cluster.leader)().or_else(|| {
        let leadership = control.cluster.leadership.borrow();
        let is_standby = leadership.voters.len() == 1 && !leadership.is_voter(control.cluster.node);
        let is_recent = leadership.state_age() < STANDBY_GRACE;
        leadership.voters.first().copied().filter(|_| is_standby && is_recent)
    })
}

/// Fails if a request with these headers was already forwarded, or this node is in no cluster.
pub fn require_forwardable(control: &Control, headers: &HeaderMap) -> Result<(), ControlError> {
    match control.membership.state() {
        _ if headers.contains_key(FORWARDED) => Err(ControlError::Misdirected),
        MembershipState::Standalone => Err(ControlError::Standalone),
        MembershipState::Discovering | MembershipState::Member => Ok(()),
    }
}

/// Fails while the quorum is lost, when a list from the local state would mislead. A loss that began
/// a moment ago does not count: it may be an election, or this node may have just started.
///
/// A node that knows of its removal fails at once, because a delayed heartbeat can still make it
/// believe in its former leader. It leads only if its owner has forced a new cluster.
pub fn require_quorum(control: &Control) -> Result<(), ControlError> {
    let leadership = control.cluster.leadership.borrow();
    let is_lost = leadership.leader.is_none()
        && leadership.quorum_lost.is_some_and(|since| since.elapsed() >= READ_WAIT)
        && leadership.reachable.len() <= leadership.voters.len() / 2;
    let is_removed = control.membership.is_removed() && !leadership.is_leader_here;
    if is_lost || is_removed { Err(quorum_lost(control, &leadership)) } else { Ok(()) }
}

/// Fails with Docker's message while this manager waits for the unlock key.
pub fn require_unlocked(control: &Control) -> Result<(), ControlError> {
    match control.membership.is_locked() {
        false => Ok(()),
        true => Err(ControlError::Unavailable(
            "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker \
             swarm unlock\" to unlock it."
                .to_owned(),
        )),
    }
}

/// Completes when a node is no longer the leader, or its response is overdue.
pub async fn until_deposed(control: &Control, leader: NodeId) {
    let sent = Instant::now();
    let mut last_seen = sent;
    while sent.elapsed() < RESPONSE_TIMEOUT {
        if presumed_leader(control) == Some(leader) {
            last_seen = Instant::now();
        } else if last_seen.elapsed() >= DEPOSED_GRACE {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Docker's message, with this node's view of the quorum.
fn quorum_lost(control: &Control, leadership: &Leadership) -> ControlError {
    if control.membership.is_removed() {
        let message = format!("This node was removed from its cluster. {AFTER_REMOVAL}.");
        return ControlError::Unavailable(message);
    }
    let detail = match leadership.voters.len() {
        0 => "this node is a worker and cannot reach a manager".to_owned(),
        voters => format!(
            "no quorum: {} of {voters} managers reachable; if the others are permanently lost, \
             `docker swarm init --force-new-cluster` recovers from this node's state",
            leadership.reachable.len()
        ),
    };
    ControlError::Unavailable(format!(
        "The swarm does not have a leader. It's possible that too few managers are online. Make sure \
         more than half of the managers are online. ({detail})"
    ))
}
