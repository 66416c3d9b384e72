//! Keeps leadership away from a witness, which serves no API.
//!
//! It must still be able to lead: a node that lacks entries of the lost leader cannot win an
//! election. The witness then wins, replicates them and hands over. Raft's rules are unchanged.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::NodeId;

use super::{Consensus, Inner};

/// How long after its last contact with a quorum a witness starts to campaign. The nodes get two
/// attempts first. A longer election timeout would also extend the lease, and delay its vote for
/// them.
const CAMPAIGN_DELAY: Duration = Duration::from_millis(1_400);
/// The interval between attempts to hand over.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(1);

/// Does nothing unless this node is a witness.
#[derive(Debug, Default)]
pub(super) struct WitnessPolicy {
    handed_over_at: Option<Instant>,
}

impl WitnessPolicy {
    /// Acts on the current leadership.
    pub(super) fn update(&mut self, inner: &Arc<Inner>) {
        if !inner.is_witness(inner.node) {
            return;
        }
        let leadership = inner.leadership.borrow().clone();
        inner.view.set_yielding(leadership.state_age() < CAMPAIGN_DELAY);
        // Its first entry is committed by now, so a node has caught up.
        if leadership.is_leader_here
            && self.handed_over_at.is_none_or(|at| at.elapsed() >= HANDOVER_INTERVAL)
        {
            self.handed_over_at = Some(Instant::now());
            tracing::info!("this witness is the leader; handing over to a node");
            let consensus = Consensus { inner: Arc::clone(inner) };
            bramble_threads::spawn(async move { consensus.hand_over_to_best_voter().await });
        }
    }
}

impl Inner {
    pub(super) fn is_witness(&self, node: NodeId) -> bool {
        self.state.borrow().node(node).is_some_and(|node| node.description.is_witness)
    }
}
