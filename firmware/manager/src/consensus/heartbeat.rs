//! Answers heartbeats while the log is flushing.
//!
//! openraft answers an append request only when everything it has accepted so far is durable. For
//! a heartbeat, that would make a slow disk look like a lost follower. A successful response to a
//! request without entries promises only this:
//!
//! - the leader's term and the log up to the request's previous entry are durable, and
//! - the follower renewed the leader's lease after the request was sent.
//!
//! Both can be established without waiting for later entries.

use std::future::pending;

use openraft::{
    Instant as _, RaftState,
    errors::RaftError,
    raft::{AppendEntriesRequest, AppendResult, FlushPoint},
    type_config::alias::InstantOf,
};

use super::{
    RunningRaft,
    types::{LogId, Types, Vote},
};

/// The result of an append request.
pub(super) enum Handled {
    /// openraft's response. If it is a success, the whole log is durable.
    Response(AppendResult<Types>),
    /// A heartbeat was accepted, and later entries may still be flushing.
    Heartbeat,
}

/// Passes an append request to openraft and returns as soon as it can be answered.
pub(super) async fn append(
    running: &RunningRaft,
    request: AppendEntriesRequest<Types>,
) -> Result<Handled, RaftError<Types>> {
    let (vote, previous) = (request.vote, request.prev_log_id);
    let (is_heartbeat, received) = (request.entries.is_empty(), InstantOf::<Types>::now());
    tokio::select! {
        biased;
        response = running.raft.append_entries(request) => response.map(Handled::Response),
        () = accepted(running, vote, previous, received), if is_heartbeat => Ok(Handled::Heartbeat),
    }
}

/// Never returns for a heartbeat that openraft rejects.
async fn accepted(
    running: &RunningRaft,
    vote: Vote,
    previous: Option<LogId>,
    received: InstantOf<Types>,
) {
    let RunningRaft { raft, log, .. } = running;
    // A flush point covers only entries that are known to match the log of its leader. It is empty
    // after a restart or a change of leader, and stays so while a snapshot is installed.
    let is_durable = |flushed: &Option<FlushPoint<Types>>| {
        flushed.as_ref().is_some_and(|it| {
            it.vote == vote
                && (it.last_log_id >= previous
                    || previous.is_some_and(|id| log.has_flushed(id.into())))
        })
    };
    let is_renewed = move |state: &RaftState<Types>| {
        *state.vote_ref() == vote && state.vote_last_modified() >= Some(received)
    };
    let is_accepted = raft.watch_log_progress().wait_until(is_durable).await.is_ok()
        && raft.with_raft_state(is_renewed).await.unwrap_or(false);
    if !is_accepted {
        pending::<()>().await;
    }
}
