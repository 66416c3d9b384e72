//! The dispatcher: the leader's end of every node's session.
//!
//! It runs on every node. On the leader it accepts sessions, sends assignment changes and receives
//! reports. Elsewhere it redirects to the leader. It makes no decisions: the planner marks nodes as
//! down and places tasks.

mod assignments;
mod batch;
mod inventory;
mod map;
mod secrets_and_configs;
mod session;
mod uncommitted;

use std::sync::Arc;

use bramble_cluster::{ClusterState, NodeId, Peer, limits};
use bramble_peering::PeerStream;
use bramble_threads::JoinSet;
use tokio::{
    io::DuplexStream,
    sync::{mpsc, watch},
};

pub(crate) use self::{
    batch::{Ack, Batch},
    map::ComputedMap,
};
use crate::{consensus_handle::ConsensusHandle, contacts::Contacts};

/// Maximum concurrent sessions and redirects: one per node, plus one that it is replacing.
const MAX_SESSIONS: usize = 2 * limits::NODES;

/// Changes that wait to be proposed together.
const MAX_QUEUED_BATCHES: usize = 1_024;

/// Returns the leader and managers known to a worker.
pub(crate) type RedirectTargets = Arc<dyn Fn() -> (Option<Peer>, Vec<Peer>) + Send + Sync>;

/// A connection that a node opened for its session.
pub(crate) struct Caller<S> {
    /// The authenticated node ID.
    pub(crate) node: NodeId,
    pub(crate) stream: S,
}

/// The leader's end of every node's session.
pub(crate) struct Dispatcher {
    context: Context,
    batches: mpsc::Receiver<Batch>,
    maps: watch::Sender<ComputedMap>,
}

/// State shared by all sessions.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) consensus: ConsensusHandle,
    pub(crate) contacts: Contacts,
    pub(crate) batches: mpsc::Sender<Batch>,
    pub(crate) redirect_targets: RedirectTargets,
    pub(crate) maps: watch::Receiver<ComputedMap>,
}

impl Dispatcher {
    pub(crate) fn new(
        consensus: ConsensusHandle,
        contacts: Contacts,
        redirect_targets: RedirectTargets,
    ) -> Self {
        let (sender, batches) = mpsc::channel(MAX_QUEUED_BATCHES);
        let (maps, computed) = watch::channel(ComputedMap::default());
        let context =
            Context { consensus, contacts, batches: sender, redirect_targets, maps: computed };
        Self { context, batches, maps }
    }

    /// Serves the sessions of other nodes and the in-process session of the local agent.
    pub(crate) async fn run(
        self,
        mut remote: mpsc::Receiver<PeerStream>,
        mut local: mpsc::Receiver<Caller<DuplexStream>>,
    ) -> ! {
        let Self { context, batches, maps } = self;
        let mut sessions: JoinSet<()> = JoinSet::new();
        let batch_task = batch::run(context.consensus.clone(), batches);
        sessions.spawn(async { match batch_task.await {} });
        let map_task = map::publish(context.consensus.clone(), maps);
        sessions.spawn(async { match map_task.await {} });
        loop {
            let has_capacity = sessions.len() <= MAX_SESSIONS + 1;
            tokio::select! {
                Some(stream) = remote.recv(), if has_capacity => {
                    let caller = Caller { node: stream.peer(), stream };
                    sessions.spawn(session::serve(context.clone(), caller));
                }
                Some(caller) = local.recv(), if has_capacity => {
                    sessions.spawn(session::serve(context.clone(), caller));
                }
                Some(result) = sessions.join_next() => {
                    if let Err(error) = result {
                        tracing::error!(%error, "a session panicked");
                    }
                }
            }
        }
    }
}

impl Context {
    /// The leader and managers for a redirect, from the state if any, or else from the directory.
    pub(crate) fn redirect_targets(&self) -> (Option<Peer>, Vec<Peer>) {
        let state = self.consensus.state();
        let leadership = self.consensus.leadership();
        let managers = managers(&state, &leadership.voters);
        if managers.is_empty() {
            return (self.redirect_targets)();
        }
        (leadership.leader.and_then(|leader| peer(&state, leader)), managers)
    }
}

/// The managers and their addresses.
pub(crate) fn managers(
    state: &ClusterState,
    voters: &std::collections::BTreeSet<NodeId>,
) -> Vec<Peer> {
    voters.iter().filter_map(|voter| peer(state, *voter)).collect()
}

fn peer(state: &ClusterState, id: NodeId) -> Option<Peer> {
    let node = state.node(id)?;
    Some(Peer { id, addresses: node.description.addresses.clone() })
}

#[cfg(test)]
mod tests;
