//! Watches openraft's metrics and publishes the leadership.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bramble_cluster::NodeId;
use openraft::{Instant as _, RaftMetrics, rt::WatchReceiver as _, type_config::alias::InstantOf};
use tokio::time::sleep;

use crate::{
    Leadership,
    consensus::{
        Inner, Raft,
        local_view::FollowedLeader,
        log::Log,
        reachability::{LEADER_TIMEOUT, PEER_TIMEOUT},
        standby,
        timing::QUORUM_TIMEOUT,
        types::Types,
        witness::WitnessPolicy,
    },
};

/// Poll interval while the metrics do not change.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A log with more bytes than this is replaced by a snapshot, however few entries it has.
const LOG_BYTES: usize = 8 * 1024 * 1024;

/// Runs until openraft ends.
pub(crate) async fn run(inner: Weak<Inner>, raft: Raft, log: Arc<Log>) {
    let mut metrics = raft.metrics();
    let (mut observer, mut witness_policy) = (Observer::new(), WitnessPolicy::default());
    loop {
        tokio::select! {
            changed = metrics.changed() => if changed.is_err() { return },
            () = sleep(POLL_INTERVAL) => {}
        }
        let Some(inner) = inner.upgrade() else { return };
        let failure = {
            let metrics = metrics.borrow_and_update();
            observer.observe(&inner, &metrics);
            metrics.running_state.as_ref().err().map(ToString::to_string)
        };
        if let Some(reason) = failure {
            let is_running = inner.running.read().is_ok_and(|running| running.is_some());
            if is_running {
                tracing::error!(reason, "Raft failed");
                inner.failure.send_replace(Some(reason));
            }
            return;
        }
        witness_policy.update(&inner);
        if observer.should_snapshot(&log)
            && let Err(error) = raft.trigger().snapshot().await
        {
            tracing::debug!(%error, "Raft has stopped");
        }
    }
}

/// The last request of the current leader, if this node is a follower.
fn followed(inner: &Inner, metrics: &RaftMetrics<Types>) -> Option<FollowedLeader> {
    let leader = metrics.current_leader.filter(|_| !metrics.state.is_leader())?;
    inner.view.followed().filter(|followed| followed.leader == leader.0)
}

/// State kept between polls.
#[derive(Debug)]
struct Observer {
    /// The same instant by openraft's clock and by ours.
    anchor: (InstantOf<Types>, Instant),
    /// The term that this node leads, and since when.
    leading: Option<(u64, Instant)>,
    last_leader: Option<NodeId>,
    snapshot_threshold: usize,
}

impl Observer {
    fn new() -> Self {
        let anchor = (InstantOf::<Types>::now(), Instant::now());
        Self { anchor, leading: None, last_leader: None, snapshot_threshold: LOG_BYTES }
    }

    fn instant(&self, raft_instant: InstantOf<Types>) -> Option<Instant> {
        let (anchor, local_anchor) = self.anchor;
        if raft_instant >= anchor {
            local_anchor.checked_add(raft_instant - anchor)
        } else {
            local_anchor.checked_sub(anchor - raft_instant)
        }
    }

    fn observe(&mut self, inner: &Inner, metrics: &RaftMetrics<Types>) {
        let me = inner.node;
        let voters: BTreeSet<NodeId> =
            metrics.membership_config.voter_ids().map(|voter| voter.0).collect();
        let is_only_voter = voters.len() == 1 && voters.contains(&me);
        let acked = metrics.last_quorum_acked.and_then(|at| self.instant(at.into_inner()));
        let is_leader = metrics.state.is_leader();
        if !is_leader {
            self.leading = None;
        } else if self.leading.is_none_or(|(term, _)| term != metrics.current_term) {
            // Winning the election counts as a quorum acknowledgement.
            self.leading = Some((metrics.current_term, Instant::now()));
        }
        let last_quorum = match self.leading {
            Some(_) if is_only_voter => Some(Instant::now()),
            Some((_, since)) => acked.max(Some(since)),
            None => None,
        };
        inner.view.update(voters.clone(), last_quorum);
        let followed = followed(inner, metrics);
        let quorum = last_quorum.or_else(|| {
            // A leader without an acknowledgement yet has just been elected by a quorum.
            followed.map(|followed| followed.last_quorum.unwrap_or(followed.accepted_at))
        });
        let has_quorum = quorum.is_some_and(|at| at.elapsed() < QUORUM_TIMEOUT);
        let leader = match followed {
            _ if !has_quorum => None,
            Some(followed) => Some(followed.leader),
            None => is_leader.then_some(me),
        };
        let timeout = if is_leader { LEADER_TIMEOUT } else { PEER_TIMEOUT };
        let mut reachable = inner.reachability.among(&voters, timeout);
        reachable.extend(voters.get(&me));
        let has_applied_current_term =
            metrics.last_applied.is_some_and(|id| id.leader_id.term == metrics.current_term);
        let previous = inner.leadership.borrow().clone();
        let current = Leadership {
            leader,
            is_leader_here: leader == Some(me) && has_applied_current_term,
            term: metrics.current_term,
            voters,
            learners: standby::learners(metrics),
            reachable,
            former_leader: self.former_leader(&previous, leader),
            since: previous.since,
            quorum_lost: self.quorum_lost(&previous, has_quorum, quorum),
        };
        self.publish(inner, previous, current);
    }

    fn publish(&mut self, inner: &Inner, previous: Leadership, mut current: Leadership) {
        let has_changed = current.leader != previous.leader
            || current.is_leader_here != previous.is_leader_here
            || (current.leader.is_some() && current.term != previous.term);
        if has_changed {
            current.since = inner.now(&current);
            match current.leader {
                Some(leader) => {
                    tracing::info!(%leader, term = current.term, here = current.is_leader_here, "leader");
                }
                None => tracing::warn!(term = current.term, "no leader"),
            }
        }
        // A witness only bridges the gap after a lost leader, which stays the suspect.
        self.last_leader = current.leader.filter(|it| !inner.is_witness(*it)).or(self.last_leader);
        if current != previous {
            inner.leadership.send_replace(current);
        }
    }

    /// The most recent leader other than the current one.
    fn former_leader(&self, previous: &Leadership, leader: Option<NodeId>) -> Option<NodeId> {
        match (self.last_leader, leader) {
            (Some(last), Some(leader)) if last != leader => Some(last),
            (Some(last), None) => Some(last),
            _ if previous.leader.is_none() && leader.is_some() => {
                // The same leader has returned, so its predecessor no longer matters.
                None
            }
            _ => previous.former_leader,
        }
    }

    fn quorum_lost(
        &self,
        previous: &Leadership,
        has_quorum: bool,
        last: Option<Instant>,
    ) -> Option<Instant> {
        if has_quorum {
            return None;
        }
        // A node that has just started has never seen a quorum, so count from now.
        Some(last.or(previous.quorum_lost).unwrap_or_else(Instant::now))
    }

    /// Whether the log is large enough for a snapshot. True again only after further growth.
    fn should_snapshot(&mut self, log: &Log) -> bool {
        let bytes = log.live_bytes();
        if bytes < LOG_BYTES {
            self.snapshot_threshold = LOG_BYTES;
            return false;
        }
        let is_due = bytes >= self.snapshot_threshold;
        if is_due {
            self.snapshot_threshold = bytes.saturating_add(LOG_BYTES);
        }
        is_due
    }
}
