//! Proposes commands, forwarding them to the leader if necessary.

use std::{pin::pin, sync::Arc, time::Duration};

use bramble_cluster::{Command, Entry, NodeId, Outcome, format, limits};
use openraft::{
    errors::{ClientWriteError, Fatal, RaftError},
    rt::WatchReceiver as _,
};
use tokio::time::{Instant, sleep, timeout};

use crate::consensus::{
    Consensus,
    link::{Lane, LinkError},
    outdated,
    timing::{COMMIT_TIMEOUT, LEADER_TIMEOUT},
    types::{Payload, Proposal, Types},
    wire::{Refusal, Reply, Request},
};

/// How long a proposal waits while no majority of the managers is reachable.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a forwarded proposal waits for the leader's response. The leader gives up first.
const FORWARD_TIMEOUT: Duration = COMMIT_TIMEOUT.saturating_add(Duration::from_secs(3));
/// Pause between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(25);
/// Maximum size of a proposal.
pub const PROPOSAL_BYTES: usize = 8 * 1024 * 1024;

/// Why a proposal failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Too few managers are reachable. If the commands reached a log, they may still take effect
    /// when the quorum returns (`may_apply`).
    #[error("no quorum: {reachable} of {managers} managers reachable")]
    NoQuorum {
        /// The number of reachable managers.
        reachable: u32,
        /// The total number of managers.
        managers: u32,
        /// Whether the commands may still take effect.
        may_apply: bool,
    },
    /// This node belongs to no cluster, or does not know its managers yet.
    #[error("no known manager")]
    NoManager,
    /// The leader was lost before it responded, so the outcome is unknown.
    #[error("the leader was lost before it responded")]
    Uncertain,
    /// There are too many commands.
    #[error("too many commands in one change: {commands}, the limit is {}", limits::COMMANDS)]
    TooMany {
        /// The number of commands.
        commands: usize,
    },
    /// The proposal is too large.
    #[error("a change of {bytes} bytes is too large, the limit is {PROPOSAL_BYTES}")]
    TooLarge {
        /// The encoded size.
        bytes: usize,
    },
    /// Too few managers have free disk space.
    #[error(
        "the disk of node {node} is full, and too few other managers have free space: free some \
         disk space or remove unused objects"
    )]
    DiskFull {
        /// A manager whose disk is full.
        node: NodeId,
    },
    /// Raft has failed on the leader or on this node.
    #[error("Raft has stopped: {reason}")]
    Stopped {
        /// The cause.
        reason: String,
    },
}

impl From<Refusal> for ProposeError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NotLeader(_) => Self::NoManager,
            Refusal::NoQuorum { reachable, managers, may_apply } => {
                Self::NoQuorum { reachable, managers, may_apply }
            }
            Refusal::Uncertain => Self::Uncertain,
            Refusal::Stopped(reason) => Self::Stopped { reason },
            Refusal::DiskFull(node) => Self::DiskFull { node },
        }
    }
}

/// Why one attempt failed.
enum AttemptError {
    /// Nothing was proposed; another attempt may succeed.
    Retry(ProposeError),
    /// The proposal must not be retried.
    Final(ProposeError),
}

impl Consensus {
    /// Proposes commands from any node and returns their outcomes. On success they are durable on a
    /// quorum, and applied here or on the leader.
    pub async fn propose(&self, commands: Vec<Command>) -> Result<Vec<Outcome>, ProposeError> {
        check(&commands)?;
        let started = Instant::now();
        let mut leadership = self.leadership();
        loop {
            leadership.borrow_and_update();
            let failure = match self.attempt(&commands).await {
                Ok(outcomes) => return Ok(outcomes),
                Err(AttemptError::Final(error)) => return Err(error),
                Err(AttemptError::Retry(error)) => error,
            };
            let is_timed_out = match self.reaches_majority() {
                true => started.elapsed() >= LEADER_TIMEOUT,
                false => started.elapsed() >= NO_QUORUM_TIMEOUT || self.is_quorum_loss_persistent(),
            };
            if is_timed_out {
                return Err(failure);
            }
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() { return Err(failure) },
                () = sleep(RETRY_DELAY) => {}
            }
        }
    }

    /// Makes one attempt with the presumed leader.
    async fn attempt(&self, commands: &[Command]) -> Result<Vec<Outcome>, AttemptError> {
        if self.running().is_none() {
            return self.attempt_as_worker(commands).await;
        }
        let leader = self.inner.leadership.borrow().leader;
        match leader {
            Some(leader) if leader != self.inner.node => {
                self.forward(leader, commands).await.map_err(|(_, failure)| failure)
            }
            _ => self.propose_here(commands.to_vec()).await.map_err(|refusal| match refusal {
                Refusal::NotLeader(_) => AttemptError::Retry(self.no_quorum(false).into()),
                Refusal::NoQuorum { may_apply: false, .. } => AttemptError::Retry(refusal.into()),
                refusal => AttemptError::Final(refusal.into()),
            }),
        }
    }

    /// On a node without a log, tries each manager and follows leader hints.
    async fn attempt_as_worker(&self, commands: &[Command]) -> Result<Vec<Outcome>, AttemptError> {
        let mut targets = (self.inner.managers)();
        targets.retain(|target| *target != self.inner.node);
        let managers = u32::try_from(targets.len()).unwrap_or(u32::MAX);
        if targets.is_empty() {
            return Err(AttemptError::Retry(ProposeError::NoManager));
        }
        targets.reverse();
        let mut tried_nodes = Vec::new();
        let mut last_error = ProposeError::NoQuorum { reachable: 0, managers, may_apply: false };
        while let Some(target) = targets.pop() {
            if tried_nodes.contains(&target) {
                continue;
            }
            tried_nodes.push(target);
            match self.forward(target, commands).await {
                Ok(outcomes) => return Ok(outcomes),
                Err((hint, AttemptError::Retry(error))) => {
                    targets.extend(hint);
                    if !matches!(error, ProposeError::NoQuorum { reachable: 0, .. }) {
                        last_error = error;
                    }
                }
                Err((_, failure)) => return Err(failure),
            }
        }
        Err(AttemptError::Retry(last_error))
    }

    /// Forwards commands to `target`. An error includes that node's leader hint.
    async fn forward(
        &self,
        target: NodeId,
        commands: &[Command],
    ) -> Result<Vec<Outcome>, (Option<NodeId>, AttemptError)> {
        let request = Request::Propose(format::encode(commands));
        let reply = self.inner.links.request(target, Lane::Entries, request);
        let retry_error = || AttemptError::Retry(self.no_quorum(false).into());
        match timeout(FORWARD_TIMEOUT, reply).await {
            Ok(Ok(Reply::Proposed(Ok(outcomes)))) => Ok(outcomes),
            Ok(Ok(Reply::Proposed(Err(Refusal::NotLeader(hint))))) => Err((hint, retry_error())),
            Ok(Ok(Reply::Proposed(Err(refusal)))) => {
                let is_final = !matches!(refusal, Refusal::NoQuorum { may_apply: false, .. });
                let error = refusal.into();
                Err((
                    None,
                    if is_final { AttemptError::Final(error) } else { AttemptError::Retry(error) },
                ))
            }
            Ok(Err(LinkError::Unreachable { .. }) | Ok(_)) => Err((None, retry_error())),
            Ok(Err(LinkError::Broken { .. })) | Err(_) => {
                Err((None, AttemptError::Final(ProposeError::Uncertain)))
            }
        }
    }

    /// Proposes commands if this node is the leader. Rejects those that a node does not support.
    pub(crate) async fn propose_here(
        &self,
        commands: Vec<Command>,
    ) -> Result<Vec<Outcome>, Refusal> {
        let mut refusals = outdated::refusals(&self.inner.state.borrow(), &commands);
        // `apply` cannot refuse a conflict while a member runs a release that would accept it.
        for (index, command) in commands.iter().enumerate() {
            if let Err(conflict) = self.inner.state.borrow().check_conflicts(command) {
                refusals.entry(index).or_insert(conflict);
            }
        }
        if refusals.is_empty() {
            return self.propose_supported(commands).await;
        }
        let supported = commands.into_iter().enumerate();
        let supported = supported.filter(|(index, _)| !refusals.contains_key(index));
        let supported: Vec<Command> = supported.map(|(_, command)| command).collect();
        let mut outcomes = match supported.is_empty() {
            true => Vec::new(),
            false => self.propose_supported(supported).await?,
        };
        for (index, refusal) in refusals {
            outcomes.insert(index, Err(refusal));
        }
        Ok(outcomes)
    }

    async fn propose_supported(&self, commands: Vec<Command>) -> Result<Vec<Outcome>, Refusal> {
        let Some(running) = self.running() else { return Err(Refusal::NotLeader(None)) };
        let deadline = Instant::now() + NO_QUORUM_TIMEOUT;
        loop {
            let (is_leader, term) = {
                let metrics = running.raft.metrics();
                let metrics = metrics.borrow_watched();
                (metrics.state.is_leader(), metrics.current_term)
            };
            if !is_leader {
                return Err(Refusal::NotLeader(self.inner.leadership.borrow().leader));
            }
            self.check_space(&running, &commands).await?;
            let at = self.inner.clock.stamp(term, self.inner.last_entry_time.get(), &commands);
            let proposal = Proposal(Arc::new(Entry { at, commands: commands.clone() }));
            let proposal = Payload::Entry(proposal);
            let result = self.await_commit(running.raft.client_write(proposal)).await?;
            let error = match result {
                Ok(response) => return Ok(response.data),
                Err(error) => error,
            };
            match refusal(error) {
                Some(refusal) => return Err(refusal),
                None if Instant::now() >= deadline || self.is_quorum_loss_persistent() => {
                    return Err(self.no_quorum(false));
                }
                None => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Waits for the outcome of a write that may be in the log already. It fails early only if
    /// this node is cut off: an entry can still commit after a slow flush or an election.
    async fn await_commit<T>(&self, write: impl Future<Output = T>) -> Result<T, Refusal> {
        let (mut write, deadline) = (pin!(write), Instant::now() + COMMIT_TIMEOUT);
        loop {
            if let Ok(result) = timeout(NO_QUORUM_TIMEOUT, &mut write).await {
                return Ok(result);
            }
            let is_late = Instant::now() >= deadline;
            let is_lost = self.inner.leadership.borrow().quorum_lost.is_some();
            if is_lost && (is_late || !self.reaches_majority()) {
                return Err(self.no_quorum(true));
            }
            if is_late {
                return Err(Refusal::Uncertain);
            }
        }
    }

    fn reaches_majority(&self) -> bool {
        self.inner.leadership.borrow().reaches_majority()
    }

    fn is_quorum_loss_persistent(&self) -> bool {
        self.inner
            .leadership
            .borrow()
            .quorum_lost
            .is_some_and(|at| at.elapsed() > NO_QUORUM_TIMEOUT)
    }

    fn no_quorum(&self, may_apply: bool) -> Refusal {
        let leadership = self.inner.leadership.borrow();
        let count = |nodes: usize| u32::try_from(nodes).unwrap_or(u32::MAX);
        Refusal::NoQuorum {
            reachable: count(leadership.reachable.len()),
            managers: count(leadership.voters.len()),
            may_apply,
        }
    }
}

/// Translates an openraft error. `None` means that the caller should retry.
fn refusal(error: RaftError<Types, ClientWriteError<Types>>) -> Option<Refusal> {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            forward.leader_id.map(|leader| Refusal::NotLeader(Some(leader.0)))
        }
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => Some(Refusal::Uncertain),
        RaftError::APIError(error) => Some(Refusal::Stopped(error.to_string())),
        // The entry may have reached this disk, and others, before the stop.
        RaftError::Fatal(Fatal::Stopped) => Some(Refusal::Uncertain),
        RaftError::Fatal(error) => Some(Refusal::Stopped(error.to_string())),
    }
}

fn check(commands: &[Command]) -> Result<(), ProposeError> {
    if commands.len() > limits::COMMANDS {
        return Err(ProposeError::TooMany { commands: commands.len() });
    }
    let bytes = format::encode(commands).len();
    if bytes > PROPOSAL_BYTES {
        return Err(ProposeError::TooLarge { bytes });
    }
    Ok(())
}
