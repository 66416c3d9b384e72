//! This node's view of its Raft role, shared between tasks.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bramble_cluster::NodeId;
use tokio::sync::mpsc;

use crate::consensus::wire::RemovalNotice;

/// Maximum queued events. They recur, so dropping further ones is safe.
pub(crate) const MAX_QUEUED_EVENTS: usize = 16;

/// A membership event reported by a peer.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Event {
    /// A peer reports that this node is not a voter any more.
    Removed(NodeId, RemovalNotice),
    /// A voter has lost its log.
    LogLost(NodeId),
}

/// The voters, the last quorum acknowledgement and the current leader.
#[derive(Debug, Clone)]
pub(crate) struct LocalView {
    state: Arc<Mutex<ViewState>>,
    events: mpsc::Sender<Event>,
}

#[derive(Debug, Default)]
struct ViewState {
    voters: BTreeSet<NodeId>,
    last_quorum: Option<Instant>,
    followed: Option<FollowedLeader>,
    is_yielding: bool,
}

/// The leader whose request this node last accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FollowedLeader {
    pub(crate) leader: NodeId,
    /// When the request was accepted.
    pub(crate) accepted_at: Instant,
    /// When the request arrived, which is a flush earlier if it had entries.
    received: Instant,
    /// The leader's last quorum acknowledgement, or `None` if it has had none in its term.
    pub(crate) last_quorum: Option<Instant>,
}

impl LocalView {
    /// Returns an empty view and the receiver for its events.
    pub(crate) fn new() -> (Self, mpsc::Receiver<Event>) {
        let (events, receiver) = mpsc::channel(MAX_QUEUED_EVENTS);
        (Self { state: Arc::default(), events }, receiver)
    }

    /// Updates the view from openraft's metrics.
    pub(crate) fn update(&self, voters: BTreeSet<NodeId>, last_quorum: Option<Instant>) {
        let mut state = self.lock();
        state.voters = voters;
        state.last_quorum = last_quorum;
    }

    /// Whether this node leaves the next election to the other voters.
    pub(crate) fn is_yielding(&self) -> bool {
        self.lock().is_yielding
    }

    pub(crate) fn set_yielding(&self, is_yielding: bool) {
        self.lock().is_yielding = is_yielding;
    }

    pub(crate) fn is_voter(&self, node: NodeId) -> bool {
        self.lock().voters.contains(&node)
    }

    /// Time since a quorum last acknowledged this node as leader.
    pub(crate) fn quorum_age(&self) -> Option<Duration> {
        self.lock().last_quorum.map(|at| at.elapsed())
    }

    /// A leader's request was accepted. Heartbeats overtake requests that wait for a flush, so
    /// the request that arrived last counts.
    pub(crate) fn follow(&self, leader: NodeId, received: Instant, quorum_age: Option<Duration>) {
        let last_quorum = quorum_age.and_then(|age| received.checked_sub(age));
        let mut state = self.lock();
        if state.followed.is_none_or(|it| it.received <= received) {
            state.followed =
                Some(FollowedLeader { leader, accepted_at: Instant::now(), received, last_quorum });
        }
    }

    /// The leader that was last followed.
    pub(crate) fn followed(&self) -> Option<FollowedLeader> {
        self.lock().followed
    }

    /// Resets the view.
    pub(crate) fn reset(&self) {
        *self.lock() = ViewState::default();
    }

    /// Queues an event. Drops it if the queue is full, because it will recur.
    pub(crate) fn report(&self, event: Event) {
        if self.events.try_send(event).is_err() {
            tracing::debug!(?event, "dropped");
        }
    }

    fn lock(&self) -> MutexGuard<'_, ViewState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
