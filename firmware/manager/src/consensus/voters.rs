//! Raft membership changes and the demotion of removed voters.
//!
//! New voters first catch up as learners, at least to the entry that adds them. With less, they
//! would consider themselves removed and delete the log. The change then passes through joint
//! consensus. The leader completes a change that was interrupted in the joint state and reverts one
//! that was abandoned earlier, because only managers and the [`standby`](super::standby) may hold
//! the log.
//!
//! A removed node is notified. If it was offline, it finds out from its next vote request or its
//! own log. It then deletes the log but keeps its vote, so that it cannot vote twice in one term if
//! it is promoted again.
//!
//! A node that is promoted again receives the log from the beginning, including old memberships in
//! which it was a voter, perhaps the only one. It must not become leader through those, so it does
//! not campaign while catching up. Catch-up ends when a leader that counts its vote has
//! sent all committed entries, or when the node is a voter in a membership newer than the commit
//! index at the start of catch-up. Neither can precede the entry that added it again.

use std::{
    collections::BTreeSet,
    sync::{Arc, PoisonError, Weak},
    time::Duration,
};

use bramble_cluster::NodeId;
use openraft::{
    ChangeMembers,
    errors::{ClientWriteError, RaftError},
    rt::WatchReceiver as _,
};
use tokio::time::{Instant, timeout};

use crate::{
    Leadership,
    consensus::{
        CLOSE_TIMEOUT, Consensus, Events, Inner, RunningRaft, StartError, close, directory,
        link::Lane,
        local_view::Event,
        types::{Position, RaftVote, Types, Voter},
        wire::{Candidacy, RemovalNotice, Reply, Request},
    },
};

/// Timeout for new voters to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// A new voter may lag this many entries when it begins to vote.
const CATCH_UP_ENTRIES: u64 = 50;
/// Timeout for committing a membership change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// A change that is not retried within this time is abandoned.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a leadership transfer.
const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(700);
/// Timeout for notifying a removed node.
const REMOVAL_NOTICE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node that its own log shows as removed waits for a leader to contradict that.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a node checks its log for its own removal.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a log that is catching up.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// The commit index at the start of catch-up. Any later membership entry is current.
    floor: Option<Position>,
}

/// Why the voters did not change.
#[derive(Debug, thiserror::Error)]
pub enum VotersError {
    /// Only the leader changes the voters.
    #[error("this node is not the leader")]
    NotLeader,
    /// The voter set is empty.
    #[error("a cluster needs at least one manager")]
    Empty,
    /// Another change is in progress.
    #[error("a change of managers is already in progress")]
    Busy,
    /// New voters did not receive the log in time.
    #[error("{} did not catch up with the Raft log in time", list(nodes))]
    Lagging {
        /// The new voters.
        nodes: BTreeSet<NodeId>,
    },
    /// The change failed to commit or timed out.
    #[error("failed to commit the change of managers: {reason}")]
    NotCommitted {
        /// The error from openraft.
        reason: String,
    },
}

impl Consensus {
    /// Makes `voters` the managers. Returns once both the old and the new set have committed the
    /// change. A failed call either changed nothing or can be retried to complete it.
    pub async fn change_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), VotersError> {
        if voters.is_empty() {
            return Err(VotersError::Empty);
        }
        let _guard = self.inner.voter_change_lock.try_lock().map_err(|_| VotersError::Busy)?;
        let running = self.running().ok_or(VotersError::NotLeader)?;
        let (current, learners) = members(&running)?;
        let is_settled = current == voters && joint_target(&running).is_none();
        if is_settled && learners.is_empty() {
            return Ok(());
        }
        let new_voters: BTreeSet<NodeId> = voters.difference(&current).copied().collect();
        for node in new_voters.difference(&learners) {
            self.commit_change(running.raft.add_learner(Voter(*node), (), false)).await?;
        }
        self.await_catch_up(&running, &new_voters).await?;
        if !is_settled {
            let goal: BTreeSet<Voter> = voters.iter().copied().map(Voter).collect();
            self.commit_change(running.raft.change_membership(goal, false)).await?;
        }
        let mut leftover: BTreeSet<NodeId> = learners.difference(&voters).copied().collect();
        let standby = self.choose_standby(&voters, &learners);
        // A leader that has removed itself leaves them to its successor.
        leftover.retain(|node| Some(*node) != standby && voters.contains(&self.inner.node));
        if !leftover.is_empty() {
            let removal = ChangeMembers::RemoveNodes(leftover.iter().copied().map(Voter).collect());
            self.commit_change(running.raft.change_membership(removal, false)).await?;
        }
        let removed = current.difference(&voters).chain(&leftover).copied();
        self.notify_removal(&running, removed.filter(|node| *node != self.inner.node).collect());
        Ok(())
    }

    /// Transfers leadership to another voter before a planned shutdown.
    pub async fn hand_over(&self, successor: NodeId) -> Result<(), VotersError> {
        let running = self.running().ok_or(VotersError::NotLeader)?;
        let transfer = running.raft.trigger().transfer_leader(Voter(successor)).await;
        transfer.map_err(|error| VotersError::NotCommitted { reason: error.to_string() })
    }

    /// Transfers leadership to the most up-to-date voter and waits for the transfer.
    pub(crate) async fn hand_over_to_best_voter(&self) {
        let Some(running) = self.running() else { return };
        let successor = {
            let leadership = self.inner.leadership.borrow();
            let metrics = running.raft.metrics();
            let metrics = metrics.borrow_watched();
            let replication = metrics.replication.iter().flatten();
            replication
                .filter(|(voter, _)| voter.0 != self.inner.node)
                .filter(|(voter, _)| leadership.voters.contains(&voter.0))
                .filter(|(voter, _)| leadership.reachable.contains(&voter.0))
                .max_by_key(|(voter, matched)| (!self.inner.is_witness(voter.0), **matched))
                .map(|(voter, _)| voter.0)
        };
        if let Some(successor) = successor {
            self.hand_over_and_wait(successor).await;
        }
    }

    /// Transfers leadership and waits. If the successor does not take over, an election follows.
    pub(super) async fn hand_over_and_wait(&self, successor: NodeId) {
        let mut leadership = self.leadership();
        if self.hand_over(successor).await.is_ok() {
            let transfer =
                leadership.wait_for(|it| it.leader.is_some_and(|it| it != self.inner.node));
            if timeout(HAND_OVER_TIMEOUT, transfer).await.is_err() {
                tracing::debug!(%successor, "leadership transfer timed out");
            }
        }
    }

    pub(super) async fn commit_change<T>(
        &self,
        change: impl Future<Output = Result<T, RaftError<Types, ClientWriteError<Types>>>>,
    ) -> Result<(), VotersError> {
        match timeout(CHANGE_TIMEOUT, change).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
                Err(VotersError::NotLeader)
            }
            Ok(Err(error)) => Err(VotersError::NotCommitted { reason: error.to_string() }),
            Err(_) => Err(VotersError::NotCommitted {
                reason: "timed out waiting for a quorum".to_owned(),
            }),
        }
    }

    async fn await_catch_up(
        &self,
        running: &RunningRaft,
        new_voters: &BTreeSet<NodeId>,
    ) -> Result<(), VotersError> {
        let mut metrics = running.raft.metrics();
        let caught_up = metrics.wait_until(|metrics: &openraft::RaftMetrics<Types>| {
            let Some(replication) = &metrics.replication else { return true };
            let membership_index = metrics.membership_config.log_id().map_or(0, |id| id.index);
            let recent = metrics.last_log_index.unwrap_or(0).saturating_sub(CATCH_UP_ENTRIES);
            let goal = membership_index.max(recent);
            new_voters.iter().all(|node| {
                let matched = replication.get(&Voter(*node)).copied().flatten();
                matched.is_some_and(|id| id.index >= goal)
            })
        });
        match timeout(CATCH_UP_TIMEOUT, caught_up).await {
            Ok(Ok(metrics)) if metrics.replication.is_some() => Ok(()),
            Ok(_) => Err(VotersError::NotLeader),
            Err(_) => Err(VotersError::Lagging { nodes: new_voters.clone() }),
        }
    }

    /// Notifies removed nodes. Best effort, because they have other ways to find out.
    fn notify_removal(&self, running: &RunningRaft, nodes: BTreeSet<NodeId>) {
        let since = running
            .raft
            .metrics()
            .borrow_watched()
            .committed_membership_config
            .log_id()
            .map(Position::from);
        let Some(since) = since else { return };
        for node in nodes {
            let links = self.inner.links.clone();
            bramble_threads::spawn(async move {
                let request = Request::NotifyRemoval(RemovalNotice { since });
                let reply =
                    timeout(REMOVAL_NOTICE_TIMEOUT, links.request(node, Lane::Control, request))
                        .await;
                if !matches!(reply, Ok(Ok(_))) {
                    tracing::debug!(%node, "failed to notify a node of its demotion");
                }
            });
        }
    }

    /// Records catch-up progress after an append. `is_counted` is whether the leader counts this node's
    /// vote, and `committed` is the leader's commit index.
    pub(super) fn record_catch_up(
        &self,
        running: &RunningRaft,
        is_counted: bool,
        committed: Option<Position>,
    ) {
        let mut catch_up = running.catch_up.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(state) = catch_up.as_mut() else { return };
        state.floor = state.floor.or(committed);
        let last = running.log.bounds().1.map(|it| it.index);
        if is_counted && committed.map(|it| it.index) <= last {
            self.end_catch_up(running, &mut catch_up);
        }
    }

    /// Ends catch-up if a membership newer than its start makes this node a voter, even if the
    /// leader failed before confirming that.
    fn check_caught_up(&self, running: &RunningRaft) {
        let mut catch_up = running.catch_up.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(CatchUp { floor: Some(floor) }) = *catch_up else { return };
        let is_voter = {
            let metrics = running.raft.metrics();
            let metrics = metrics.borrow_watched();
            let effective = &metrics.membership_config;
            let since = effective.log_id().map(Position::from);
            since > Some(floor) && effective.voter_ids().any(|it| it.0 == self.inner.node)
        };
        if is_voter {
            self.end_catch_up(running, &mut catch_up);
        }
    }

    fn end_catch_up(&self, running: &RunningRaft, catch_up: &mut Option<CatchUp>) {
        *catch_up = None;
        // The open log keeps the node from retiring, and from being filled again, before this ends.
        let (directory, log) = (self.inner.directory.clone(), Arc::clone(&running.log));
        drop(bramble_threads::spawn_blocking(move || {
            if let Err(error) = directory::end_catch_up(&directory) {
                tracing::debug!(%error, "the Raft log will be treated as incomplete at the next start");
            }
            drop(log);
        }));
        running.raft.runtime_config().elect(true);
    }

    /// Asks the voters, without campaigning, whether this node was removed. A learner or a node
    /// that is catching up requests no votes, so it would not find out otherwise once replication
    /// stops.
    fn query_removal(&self, running: &RunningRaft) {
        let is_voter = self.inner.view.is_voter(self.inner.node) && !running.is_catching_up();
        let followed = self.inner.view.followed();
        if is_voter || followed.is_some_and(|it| it.accepted_at.elapsed() < IDLE_TIMEOUT) {
            return;
        }
        let vote = RaftVote { term: 0, candidate: self.inner.node, is_won: false };
        let mut voters = self.inner.leadership.borrow().voters.clone();
        voters.remove(&self.inner.node);
        for voter in voters {
            let (links, view) = (self.inner.links.clone(), self.inner.view.clone());
            bramble_threads::spawn(async move {
                let request = Candidacy { vote, last: None, is_handover: false };
                let reply = links.request(voter, Lane::Control, Request::PreVote(request));
                if let Ok(Ok(Reply::NotAVoter(notice))) =
                    timeout(REMOVAL_NOTICE_TIMEOUT, reply).await
                {
                    view.report(Event::Removed(voter, notice));
                }
            });
        }
    }

    /// Deletes the log, keeps the vote and makes the node dormant. Restarts Raft instead if entries
    /// arrived after `checked_index`, the last index when the removal was detected, because their leader
    /// may rely on them.
    async fn retire(&self, checked_index: Option<u64>) -> Result<(), StartError> {
        let lifecycle = self.inner.lifecycle.lock().await;
        let Some(log) = self.stop().await else { return Ok(()) };
        let has_grown = log.bounds().1.map(|last| last.index) > checked_index;
        if !close(log, CLOSE_TIMEOUT).await {
            let reason = "the demoted node's Raft log is still in use".to_owned();
            return Err(StartError::Restore { reason });
        }
        if has_grown {
            drop(lifecycle);
            return match self.start_raft(false).await {
                Ok(_) | Err(StartError::ShuttingDown) => Ok(()),
                Err(error) => Err(error),
            };
        }
        let (directory, node, key) = self.inner.disk();
        let deletion =
            bramble_threads::spawn_blocking(move || directory::delete_log(&directory, node, &key));
        deletion.await.map_err(|error| StartError::Restore { reason: error.to_string() })??;
        self.inner.view.reset();
        self.inner.state.send_replace(Arc::default());
        self.inner.leadership.send_replace(Leadership::default());
        tracing::info!(%node, "this node is no longer a manager");
        Ok(())
    }

    /// Whether this node's removal is committed, according to its log and `notice`.
    fn is_removed(&self, running: &RunningRaft, notice: Option<RemovalNotice>) -> bool {
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        let me = Voter(self.inner.node);
        let effective = &metrics.membership_config;
        let followed = self.inner.view.followed();
        let has_leader = followed.is_some_and(|it| it.accepted_at.elapsed() < IDLE_TIMEOUT);
        let Some(local_since) = effective.log_id().map(Position::from) else {
            // A leader woke this node but abandoned the change before sending any entries.
            return followed.is_some() && !has_leader && running.log.is_empty();
        };
        let is_member = effective.get_node(&me).is_some();
        let is_settled = metrics.committed_membership_config.log_id() == effective.log_id()
            && effective.get_joint_config().len() == 1;
        match notice {
            _ if metrics.state.is_leader() => false,
            // A notice newer than the local membership takes precedence.
            Some(notice) if notice.since > local_since => true,
            Some(notice) if notice.since == local_since => !is_member,
            _ => is_settled && !is_member && !has_leader,
        }
    }
}

/// Handles membership events and periodic checks until the consensus is dropped.
pub(crate) async fn handle_events(inner: Weak<Inner>, mut events: Events) {
    let (mut valid_at, mut has_warned) = (Instant::now(), false);
    loop {
        let event = timeout(REMOVAL_CHECK_INTERVAL, events.recv()).await;
        let Some(inner) = inner.upgrade() else { return };
        let consensus = Consensus { inner };
        let Some(running) = consensus.running() else { continue };
        consensus.check_caught_up(&running);
        consensus.poll_free_space(&running);
        consensus.finish_change(&running);
        consensus.remove_learners(&running, &mut valid_at);
        consensus.add_standby(&running);
        let mut checked_index = running.raft.metrics().borrow_watched().last_log_index;
        let is_removed = match event {
            Ok(None) => return,
            Ok(Some(Event::LogLost(node))) => {
                consensus.replace(&running, node);
                false
            }
            Ok(Some(Event::Removed(peer, it))) if running.is_superseded_by(it.since.term) => {
                checked_index = Some(u64::MAX);
                consensus.yield_to(peer, &mut has_warned)
            }
            Ok(Some(Event::Removed(_, notice))) => consensus.is_removed(&running, Some(notice)),
            Err(_) => {
                consensus.query_removal(&running);
                consensus.is_removed(&running, None)
            }
        };
        drop(running);
        if is_removed && let Err(error) = consensus.retire(checked_index).await {
            consensus.inner.failure.send_replace(Some(error.to_string()));
        }
    }
}

impl Consensus {
    /// Removes a voter that has lost its log. Its acknowledged entries are gone, so its vote must
    /// not count until it has caught up through a normal promotion.
    fn replace(&self, running: &RunningRaft, node: NodeId) {
        let Ok((mut voters, _)) = members(running) else { return };
        if !voters.remove(&node) || voters.is_empty() {
            return;
        }
        tracing::warn!(%node, "demoting a manager that has lost its Raft log");
        self.begin_change(voters);
    }

    /// Completes a change left in joint consensus, where commits still need the old voters. The
    /// planner cannot detect this: it sees the union of both sets, which may match its goal.
    fn finish_change(&self, running: &RunningRaft) {
        if let Some(voters) = joint_target(running)
            && self.inner.voter_change_lock.try_lock().is_ok()
        {
            tracing::info!(?voters, "completing an interrupted voter change");
            self.begin_change(voters);
        }
    }

    /// Removes abandoned learners, which the planner cannot see. `valid_at` is the last time that
    /// there were none.
    fn remove_learners(&self, running: &RunningRaft, valid_at: &mut Instant) {
        let (voters, learners) = members(running).unwrap_or_default();
        let is_changing =
            joint_target(running).is_some() || self.inner.voter_change_lock.try_lock().is_err();
        let standby = self.choose_standby(&voters, &learners);
        if learners.iter().all(|node| Some(*node) == standby) || is_changing {
            *valid_at = Instant::now();
        } else if valid_at.elapsed() >= ABANDON_TIMEOUT {
            tracing::info!(?learners, "abandoning a voter change");
            self.begin_change(voters);
        }
    }

    fn begin_change(&self, voters: BTreeSet<NodeId>) {
        let consensus = self.clone();
        bramble_threads::spawn(async move {
            if let Err(error) = consensus.change_voters(voters).await {
                tracing::debug!(%error, "voter change failed; will retry");
            }
        });
    }
}

/// The voters and the learners, if this node leads.
pub(super) fn members(
    running: &RunningRaft,
) -> Result<(BTreeSet<NodeId>, BTreeSet<NodeId>), VotersError> {
    let metrics = running.raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    // A leader that has removed itself only replicates until it steps down.
    if !metrics.state.is_leader() || membership.get_node(&metrics.id).is_none() {
        return Err(VotersError::NotLeader);
    }
    let voters = membership.voter_ids().map(|voter| voter.0).collect();
    let learners = membership.non_write_voter_ids().map(|voter| voter.0).collect();
    Ok((voters, learners))
}

/// The new voter set during joint consensus, if this node is the leader.
fn joint_target(running: &RunningRaft) -> Option<BTreeSet<NodeId>> {
    let metrics = running.raft.metrics();
    let metrics = metrics.borrow_watched();
    let [_, new] = metrics.membership_config.get_joint_config().as_slice() else { return None };
    metrics.state.is_leader().then(|| new.iter().map(|voter| voter.0).collect())
}

fn list(nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
