//! The narrow interface between the leader's loops and Raft: state, leadership and proposals. Tests
//! substitute an in-memory implementation.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bramble_cluster::{ClusterState, Command, NodeId, Outcome, Timestamp};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::{
    Leadership,
    consensus::{Consensus, ProposeError, VotersError},
};

/// Proposes commands without forwarding. Fails immediately unless this node is the leader.
pub(crate) type Propose = Arc<
    dyn Fn(Vec<Command>) -> BoxFuture<'static, Result<Vec<Outcome>, ProposeError>> + Send + Sync,
>;

/// Changes the voters and waits for the result.
pub(crate) type ChangeVoters =
    Arc<dyn Fn(BTreeSet<NodeId>) -> BoxFuture<'static, Result<(), VotersError>> + Send + Sync>;

/// The leader's interface to Raft.
#[derive(Clone)]
pub(crate) struct ConsensusHandle {
    /// This node.
    pub(crate) me: NodeId,
    /// The cluster state, published before a proposal returns.
    pub(crate) state: watch::Receiver<Arc<ClusterState>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) propose: Propose,
    pub(crate) change_voters: ChangeVoters,
    /// Time since a quorum last acknowledged this leader, if it ever did.
    pub(crate) quorum_age: Arc<dyn Fn() -> Option<Duration> + Send + Sync>,
    /// The cluster clock: never behind the last entry.
    pub(crate) now: Arc<dyn Fn() -> Timestamp + Send + Sync>,
}

impl ConsensusHandle {
    pub(crate) fn of(consensus: &Consensus) -> Self {
        let (for_proposals, for_voters) = (consensus.clone(), consensus.clone());
        let (for_clock, for_quorum) = (consensus.clone(), consensus.clone());
        Self {
            me: consensus.node(),
            state: consensus.state(),
            leadership: consensus.leadership(),
            propose: Arc::new(move |commands| {
                let consensus = for_proposals.clone();
                Box::pin(async move {
                    consensus.propose_here(commands).await.map_err(ProposeError::from)
                })
            }),
            change_voters: Arc::new(move |voters| {
                let consensus = for_voters.clone();
                Box::pin(async move { consensus.change_voters(voters).await })
            }),
            quorum_age: Arc::new(move || for_quorum.quorum_age()),
            now: Arc::new(move || for_clock.now()),
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        (self.now)()
    }

    pub(crate) fn state(&self) -> Arc<ClusterState> {
        Arc::clone(&self.state.borrow())
    }

    pub(crate) fn leadership(&self) -> Leadership {
        self.leadership.borrow().clone()
    }

    /// Time since the last quorum acknowledgement, if this node is the leader and it is recent.
    pub(crate) fn live_quorum_age(&self) -> Option<Duration> {
        let is_leader = self.leadership.borrow().is_leader_here;
        is_leader.then(|| (self.quorum_age)()).flatten().filter(|age| *age < MAX_QUORUM_AGE)
    }
}

/// After this long without a quorum acknowledgement, a leader may have been deposed unawares. It
/// stops answering heartbeats and opening sessions.
const MAX_QUORUM_AGE: Duration = Duration::from_millis(500);

#[cfg(test)]
pub(crate) mod in_memory;
