//! Separates a forced new cluster from the one that it replaces.
//!
//! Raft cannot reconcile the two logs, and a former sole voter elects itself when it returns. A
//! forced new cluster therefore starts an *era*: a range of terms that elections never leave. No
//! request crosses eras. The node of the earlier one discards its log and rejoins as a worker,
//! unless it is part of a working majority.

use std::{
    fs, io,
    time::{Duration, Instant},
};

use bramble_cluster::NodeId;
use tokio::sync::watch;

use super::{
    Consensus, RunningRaft,
    directory::SUCCESSOR_FILE,
    local_view::Event,
    log::Log,
    snapshot::SnapshotContents,
    types::{Position, RaftVote},
    wire::{RemovalNotice, Reply},
};

/// The terms of one era: thirty years of one election per second.
const TERMS: u64 = 1_000_000_000;

/// How long a former manager waits for its own quorum. It covers an election on slow SD cards.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);

/// The first term of the era of `term`.
const fn start(term: u64) -> u64 {
    term / TERMS * TERMS
}

/// The first term of the era after that of `term`.
pub(super) const fn next(term: u64) -> u64 {
    start(term).saturating_add(TERMS)
}

/// Moves the vote into the snapshot's era. Saving the snapshot is the atomic step that forces a new
/// cluster, so this runs at every start.
pub(super) async fn enter(
    log: &Log,
    node: NodeId,
    image: Option<&SnapshotContents>,
) -> io::Result<()> {
    let term = image.and_then(|image| image.head.applied).map_or(0, |it| start(it.term));
    if log.vote().map_or(0, |vote| vote.term) >= term {
        return Ok(());
    }
    log.save_vote(RaftVote { term, candidate: node, is_won: false }).await
}

impl RunningRaft {
    /// Whether the log is of an earlier era than `term`.
    pub(super) fn is_superseded_by(&self, term: u64) -> bool {
        self.log.bounds().1.is_some_and(|last| last.term < start(term))
    }
}

impl Consensus {
    /// A member of the forced new cluster for which this node discarded its log, if it did.
    pub(crate) fn successor(&self) -> watch::Receiver<Option<NodeId>> {
        self.inner.successor.subscribe()
    }

    /// Restores the successor after a restart, and returns whether there is one.
    pub(crate) fn load_successor(&self) -> bool {
        let text = fs::read_to_string(self.inner.directory.join(SUCCESSOR_FILE));
        let successor = text.ok().and_then(|text| text.parse().ok());
        self.inner.successor.send_replace(successor);
        successor.is_some()
    }

    /// Whether to discard the log for the cluster that `peer` forced. A majority keeps its log:
    /// it may have acknowledged writes while `peer` was merely disconnected.
    pub(crate) fn yield_to(&self, peer: NodeId, has_warned: &mut bool) -> bool {
        let leadership = self.inner.leadership.borrow().clone();
        if leadership.voters.len() != 1 && leadership.state_age() < QUORUM_TIMEOUT {
            if leadership.leader.is_some() && !std::mem::replace(has_warned, true) {
                tracing::warn!(%peer, "a node forced a new cluster while this one has a quorum: remove and erase that node");
            }
            return false;
        }
        let path = self.inner.directory.join(SUCCESSOR_FILE);
        if let Err(error) = bramble_durable::write(&path, peer.to_string().as_bytes()) {
            // Keeping the log would leave two leaders, which is worse.
            tracing::error!(%error, "failed to record the successor of this manager");
        }
        tracing::warn!(%peer, "a new cluster was forced without this node; rejoining it");
        self.inner.successor.send_replace(Some(peer));
        true
    }

    /// The reply to a leader or candidate of another era.
    pub(super) fn reject_other_era(&self, running: &RunningRaft, vote: RaftVote) -> Option<Reply> {
        let notice = |term| RemovalNotice { since: Position { term: start(term), index: 0 } };
        if running.is_superseded_by(vote.term) {
            self.inner.view.report(Event::Removed(vote.candidate, notice(vote.term)));
            return Some(Reply::Refused("the peer is discarding a superseded log".to_owned()));
        }
        let own = running.log.vote()?.term;
        // Term 0 is not a campaign: a learner asks whether it is still a member.
        if vote.term == 0 || vote.term >= start(own) {
            return None;
        }
        if running.log.is_empty() {
            // The request woke this node. It becomes dormant once that leader stops sending
            // heartbeats.
            self.inner.view.follow(vote.candidate, Instant::now(), None);
        }
        Some(Reply::NotAVoter(notice(own)))
    }
}
