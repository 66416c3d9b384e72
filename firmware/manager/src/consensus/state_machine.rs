//! The Raft state machine: the in-memory cluster state, published after each batch of entries.

use std::{
    io, mem,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bramble_cluster::{ClusterState, Command, Entry, Outcome, Timestamp, format};
use futures_util::{Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot,
    storage::{EntryResponder, RaftStateMachine},
};
use tokio::sync::watch;

use crate::consensus::{
    snapshot::{SnapshotContents, SnapshotDirectory, SnapshotError, SnapshotFile, SnapshotHeader},
    space::{FOLLOWER_MIN_FREE_BYTES, Space},
    types::{
        AppliedMembership, CommittedLeaderId, LogId, Payload, RaftMembership, SnapshotMeta, Types,
    },
};

/// The largest encoded command that is applied on Raft's worker thread.
const INLINE_BYTES: usize = 4 * 1024;
/// A service is checked against every other service, once for each port that it publishes.
const INLINE_SERVICES: usize = 256;
const INLINE_PORTS: usize = 16;

/// The timestamp of the last applied entry, for a new leader's clock.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastEntryTime(Arc<AtomicU64>);

impl LastEntryTime {
    pub(crate) fn get(&self) -> Timestamp {
        Timestamp::from_millis(self.0.load(Ordering::Acquire))
    }

    fn set(&self, at: Timestamp) {
        self.0.store(at.as_millis(), Ordering::Release);
    }
}

/// Applies the log.
#[derive(Debug)]
pub(crate) struct StateMachine {
    applied: Option<LogId>,
    membership: AppliedMembership,
    state: ClusterState,
    at: Timestamp,
    last_entry_time: LastEntryTime,
    published: watch::Sender<Arc<ClusterState>>,
    snapshots: Arc<SnapshotDirectory>,
    space: Arc<Space>,
}

impl StateMachine {
    /// Begins with the snapshot, if there is one.
    pub(crate) fn new(
        snapshots: Arc<SnapshotDirectory>,
        space: Arc<Space>,
        image: Option<SnapshotContents>,
        published: watch::Sender<Arc<ClusterState>>,
        last_entry_time: LastEntryTime,
    ) -> io::Result<Self> {
        let mut machine = Self {
            applied: None,
            membership: AppliedMembership::default(),
            state: ClusterState::default(),
            at: Timestamp::default(),
            last_entry_time,
            published,
            snapshots,
            space,
        };
        if let Some(image) = image {
            machine.replace(image)?;
        }
        Ok(machine)
    }

    fn replace(&mut self, image: SnapshotContents) -> io::Result<()> {
        let meta = image.head.meta()?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership;
        self.at = image.head.at;
        self.last_entry_time.set(self.at);
        self.state = ClusterState::clone(&image.state);
        self.published.send_replace(image.state);
        Ok(())
    }

    /// Applies one entry. A timestamp earlier than the previous entry's, from a leader whose clock
    /// was behind, is clamped so that time never runs backwards.
    ///
    /// A large entry or a long batch can take longer than a lease, so they run on a blocking thread.
    async fn apply_entry(&mut self, mut entry: Arc<Entry>, is_first: bool) -> Vec<Outcome> {
        let is_inline = is_first && is_cheap(&self.state, &entry.commands);
        let (mut state, at) = (mem::take(&mut self.state), self.at.max(entry.at));
        let apply = move || {
            if entry.at < at {
                Arc::make_mut(&mut entry).at = at;
            }
            let outcomes = state.apply(&entry);
            (state, outcomes)
        };
        let (state, outcomes) =
            if is_inline { apply() } else { bramble_threads::blocking(apply).await };
        (self.state, self.at) = (state, at);
        outcomes
    }

    pub(super) fn image(&self) -> SnapshotContents {
        SnapshotContents {
            head: SnapshotHeader {
                applied: self.applied.map(Into::into),
                voters_since: self.membership.log_id().map(Into::into),
                voters: self.membership.membership().into(),
                at: self.at,
            },
            state: Arc::new(self.state.clone()),
        }
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, AppliedMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    /// Publishes the state before responding, so that a proposer reads its own writes.
    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut responses = Vec::new();
        let mut is_changed = false;
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            self.applied = Some(entry.log_id);
            let outcomes = match entry.payload {
                EntryPayload::Blank => Vec::new(),
                EntryPayload::Normal(Payload::Imported(imported)) => {
                    is_changed = true;
                    self.state = bramble_cluster::snapshot::decode(&imported.state)
                        .map_err(io::Error::other)?;
                    self.at = imported.at;
                    Vec::new()
                }
                EntryPayload::Normal(Payload::Entry(proposal)) => {
                    let is_first = !mem::replace(&mut is_changed, true);
                    self.apply_entry(proposal.0, is_first).await
                }
                EntryPayload::Membership(membership) => {
                    self.membership = AppliedMembership::new(Some(entry.log_id), membership);
                    Vec::new()
                }
            };
            responses.extend(responder.map(|responder| (responder, outcomes)));
        }
        if is_changed {
            self.last_entry_time.set(self.at);
            self.published.send_replace(Arc::new(self.state.clone()));
        }
        for (responder, outcomes) in responses {
            responder.send(outcomes);
        }
        Ok(())
    }

    /// Defers the snapshot while the disk is full, unless a follower needs it.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let last = self.snapshots.current().map_or(0, |(_, file)| file.len());
        if !force && !self.space.has(FOLLOWER_MIN_FREE_BYTES + 2 * last) {
            tracing::warn!(
                "the disk is full: the Raft log will grow until there is space for a snapshot"
            );
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { image: self.image(), snapshots: Arc::clone(&self.snapshots) }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let snapshots = Arc::clone(&self.snapshots);
        let announced = meta.clone();
        let image = blocking(move || {
            let image = snapshot.read()?;
            if !image.head.meta().is_ok_and(|meta| meta == announced) {
                let reason = "it is not the one that was announced".to_owned();
                return Err(SnapshotError::Damaged { reason });
            }
            snapshots.save(&image)?;
            Ok(image)
        })
        .await?;
        self.replace(image)
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<Snapshot<CommittedLeaderId, RaftMembership, SnapshotFile>>, io::Error> {
        let Some((head, snapshot)) = self.snapshots.current() else { return Ok(None) };
        Ok(Some(Snapshot { meta: head.meta()?, snapshot }))
    }
}

/// Writes a snapshot of the state captured at its creation.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    image: SnapshotContents,
    snapshots: Arc<SnapshotDirectory>,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(
        &mut self,
    ) -> Result<Snapshot<CommittedLeaderId, RaftMembership, SnapshotFile>, io::Error> {
        let (image, snapshots) = (self.image.clone(), Arc::clone(&self.snapshots));
        let (head, snapshot) = blocking(move || snapshots.save(&image)).await?;
        Ok(Snapshot { meta: head.meta()?, snapshot })
    }
}

/// Whether applying the commands is too short to delay a heartbeat, or to be worth two thread
/// switches. Size alone does not tell: a small command can change every task.
fn is_cheap(state: &ClusterState, commands: &[Command]) -> bool {
    let is_bounded = match commands {
        [Command::CreateService { spec, .. } | Command::UpdateService { spec, .. }] => {
            state.services().len() <= INLINE_SERVICES && spec.endpoint.ports.len() <= INLINE_PORTS
        }
        [Command::ReportTasks { reports, .. }] => reports.len() == 1,
        _ => false,
    };
    is_bounded && format::encode(commands).len() <= INLINE_BYTES
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> io::Result<T> {
    Ok(bramble_threads::spawn_blocking(work).await.map_err(io::Error::other)??)
}

#[cfg(test)]
mod tests {
    use bramble_cluster::NodeId;

    use super::*;
    use crate::consensus_handle::in_memory::service;

    #[test]
    fn only_one_small_command_with_bounded_work_is_cheap() {
        let (state, mut large) = (ClusterState::default(), service(1, 1));
        if let Command::CreateService { spec, .. } = &mut large {
            spec.labels.insert("note".to_owned(), "x".repeat(INLINE_BYTES));
        }
        let removal = Command::RemoveNode { id: NodeId::from_random(1), is_forced: true };
        assert!(is_cheap(&state, &[service(1, 1)]));
        assert!(!is_cheap(&state, &[service(1, 1), service(2, 1)]));
        assert!(!is_cheap(&state, &[large]));
        assert!(!is_cheap(&state, &[removal]));
    }
}
