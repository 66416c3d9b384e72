//! Forces a new cluster after the administrator has declared the other managers permanently lost.
//!
//! This node's whole log becomes a snapshot in which it alone votes, in a new [`era`]. Entries that
//! it does not know to be committed are included, because they may have been acknowledged.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use bramble_cluster::{
    ClusterState, Command, Entry, NodeId, NodeSpec, ReplicationCommand, Role, Version,
};
use futures_util::{StreamExt as _, TryStreamExt as _};
use openraft::{RaftLogReader as _, storage::RaftStateMachine as _};
use tokio::{sync::watch, time::timeout};

use super::{
    CLOSE_TIMEOUT, Consensus, StartError,
    directory::{self, OpenedStorage},
    era,
    snapshot::{SnapshotContents, SnapshotHeader},
    space::Space,
    state_machine::{LastEntryTime, StateMachine},
    store::LogStore,
    types::{Position, VoterSets},
};

/// How long there must have been no leader. It outlasts an election and the first connection
/// after a restart.
const LEADERLESS: Duration = Duration::from_secs(3);

/// Why a new cluster cannot be forced.
#[derive(Debug, thiserror::Error)]
pub enum ForceNewClusterError {
    /// This node has no log.
    #[error("this node has no copy of the cluster state: run the command on a manager")]
    NoLog,
    /// The cluster still has a leader.
    #[error("the cluster still has a leader and a quorum")]
    HasLeader,
    /// The log or snapshot cannot be written.
    #[error("failed to reinitialize the Raft log")]
    Log(#[source] StartError),
}

impl Consensus {
    /// Makes this node the only voter, with everything in its log. A sole voter stays as it is.
    ///
    /// # Errors
    /// Fails if this node has no log or the cluster still has a leader.
    pub async fn force_new_cluster(&self) -> Result<(), ForceNewClusterError> {
        let is_catching_up = self.running().ok_or(ForceNewClusterError::NoLog)?.is_catching_up();
        if !is_catching_up && self.is_sole_voter().await {
            return Ok(());
        }
        if !self.is_leaderless().await {
            return Err(ForceNewClusterError::HasLeader);
        }
        tracing::warn!(node = %self.inner.node, "forcing a new cluster with this node as its only manager");
        let rewritten = self.rewrite().await;
        self.start_raft(false).await.map_err(ForceNewClusterError::Log)?;
        rewritten
            .map_err(ForceNewClusterError::Log)?
            .then_some(())
            .ok_or(ForceNewClusterError::NoLog)
    }

    async fn is_leaderless(&self) -> bool {
        let mut leadership = self.leadership();
        if timeout(LEADERLESS, leadership.wait_for(|it| it.leader.is_none())).await.is_err() {
            return false;
        }
        let rest = LEADERLESS.saturating_sub(leadership.borrow().state_age());
        timeout(rest, leadership.wait_for(|it| it.leader.is_some())).await.is_err()
    }

    /// Returns `false` and changes nothing if the log never received enough of the state.
    async fn rewrite(&self) -> Result<bool, StartError> {
        let _lifecycle = self.inner.lifecycle.lock().await;
        if !self.stop_and_close(CLOSE_TIMEOUT).await {
            return Err(StartError::Restore { reason: "the Raft log is still in use".to_owned() });
        }
        let failed = |error: io::Error| StartError::Restore { reason: error.to_string() };
        let (directory, node, key) = self.inner.disk();
        let mut opened =
            bramble_threads::blocking(move || directory::open(&directory, node, &key)).await?;
        let SnapshotContents { head, mut state } =
            self.replay(&mut opened).await.map_err(failed)?;
        if state.cluster().is_none() || (opened.is_catching_up && state.node(node).is_none()) {
            return Ok(false);
        }
        let entry = Entry { at: head.at, commands: recovery_commands(&state, node) };
        if let Some(rejection) =
            Arc::make_mut(&mut state).apply(&entry).into_iter().find_map(Result::err)
        {
            return Err(StartError::Restore { reason: rejection.to_string() });
        }
        let last = head.applied.unwrap_or_default();
        let term = era::next(opened.log.vote().map_or(0, |vote| vote.term).max(last.term));
        let applied = Some(Position { term, index: last.index + 1 });
        let voters = VoterSets { sets: vec![BTreeSet::from([node])], learners: BTreeSet::new() };
        let image = SnapshotContents {
            head: SnapshotHeader { applied, voters_since: applied, voters, at: head.at },
            state,
        };
        let directory = self.inner.directory.clone();
        bramble_threads::blocking(move || {
            directory::restart_from_snapshot(&directory, opened, &image)
        })
        .await?;
        Ok(true)
    }

    /// The state after the last entry of the log.
    async fn replay(&self, opened: &mut OpenedStorage) -> io::Result<SnapshotContents> {
        let image = opened.image.take();
        let after = |position: Option<Position>| position.map_or(0, |it| it.index + 1);
        let range =
            after(image.as_ref().and_then(|it| it.head.applied))..after(opened.log.bounds().1);
        let space = Arc::new(Space::new(self.inner.directory.clone()));
        let (snapshots, unpublished) = (Arc::clone(&opened.snapshots), watch::Sender::default());
        let mut machine =
            StateMachine::new(snapshots, space, image, unpublished, LastEntryTime::default())?;
        let mut store = LogStore::new(Arc::clone(&opened.log));
        let entries = store.entries_stream(range).await;
        machine.apply(entries.map_ok(|entry| (entry, None)).boxed()).await?;
        Ok(machine.image())
    }
}

/// The commands to apply before the recovered cluster makes its first decision.
fn recovery_commands(state: &ClusterState, id: NodeId) -> Vec<Command> {
    let mut commands = Vec::new();
    // The log may lack the entry that marked this node's copy of a volume as stale.
    if state.volumes().replicated().next().is_some() {
        commands.push(ReplicationCommand::RequireConsent.into());
    }
    if let Some(node) = state.node(id).filter(|node| node.spec.role == Some(Role::Worker)) {
        let spec = NodeSpec { role: None, ..node.spec.clone() };
        commands.push(Command::UpdateNode { id, version: Version(0), spec });
    }
    commands
}
