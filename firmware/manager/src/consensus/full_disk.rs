//! Proposals and leadership when disks are full.
//!
//! A leader with a full disk transfers leadership to a manager with free space. If there is none,
//! or a quorum lacks space, commands that grow the cluster are rejected. Removals, node operations,
//! node reports and the planner's responses continue for as long as the reserve of each manager's
//! [`log`](super::log) lasts.

use std::{
    sync::PoisonError,
    time::{Duration, Instant},
};

use bramble_cluster::{ClusterState, Command, NodeId, ServiceId, ServiceMode, ServiceSpec, format};
use futures_util::{Stream, StreamExt as _, stream::FuturesUnordered};
use serde::Serialize;
use tokio::time::timeout;

use crate::consensus::{
    Consensus, RunningRaft,
    link::Lane,
    space::{FOLLOWER_MIN_FREE_BYTES, LEADER_MIN_FREE_BYTES},
    types::Item,
    wire::{Refusal, Reply, Request},
};

/// Free space required of a successor, so that it does not transfer leadership back soon.
const SUCCESSOR_MIN_FREE_BYTES: u64 = 2 * LEADER_MIN_FREE_BYTES;
/// The part of the reserve kept for votes and membership changes.
const VOTE_RESERVE_BYTES: u64 = 512 * 1024;
/// Timeout for querying a manager's free space.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Minimum and maximum backoff between this node's leadership transfers. Constant leader changes
/// are worse than a cluster that cannot grow.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(300));

/// This node's last leadership transfer caused by a full disk.
#[derive(Debug, Default)]
pub(super) struct LastHandOver {
    at: Option<Instant>,
    backoff: Duration,
}

impl LastHandOver {
    fn has_backoff_elapsed(&self) -> bool {
        self.at.is_none_or(|at| at.elapsed() >= self.backoff)
    }

    fn record(&mut self) {
        let is_repeat = self.at.is_some_and(|at| at.elapsed() < 2 * self.backoff);
        self.backoff = if is_repeat { (2 * self.backoff).min(BACKOFF.1) } else { BACKOFF.0 };
        self.at = Some(Instant::now());
    }
}

impl RunningRaft {
    /// Whether at least `bytes` are free.
    fn has_space(&self, bytes: u64) -> bool {
        if !self.log.has_reserve() {
            // The disk was full at the last write, so the cached value is stale.
            self.space.invalidate();
        }
        self.space.has(bytes)
    }

    /// Whether a follower has space for these entries.
    pub(super) fn has_space_to_follow(&self, items: &[Item]) -> bool {
        self.has_space(FOLLOWER_MIN_FREE_BYTES)
            || self.log.reserved_bytes() > size(items) + VOTE_RESERVE_BYTES / 2
    }
}

impl Consensus {
    /// Checks that this leader and a quorum have space for the commands. If the leader has none,
    /// transfers leadership where possible.
    pub(super) async fn check_space(
        &self,
        running: &RunningRaft,
        commands: &[Command],
    ) -> Result<(), Refusal> {
        if is_growth(commands, &self.inner.state.borrow()) {
            if running.has_space(LEADER_MIN_FREE_BYTES) {
                return self.check_quorum_space();
            }
        } else if running.has_space(LEADER_MIN_FREE_BYTES)
            || running.log.reserved_bytes() > size(commands) + VOTE_RESERVE_BYTES
        {
            return Ok(());
        }
        Err(self.hand_over_for_space().await)
    }

    /// Checks that a quorum has free space. An unresponsive manager does not count towards it, but
    /// rejection needs a manager that reported a full disk. Detecting a lost quorum is left to
    /// Raft.
    fn check_quorum_space(&self) -> Result<(), Refusal> {
        let needed = self.inner.leadership.borrow().voters.len() / 2;
        let free_bytes = self.inner.peer_free_bytes.lock().unwrap_or_else(PoisonError::into_inner);
        let is_full = |free: u64| free < FOLLOWER_MIN_FREE_BYTES;
        let full = free_bytes.iter().find(|(_, free)| is_full(**free)).map(|(voter, _)| *voter);
        let with_space = free_bytes.values().filter(|free| !is_full(**free)).count();
        match full {
            Some(full) if with_space < needed => Err(Refusal::DiskFull(full)),
            _ => Ok(()),
        }
    }

    /// Queries the other managers' free space.
    fn query_free_space(&self) -> impl Stream<Item = (NodeId, u64)> + Send + Unpin {
        let mut voters = self.inner.leadership.borrow().voters.clone();
        voters.remove(&self.inner.node);
        let query = |voter: NodeId| {
            let links = self.inner.links.clone();
            async move {
                let request = links.request(voter, Lane::Control, Request::Room);
                match timeout(REQUEST_TIMEOUT, request).await {
                    Ok(Ok(Reply::Room(free))) => Some((voter, free)),
                    _ => None,
                }
            }
        };
        let replies: FuturesUnordered<_> = voters.into_iter().map(query).collect();
        replies.filter_map(std::future::ready)
    }

    /// The leader's periodic check: refreshes the others' free space, and transfers leadership if
    /// the local disk is full.
    pub(super) fn poll_free_space(&self, running: &RunningRaft) {
        if self.inner.leadership.borrow().leader != Some(self.inner.node) {
            return;
        }
        let (consensus, is_full) = (self.clone(), !running.has_space(LEADER_MIN_FREE_BYTES));
        bramble_threads::spawn(async move {
            let free_bytes = consensus.query_free_space().collect().await;
            *consensus.inner.peer_free_bytes.lock().unwrap_or_else(PoisonError::into_inner) =
                free_bytes;
            if is_full {
                consensus.hand_over_for_space().await;
            }
        });
    }

    /// Transfers leadership to a manager with free space, if any. Returns the error for the
    /// proposal that did not fit.
    async fn hand_over_for_space(&self) -> Refusal {
        let mut last = self.inner.last_hand_over.lock().await;
        let leader = self.inner.leadership.borrow().leader;
        if leader != Some(self.inner.node) {
            return Refusal::NotLeader(leader);
        }
        let has_space = |(voter, free): &(NodeId, u64)| {
            std::future::ready(*free >= SUCCESSOR_MIN_FREE_BYTES && !self.inner.is_witness(*voter))
        };
        let successor = match last.has_backoff_elapsed() {
            true => self.query_free_space().filter(has_space).next().await,
            false => None,
        };
        let Some((successor, _)) = successor else {
            return Refusal::DiskFull(self.inner.node);
        };
        tracing::warn!(%successor, "the disk is full: transferring leadership to a manager with free space");
        last.record();
        self.hand_over_and_wait(successor).await;
        Refusal::NotLeader(Some(successor))
    }
}

/// Whether any of the commands is a user request that gives the cluster more to store or run. New
/// commands of that kind must be added here.
fn is_growth(commands: &[Command], state: &ClusterState) -> bool {
    commands.iter().any(|command| match command {
        Command::Bootstrap { .. } | Command::CreateService { .. } | Command::DeployStack(_) => true,
        Command::UpdateService { id, spec, .. } => !is_reduction(state, *id, spec),
        // Includes admissions, because a new node may bring free space.
        _ => false,
    })
}

/// Whether the update at most lowers the replica count.
fn is_reduction(state: &ClusterState, id: ServiceId, spec: &ServiceSpec) -> bool {
    let Some(service) = state.service(id) else { return false };
    let ServiceMode::Replicated { replicas: before } = service.spec.mode else { return false };
    let ServiceMode::Replicated { replicas } = spec.mode else { return false };
    let mode = service.spec.mode;
    replicas <= before && ServiceSpec { mode, ..spec.clone() } == service.spec
}

fn size<T: Serialize + ?Sized>(value: &T) -> u64 {
    format::encode(value).len() as u64
}
