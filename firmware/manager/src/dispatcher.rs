//! The dispatcher: the leader's end of every node's session.
//!
//! It runs on every board. Where the leader is, it opens sessions, hands each node its whole
//! assignment whenever that changed, and takes reports; elsewhere it shows the way to the leader.
//! It decides nothing: who is down, and what runs where, is planned.

mod batch;
mod documents;
mod map;
mod orders;
mod session;

use std::{convert::Infallible, sync::Arc};

use bramble_cluster::{ClusterState, NodeId, Peer, limits};
use bramble_peering::PeerStream;
use bramble_threads::JoinSet;
use tokio::{
    io::DuplexStream,
    sync::{mpsc, watch},
};

pub(crate) use self::{
    batch::{Batch, Taken},
    map::Drawn,
};
use crate::{consensus_handle::ConsensusHandle, contacts::Contacts};

/// Sessions, and questions for the leader, at the same time. One of each of the most nodes that a
/// cluster can have, and as many again that are being replaced.
const SESSIONS: usize = 2 * limits::NODES;

/// Changes that wait to be proposed together.
const BATCHES: usize = 1_024;

/// What a board that is no manager knows of the leader and the managers.
pub(crate) type Directions = Arc<dyn Fn() -> (Option<Peer>, Vec<Peer>) + Send + Sync>;

/// A connection that a node opened for its session.
pub(crate) struct Caller<S> {
    /// Which node; its certificate has shown that.
    pub(crate) node: NodeId,
    /// The connection.
    pub(crate) stream: S,
}

/// The leader's end of every node's session.
pub(crate) struct Dispatcher {
    context: Context,
    batches: mpsc::Receiver<Batch>,
    maps: watch::Sender<Drawn>,
}

/// What every session needs.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) consensus: ConsensusHandle,
    pub(crate) contacts: Contacts,
    pub(crate) batches: mpsc::Sender<Batch>,
    pub(crate) directions: Directions,
    pub(crate) maps: watch::Receiver<Drawn>,
}

impl Dispatcher {
    pub(crate) fn new(
        consensus: ConsensusHandle,
        contacts: Contacts,
        directions: Directions,
    ) -> Self {
        let (sender, batches) = mpsc::channel(BATCHES);
        let (maps, drawn) = watch::channel(Drawn::default());
        let context = Context { consensus, contacts, batches: sender, directions, maps: drawn };
        Self { context, batches, maps }
    }

    /// Serves sessions: those of other boards, and the one of this board's own agent, which needs
    /// no network.
    pub(crate) async fn run(
        self,
        mut remote: mpsc::Receiver<PeerStream>,
        mut local: mpsc::Receiver<Caller<DuplexStream>>,
    ) -> Infallible {
        let Self { context, batches, maps } = self;
        let mut sessions: JoinSet<()> = JoinSet::new();
        let proposing = batch::run(context.consensus.clone(), batches);
        sessions.spawn(async { match proposing.await {} });
        let drawing = map::draw(context.consensus.clone(), maps);
        sessions.spawn(async { match drawing.await {} });
        loop {
            let has_room = sessions.len() <= SESSIONS + 1;
            tokio::select! {
                Some(stream) = remote.recv(), if has_room => {
                    let caller = Caller { node: stream.peer(), stream };
                    sessions.spawn(session::serve(context.clone(), caller));
                }
                Some(caller) = local.recv(), if has_room => {
                    sessions.spawn(session::serve(context.clone(), caller));
                }
                Some(ended) = sessions.join_next() => {
                    if let Err(error) = ended {
                        tracing::error!(%error, "a session panicked");
                    }
                }
            }
        }
    }
}

impl Context {
    /// Whom to ask for the leader: from the state where there is one, or else as this board heard.
    pub(crate) fn directions(&self) -> (Option<Peer>, Vec<Peer>) {
        let state = self.consensus.state();
        let leadership = self.consensus.leadership();
        let managers = managers(&state, &leadership.voters);
        if managers.is_empty() {
            return (self.directions)();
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
