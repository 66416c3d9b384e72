//! The leader's loop: plans from the state and node liveness and proposes until converged, then
//! waits for a change or the plan's next deadline.
//!
//! The loop is level-triggered: a wake-up carries no data, so election, steady state and node loss
//! share one code path. An empty plan writes nothing.

use std::{collections::BTreeSet, time::Duration};

use bramble_cluster::{Applied, Command, NodeId, NodeState, Timestamp};
use bramble_peering::Clock;
use bramble_planner::{
    Plan, Planner, SessionView,
    clock::{Step, plan_step, running_since},
};
use futures_util::future::BoxFuture;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{
    Leadership,
    clock::ClusterClock,
    consensus::{COMMIT_TIMEOUT, VotersError},
    consensus_handle::ConsensusHandle,
    contacts::Contacts,
    decisions::Decisions,
};

/// Maximum consecutive rounds, far more than convergence needs. Beyond this, planning is throttled
/// to one round per [`RETRY_DELAY`].
const MAX_ROUNDS: u32 = 100;

/// How long to wait after a round that achieved nothing: a rejected plan, a failed proposal.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Retry delay after a failed voter change.
const VOTERS_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Proposal timeout. The next round plans again.
const PROPOSAL_TIMEOUT: Duration = COMMIT_TIMEOUT;

/// The time for extended credentials to reach the nodes before the clock steps.
const MAP_DELAY: Duration = Duration::from_millis(300);

/// A voter change in progress.
type VotersChange = BoxFuture<'static, (BTreeSet<NodeId>, Result<(), VotersError>)>;

/// The leader's loop.
pub(crate) struct Leader {
    consensus: ConsensusHandle,
    contacts: Contacts,
    decisions: Decisions,
    changes: watch::Receiver<u64>,
    voters_change: Option<VotersChange>,
    voters_retry_at: Instant,
    /// The cluster clock, and the nodes' clocks that it follows.
    clocks: Option<(ClusterClock, Clock)>,
}

impl Leader {
    pub(crate) fn new(consensus: ConsensusHandle, contacts: Contacts) -> Self {
        let changes = contacts.changes();
        Self {
            consensus,
            contacts,
            decisions: Decisions::default(),
            changes,
            voters_change: None,
            voters_retry_at: Instant::now(),
            clocks: None,
        }
    }

    /// Makes the `cluster` clock follow those of the `nodes`.
    pub(crate) fn with_clocks(self, cluster: ClusterClock, nodes: Clock) -> Self {
        Self { clocks: Some((cluster, nodes)), ..self }
    }

    /// A handle to this loop's decision history.
    pub(crate) fn decisions(&self) -> Decisions {
        self.decisions.clone()
    }

    /// Leads whenever this node is the leader.
    pub(crate) async fn run(mut self) -> ! {
        loop {
            let (term, former_leader) = self.wait_for_leadership().await;
            tracing::info!(term, ?former_leader, "this node is now the leader");
            self.contacts.begin_term(term, self.consensus.now(), former_leader);
            self.lead(term).await;
            self.contacts.end_term(term);
            self.voters_change = None;
            tracing::info!(term, "this node is no longer the leader");
        }
    }

    /// Waits until this node is the leader. Returns the term and the previous leader.
    async fn wait_for_leadership(&mut self) -> (u64, Option<NodeId>) {
        loop {
            let leadership = self.consensus.leadership.borrow_and_update().clone();
            if leadership.is_leader_here {
                let former = leadership.former_leader.filter(|former| *former != self.consensus.me);
                return (leadership.term, former);
            }
            changed(&mut self.consensus.leadership).await;
        }
    }

    /// Runs for one term.
    async fn lead(&mut self, term: u64) {
        let (mut planner, mut rounds) = (Planner::default(), 0);
        loop {
            let leadership = self.consensus.leadership.borrow_and_update().clone();
            if !leadership.is_leader_here || leadership.term != term {
                return;
            }
            let state = self.consensus.state.borrow_and_update().clone();
            self.changes.borrow_and_update();
            let sessions = self.contacts.session_view(self.consensus.me, leadership.voters.clone());
            let now = self.consensus.now();
            if self.step_clock(&leadership, &sessions, now).await {
                continue;
            }
            let Plan { commands, voters, reasons, wake_at } = planner.plan(&state, &sessions, now);
            for reason in &reasons {
                tracing::debug!(subject = ?reason.subject, "{}", reason.text);
            }
            self.change_voters(voters, &leadership.voters);
            let is_idle = commands.is_empty();
            let has_progressed = !is_idle && self.propose(term, commands).await;
            if is_idle || has_progressed {
                self.decisions.add(now, reasons);
            }
            rounds = if is_idle { 0 } else { rounds + 1 };
            if has_progressed && rounds < MAX_ROUNDS {
                continue;
            }
            let pause = (!is_idle).then_some(RETRY_DELAY);
            if rounds == MAX_ROUNDS {
                tracing::warn!("planning is not converging; throttling it");
            }
            self.wait(wake_at, pause).await;
        }
    }

    /// Steps the cluster clock if it is behind. Returns whether it did.
    async fn step_clock(
        &mut self,
        leadership: &Leadership,
        sessions: &SessionView,
        now: Timestamp,
    ) -> bool {
        let Some((cluster, nodes)) = self.clocks.clone() else { return false };
        let mut times = nodes.members();
        times.insert(self.consensus.me, nodes.own());
        times.retain(|_, time| nodes.is_plausible(*time));
        let connected = sessions.contacts.iter().filter(|(_, contact)| contact.is_connected);
        // Without a quorum, the leader's clock could be a majority of one.
        let managers =
            if leadership.reaches_majority() { &leadership.reachable } else { &leadership.voters };
        let present = BTreeSet::from_iter(connected.map(|(node, _)| node).chain(managers));
        let clocks = present.into_iter().map(|node| *times.get(node).unwrap_or(&now)).collect();
        let state = self.consensus.state();
        let since = nodes.first_cluster_time().map(|at| running_since(&state, sessions.leader, at));
        let step = plan_step(&state, clocks, since, now);
        let Some(Step { length, record }) = step else { return false };
        let planned_at = std::time::Instant::now();
        if let Some(record) = record {
            if !self.propose(leadership.term, vec![record]).await {
                return false;
            }
            if state.credentials() != self.consensus.state().credentials() {
                sleep(MAP_DELAY).await;
            }
        }
        let (target, now) = (now + length + planned_at.elapsed(), self.consensus.now());
        self.contacts.shift(now, target.since(now));
        cluster.step_to(leadership.term, target);
        tracing::info!(seconds = length.as_secs(), "advanced the cluster clock");
        true
    }

    /// Proposes the planned commands. Returns whether any took effect.
    async fn propose(&mut self, term: u64, commands: Vec<Command>) -> bool {
        let proposal = timeout(PROPOSAL_TIMEOUT, (self.consensus.propose)(commands.clone()));
        let mut leadership = self.consensus.leadership.clone();
        let is_deposed = |current: &Leadership| !current.is_leader_here || current.term != term;
        let proposed = tokio::select! {
            proposed = proposal => proposed,
            _ = leadership.wait_for(is_deposed) => return false,
        };
        let outcomes = match proposed {
            Ok(Ok(outcomes)) => outcomes,
            Ok(Err(error)) => {
                tracing::debug!(%error, "failed to propose a plan");
                return false;
            }
            Err(_) => {
                tracing::warn!("timed out committing a plan");
                return false;
            }
        };
        for (command, outcome) in commands.iter().zip(&outcomes) {
            if let Err(rejection) = outcome {
                tracing::debug!(?command, %rejection, "a planned command was rejected");
            } else if let Command::SetNodeState { id, state: NodeState::Down, message, .. } =
                command
            {
                tracing::info!(node = %id, reason = %message, "marked a node as down");
            }
        }
        outcomes.iter().any(|outcome| outcome.as_ref().is_ok_and(|it| *it != Applied::Unchanged))
    }

    /// Starts changing the voters to `desired`, unless they match or a change is in progress.
    fn change_voters(&mut self, desired: Option<BTreeSet<NodeId>>, voters: &BTreeSet<NodeId>) {
        let Some(desired) = desired else { return };
        let is_due = self.voters_change.is_none() && Instant::now() >= self.voters_retry_at;
        if desired == *voters || !is_due {
            return;
        }
        tracing::info!(?voters, ?desired, "changing the voters");
        let change = (self.consensus.change_voters)(desired.clone());
        self.voters_change = Some(Box::pin(async move { (desired, change.await) }));
    }

    /// Waits for a change, the plan's deadline or the end of the pause.
    async fn wait(&mut self, wake_at: Option<Timestamp>, pause: Option<Duration>) {
        if let Some(pause) = pause {
            // No change is lost, because the next round examines everything.
            tokio::select! {
                () = sleep(pause) => {}
                () = changed(&mut self.consensus.leadership) => {}
            }
            return;
        }
        let now = Instant::now();
        let planned =
            wake_at.map(|at| now + at.since(self.consensus.now()).max(Duration::from_millis(1)));
        let voters_retry = (self.voters_retry_at > now).then_some(self.voters_retry_at);
        let wake_at = [planned, voters_retry].into_iter().flatten().min();
        let voters = async {
            match &mut self.voters_change {
                Some(change) => change.await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = changed(&mut self.consensus.state) => {}
            () = changed(&mut self.consensus.leadership) => {}
            () = changed(&mut self.changes) => {}
            () = sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => {}
            (desired, result) = voters => {
                self.voters_change = None;
                if let Err(error) = result {
                    tracing::warn!(?desired, %error, "failed to change the voters");
                    self.voters_retry_at = Instant::now() + VOTERS_RETRY_DELAY;
                }
            }
        }
    }
}

/// Waits for a change. Never returns if the channel is closed, because the process is then exiting.
async fn changed<T>(receiver: &mut watch::Receiver<T>) {
    if receiver.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests;
