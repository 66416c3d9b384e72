//! The standby: a learner that keeps a copy of a sole voter's log. The leader never waits for it.

use std::collections::BTreeSet;

use bramble_cluster::NodeId;
use openraft::{RaftMetrics, rt::WatchReceiver as _};

use super::{
    Consensus, RunningRaft,
    types::{Types, Voter},
};

impl Consensus {
    pub(super) fn choose_standby(
        &self,
        voters: &BTreeSet<NodeId>,
        learners: &BTreeSet<NodeId>,
    ) -> Option<NodeId> {
        bramble_planner::standby(&self.inner.state.borrow(), voters, learners)
    }

    /// Whether this node's log names it as the learner of a sole voter.
    pub(super) fn is_standby(&self) -> bool {
        let leadership = self.inner.leadership.borrow();
        leadership.voters.len() == 1 && leadership.learners.contains(&self.inner.node)
    }

    /// Starts replicating to the standby, if this node leads and one is missing.
    pub(super) fn add_standby(&self, running: &RunningRaft) {
        let Ok((voters, learners)) = super::voters::members(running) else { return };
        let missing = self.choose_standby(&voters, &learners).filter(|it| !learners.contains(it));
        let Some(node) = missing else { return };
        let (consensus, raft) = (self.clone(), running.raft.clone());
        bramble_threads::spawn(async move {
            let Ok(_guard) = consensus.inner.voter_change_lock.try_lock() else { return };
            // The change that held the lock may have removed this leader.
            let me = Voter(consensus.inner.node);
            if raft.metrics().borrow_watched().membership_config.get_node(&me).is_none() {
                return;
            }
            match consensus.commit_change(raft.add_learner(Voter(node), (), false)).await {
                Ok(()) => tracing::info!(%node, "replicating the cluster state to a standby"),
                Err(error) => tracing::debug!(%node, %error, "failed to add a standby; will retry"),
            }
        });
    }
}

/// The learners. A leader omits those that lack the entry that names them.
pub(super) fn learners(metrics: &RaftMetrics<Types>) -> BTreeSet<NodeId> {
    let named_at = *metrics.membership_config.log_id();
    let has_copy = |node: &Voter| {
        metrics.replication.as_ref().is_none_or(|all| all.get(node).copied().flatten() >= named_at)
    };
    metrics
        .membership_config
        .membership()
        .non_write_voter_ids()
        .filter(has_copy)
        .map(|it| it.0)
        .collect()
}
