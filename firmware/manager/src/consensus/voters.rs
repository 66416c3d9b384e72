//! Who votes: changing it, and what becomes of those who do not any more.
//!
//! New voters first receive the log as learners, at least up to the item that names them: by less they would
//! believe that they are out, and forget it. Then the old and the new voters agree, with a
//! quorum of each, and from there on the new ones alone. Whoever leads finishes a change that was
//! left between the two, and takes back one that was given up before: the log is for managers
//! and the [`standby`](super::standby) alone.
//!
//! A node that is left out is told so; if it was not there to be told, it learns it when it next asks
//! for votes, or from its own log. It then closes its log and forgets it, but keeps its vote: should
//! it become a voter again it must not vote twice in one term.
//!
//! Who becomes a voter again is sent the log from its beginning, and on the way comes past the times
//! when it voted, perhaps alone. By those it must not lead: while its log is being filled it stands
//! for no election. It may as soon as a leader that counts its vote has sent it all that is committed,
//! or it votes by an item that is later than all that was committed when the filling began: both are
//! not before the item that took it in again.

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
        Consensus, END_PATIENCE, Events, Inner, Running, StartError, close, folder,
        link::Lane,
        local_view::Event,
        types::{Ballot, Position, Types, Voter},
        wire::{Candidacy, Dismissal, Reply, Request},
    },
};

/// New voters get this long to receive the log.
const CATCH_UP_PATIENCE: Duration = Duration::from_secs(10);
/// A new voter may lag this many items when it begins to vote.
const CATCH_UP_ITEMS: u64 = 50;
/// The managers get this long to agree to a change.
const AGREE_PATIENCE: Duration = Duration::from_secs(5);
/// A change that nobody has asked for again for so long is given up.
const GIVEN_UP: Duration = Duration::from_secs(5);
/// A successor gets this long to take over.
const HAND_OVER_PATIENCE: Duration = Duration::from_millis(700);
/// A dismissed node gets this long to answer.
const DISMISS_PATIENCE: Duration = Duration::from_secs(1);
/// A node that its own log says is out waits this long for a leader that says otherwise.
const SILENCE: Duration = Duration::from_secs(2);
/// How often a node looks whether its own log says that it is out.
const LOOK: Duration = Duration::from_secs(1);

/// A log that a leader fills.
#[derive(Debug, Default)]
pub(super) struct Filling {
    /// What was committed when the leader's first items came: who votes by a later item does now.
    floor: Option<Position>,
}

/// Why the voters did not change.
#[derive(Debug, thiserror::Error)]
pub enum VotersError {
    /// Only the leader changes the voters.
    #[error("this node is not the leader")]
    NotLeader,
    /// There must be voters.
    #[error("a cluster needs at least one manager")]
    Nobody,
    /// An earlier change is under way.
    #[error("a change of managers is already in progress")]
    Busy,
    /// New voters did not receive the log in time.
    #[error("{} did not catch up with the Raft log in time", list(nodes))]
    Lagging {
        /// Who.
        nodes: BTreeSet<NodeId>,
    },
    /// The managers did not agree in time, or not at all.
    #[error("failed to commit the change of managers: {reason}")]
    NotAgreed {
        /// What openraft says.
        reason: String,
    },
}

impl Consensus {
    /// Makes `voters` the managers. Returns once the change is agreed by both the old and the new
    /// ones. A call that fails changes nothing, or can be repeated to finish.
    pub async fn change_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), VotersError> {
        if voters.is_empty() {
            return Err(VotersError::Nobody);
        }
        let _voting = self.inner.voting.try_lock().map_err(|_| VotersError::Busy)?;
        let running = self.running().ok_or(VotersError::NotLeader)?;
        let (current, learners) = members(&running)?;
        let is_settled = current == voters && unfinished(&running).is_none();
        if is_settled && learners.is_empty() {
            return Ok(());
        }
        let newcomers: BTreeSet<NodeId> = voters.difference(&current).copied().collect();
        for newcomer in newcomers.difference(&learners) {
            self.agree(running.raft.add_learner(Voter(*newcomer), (), false)).await?;
        }
        self.await_catch_up(&running, &newcomers).await?;
        if !is_settled {
            let goal: BTreeSet<Voter> = voters.iter().copied().map(Voter).collect();
            self.agree(running.raft.change_membership(goal, false)).await?;
        }
        let mut leftover: BTreeSet<NodeId> = learners.difference(&voters).copied().collect();
        let standby = self.choose_standby(&voters, &learners);
        leftover.retain(|node| Some(*node) != standby);
        if !leftover.is_empty() {
            let gone = ChangeMembers::RemoveNodes(leftover.iter().copied().map(Voter).collect());
            self.agree(running.raft.change_membership(gone, false)).await?;
        }
        let dismissed = current.difference(&voters).chain(&leftover).copied();
        self.dismiss(&running, dismissed.filter(|node| *node != self.inner.node).collect());
        Ok(())
    }

    /// Hands leadership to another voter, before this board goes down on purpose.
    pub async fn hand_over(&self, successor: NodeId) -> Result<(), VotersError> {
        let running = self.running().ok_or(VotersError::NotLeader)?;
        let handed = running.raft.trigger().transfer_leader(Voter(successor)).await;
        handed.map_err(|error| VotersError::NotAgreed { reason: error.to_string() })
    }

    /// Hands leadership to the voter that has most of the log, and waits until it has changed hands.
    pub(crate) async fn hand_over_to_anybody(&self) {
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

    /// Hands leadership to another voter, and waits until it has changed hands. If that one does
    /// not take over, the voters elect somebody.
    pub(super) async fn hand_over_and_wait(&self, successor: NodeId) {
        let mut leadership = self.leadership();
        if self.hand_over(successor).await.is_ok() {
            let handed =
                leadership.wait_for(|it| it.leader.is_some_and(|it| it != self.inner.node));
            if timeout(HAND_OVER_PATIENCE, handed).await.is_err() {
                tracing::debug!(%successor, "leadership transfer timed out");
            }
        }
    }

    pub(super) async fn agree<T>(
        &self,
        change: impl Future<Output = Result<T, RaftError<Types, ClientWriteError<Types>>>>,
    ) -> Result<(), VotersError> {
        match timeout(AGREE_PATIENCE, change).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
                Err(VotersError::NotLeader)
            }
            Ok(Err(error)) => Err(VotersError::NotAgreed { reason: error.to_string() }),
            Err(_) => {
                Err(VotersError::NotAgreed { reason: "timed out waiting for a quorum".to_owned() })
            }
        }
    }

    async fn await_catch_up(
        &self,
        running: &Running,
        newcomers: &BTreeSet<NodeId>,
    ) -> Result<(), VotersError> {
        let mut metrics = running.raft.metrics();
        let caught_up = metrics.wait_until(|metrics: &openraft::RaftMetrics<Types>| {
            let Some(replication) = &metrics.replication else { return true };
            let named_at = metrics.membership_config.log_id().map_or(0, |id| id.index);
            let recent = metrics.last_log_index.unwrap_or(0).saturating_sub(CATCH_UP_ITEMS);
            let goal = named_at.max(recent);
            newcomers.iter().all(|node| {
                let matched = replication.get(&Voter(*node)).copied().flatten();
                matched.is_some_and(|id| id.index >= goal)
            })
        });
        match timeout(CATCH_UP_PATIENCE, caught_up).await {
            Ok(Ok(metrics)) if metrics.replication.is_some() => Ok(()),
            Ok(_) => Err(VotersError::NotLeader),
            Err(_) => Err(VotersError::Lagging { nodes: newcomers.clone() }),
        }
    }

    /// Tells nodes that they are out. One that cannot be told learns it otherwise.
    fn dismiss(&self, running: &Running, nodes: BTreeSet<NodeId>) {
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
                let request = Request::Dismiss(Dismissal { since });
                let told = timeout(DISMISS_PATIENCE, links.ask(node, Lane::Control, request)).await;
                if !matches!(told, Ok(Ok(_))) {
                    tracing::debug!(%node, "failed to notify a node of its demotion");
                }
            });
        }
    }

    /// Notes what a leader has sent that `counts` this node's vote or not: all up to what is
    /// `committed`, at least.
    pub(super) fn fill(&self, running: &Running, counts: bool, committed: Option<Position>) {
        let mut filling = running.filling.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(state) = filling.as_mut() else { return };
        state.floor = state.floor.or(committed);
        let last = running.log.ends().1.map(|it| it.index);
        if counts && committed.map(|it| it.index) <= last {
            self.end_filling(running, &mut filling);
        }
    }

    /// Whether the log counts as filled, or does now: a voter by what was agreed since it began to
    /// be is one, whether or not its leader lived to say so.
    fn look_whether_filled(&self, running: &Running) {
        let mut filling = running.filling.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(Filling { floor: Some(floor) }) = *filling else { return };
        let is_voter = {
            let metrics = running.raft.metrics();
            let metrics = metrics.borrow_watched();
            let effective = &metrics.membership_config;
            let since = effective.log_id().map(Position::from);
            since > Some(floor) && effective.voter_ids().any(|it| it.0 == self.inner.node)
        };
        if is_voter {
            self.end_filling(running, &mut filling);
        }
    }

    fn end_filling(&self, running: &Running, filling: &mut Option<Filling>) {
        *filling = None;
        // The open log keeps the node from retiring, and from being filled again, before this ends.
        let (directory, log) = (self.inner.folder.clone(), Arc::clone(&running.log));
        drop(bramble_threads::spawn_blocking(move || {
            if let Err(error) = folder::end_filling(&directory) {
                tracing::debug!(%error, "the Raft log will be treated as incomplete at the next start");
            }
            drop(log);
        }));
        running.raft.runtime_config().elect(true);
    }

    /// A learner, or a node whose log was being filled, stands for no election, and so would never be told that
    /// the managers go on without it. If no leader fills its log any more it asks, without a
    /// campaign.
    fn ask_whether_out(&self, running: &Running) {
        let is_voter = self.inner.view.is_voter(self.inner.node) && !running.is_filling();
        let followed = self.inner.view.followed();
        if is_voter || followed.is_some_and(|it| it.heard.elapsed() < SILENCE) {
            return;
        }
        let ballot = Ballot { term: 0, candidate: self.inner.node, is_won: false };
        let mut voters = self.inner.leadership.borrow().voters.clone();
        voters.remove(&self.inner.node);
        for voter in voters {
            let (links, view) = (self.inner.links.clone(), self.inner.view.clone());
            bramble_threads::spawn(async move {
                let question = Candidacy { ballot, last: None, is_handover: false };
                let asked = links.ask(voter, Lane::Control, Request::PreVote(question));
                if let Ok(Ok(Reply::NotAVoter(dismissal))) = timeout(DISMISS_PATIENCE, asked).await
                {
                    view.report(Event::Dismissed(voter, dismissal));
                }
            });
        }
    }

    /// Closes the log and forgets it, but not the vote; the node is dormant from then on. It goes on instead if
    /// items came after `judged`, the last by which it was found to be out: their leader may count on them.
    async fn retire(&self, judged: Option<u64>) -> Result<(), StartError> {
        let lifecycle = self.inner.lifecycle.lock().await;
        let Some(log) = self.stop().await else { return Ok(()) };
        let has_grown = log.ends().1.map(|last| last.index) > judged;
        if !close(log, END_PATIENCE).await {
            let reason = "the log of a node that is no manager any more is still in use".to_owned();
            return Err(StartError::Restore { reason });
        }
        if has_grown {
            drop(lifecycle);
            return match self.begin(false).await {
                Ok(_) | Err(StartError::Closing) => Ok(()),
                Err(error) => Err(error),
            };
        }
        let (folder, node, key) = self.inner.disk();
        let forgotten =
            bramble_threads::spawn_blocking(move || folder::forget_log(&folder, node, &key));
        forgotten.await.map_err(|error| StartError::Restore { reason: error.to_string() })??;
        self.inner.view.forget();
        self.inner.state.send_replace(Arc::default());
        self.inner.leadership.send_replace(Leadership::default());
        tracing::info!(%node, "this node is no longer a manager");
        Ok(())
    }

    /// Whether the managers have agreed to go on without this node, as far as its log and
    /// `dismissal` say.
    fn is_out(&self, running: &Running, dismissal: Option<Dismissal>) -> bool {
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        let me = Voter(self.inner.node);
        let effective = &metrics.membership_config;
        let followed = self.inner.view.followed();
        let is_led = followed.is_some_and(|it| it.heard.elapsed() < SILENCE);
        let Some(known) = effective.log_id().map(Position::from) else {
            // It was woken by a leader that has thought better of it, and never got anything.
            return followed.is_some() && !is_led && running.log.is_empty();
        };
        let is_member = effective.get_node(&me).is_some();
        let is_settled = metrics.committed_membership_config.log_id() == effective.log_id()
            && effective.get_joint_config().len() == 1;
        match dismissal {
            _ if metrics.state.is_leader() => false,
            // News from later than what this node knows: it does not matter what it knows.
            Some(dismissal) if dismissal.since > known => true,
            Some(dismissal) if dismissal.since == known => !is_member,
            _ => is_settled && !is_member && !is_led,
        }
    }
}

/// Handles what peers report about the consensus as a whole, until it is dropped.
pub(crate) async fn handle_events(inner: Weak<Inner>, mut events: Events) {
    let (mut wanted_at, mut has_warned) = (Instant::now(), false);
    loop {
        let event = timeout(LOOK, events.recv()).await;
        let Some(inner) = inner.upgrade() else { return };
        let consensus = Consensus { inner };
        let Some(running) = consensus.running() else { continue };
        consensus.look_whether_filled(&running);
        consensus.look_for_room(&running);
        consensus.finish_change(&running);
        consensus.dismiss_learners(&running, &mut wanted_at);
        consensus.add_standby(&running);
        let mut judged = running.raft.metrics().borrow_watched().last_log_index;
        let is_out = match event {
            Ok(None) => return,
            Ok(Some(Event::LogLost(node))) => {
                consensus.replace(&running, node);
                false
            }
            Ok(Some(Event::Dismissed(peer, it))) if running.is_superseded_by(it.since.term) => {
                judged = Some(u64::MAX);
                consensus.yield_to(peer, &mut has_warned)
            }
            Ok(Some(Event::Dismissed(_, dismissal))) => consensus.is_out(&running, Some(dismissal)),
            Err(_) => {
                consensus.ask_whether_out(&running);
                consensus.is_out(&running, None)
            }
        };
        drop(running);
        if is_out && let Err(error) = consensus.retire(judged).await {
            consensus.inner.failure.send_replace(Some(error.to_string()));
        }
    }
}

impl Consensus {
    /// A voter has lost its log. What it had acknowledged is gone, so its vote must not count
    /// until it has received everything again: it ceases to be a voter here, and becomes one
    /// again as any other board does.
    fn replace(&self, running: &Running, node: NodeId) {
        let Ok((mut voters, _)) = members(running) else { return };
        if !voters.remove(&node) || voters.is_empty() {
            return;
        }
        tracing::warn!(%node, "demoting a manager that has lost its Raft log");
        self.begin_change(voters);
    }

    /// Until a change is finished nothing is decided without the old voters, and the planner cannot
    /// tell: it sees old and new ones together, which may be just what it wants.
    fn finish_change(&self, running: &Running) {
        if let Some(voters) = unfinished(running)
            && self.inner.voting.try_lock().is_ok()
        {
            tracing::info!(?voters, "completing an interrupted voter change");
            self.begin_change(voters);
        }
    }

    /// The planner does not see learners. `wanted_at` is when there last were none, or somebody wanted them.
    fn dismiss_learners(&self, running: &Running, wanted_at: &mut Instant) {
        let (voters, learners) = members(running).unwrap_or_default();
        let is_changing = unfinished(running).is_some() || self.inner.voting.try_lock().is_err();
        let standby = self.choose_standby(&voters, &learners);
        if learners.iter().all(|node| Some(*node) == standby) || is_changing {
            *wanted_at = Instant::now();
        } else if wanted_at.elapsed() >= GIVEN_UP {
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
    running: &Running,
) -> Result<(BTreeSet<NodeId>, BTreeSet<NodeId>), VotersError> {
    let metrics = running.raft.metrics();
    let metrics = metrics.borrow_watched();
    if !metrics.state.is_leader() {
        return Err(VotersError::NotLeader);
    }
    let membership = metrics.membership_config.membership();
    let voters = membership.voter_ids().map(|voter| voter.0).collect();
    let learners = membership.learner_ids().map(|voter| voter.0).collect();
    Ok((voters, learners))
}

/// The new voters of a change that is half made, if this node leads.
fn unfinished(running: &Running) -> Option<BTreeSet<NodeId>> {
    let metrics = running.raft.metrics();
    let metrics = metrics.borrow_watched();
    let [_, new] = metrics.membership_config.get_joint_config().as_slice() else { return None };
    metrics.state.is_leader().then(|| new.iter().map(|voter| voter.0).collect())
}

fn list(nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
