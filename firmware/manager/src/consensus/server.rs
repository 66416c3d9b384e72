//! Handles Raft requests from other nodes.

use std::{
    io,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::{NodeId, format};
use bramble_peering::BoxedStream;
use openraft::{
    Snapshot,
    raft::{
        AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest, VoteRequest,
    },
    rt::WatchReceiver as _,
};
use tokio::{
    io::{ReadHalf, WriteHalf},
    sync::{Mutex, Semaphore},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::consensus::{
    Consensus, RunningRaft, directory,
    heartbeat::{self, Handled},
    local_view::Event,
    outdated,
    snapshot::{SNAPSHOT_BYTES, SnapshotFile},
    space::FOLLOWER_MIN_FREE_BYTES,
    types::{LogId, RaftEntry, RaftVote, Vote, Voter},
    wire::{
        Append, Appended, Candidacy, ClientFrame, Handover, HandoverRefusal, Receiver,
        RemovalNotice, Reply, Request, Sender, ServerFrame, SnapshotOffer, Voted,
    },
};

/// Maximum concurrent requests per connection.
const MAX_CONCURRENT_REQUESTS: usize = 64;
/// Idle timeout while receiving a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// Each handler sends its own reply. A writer task would wake a second thread on every heartbeat.
type ReplySender = Mutex<Sender<WriteHalf<BoxedStream>>>;

impl Consensus {
    /// Serves a connection until it closes. The caller must have authenticated `peer`.
    pub async fn serve(&self, peer: NodeId, stream: BoxedStream) -> io::Result<()> {
        let (read, write) = tokio::io::split(stream);
        let mut receiver = Receiver::new(read);
        let (replies, closed) =
            (Arc::new(ReplySender::new(Sender::new(write))), CancellationToken::new());
        let _close_guard = closed.drop_guard_ref();
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS));
        self.inner.links.reset_backoff(peer);
        while !closed.is_cancelled()
            && let Some(frame) = receiver.receive::<ClientFrame>().await?
        {
            self.inner.reachability.record_contact(peer);
            match frame {
                ClientFrame::Ping => send(&replies, ServerFrame::Pong).await?,
                ClientFrame::Request(number, Request::Snapshot(offer)) => {
                    let reply = self.receive_snapshot(peer, offer, &mut receiver, &replies).await?;
                    send(&replies, ServerFrame::Reply(number, reply)).await?;
                }
                ClientFrame::Request(number, request) => {
                    let permit =
                        Arc::clone(&permits).acquire_owned().await.map_err(io::Error::other)?;
                    let (consensus, replies) = (self.clone(), Arc::downgrade(&replies));
                    let closed = closed.clone();
                    bramble_threads::spawn(async move {
                        let reply = consensus.reply(peer, request).await;
                        if let Some(replies) = replies.upgrade() {
                            let sent = send(&replies, ServerFrame::Reply(number, reply));
                            if let Some(Err(error)) = closed.run_until_cancelled(sent).await {
                                tracing::debug!(%peer, %error, "failed to send a reply");
                                closed.cancel();
                            }
                        }
                        drop(permit);
                    });
                }
                ClientFrame::Chunk(_) => {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        "unexpected snapshot chunk",
                    ));
                }
            }
        }
        Ok(())
    }

    async fn reply(&self, peer: NodeId, request: Request) -> Reply {
        match request {
            Request::Append(append) => self.append(peer, append).await,
            Request::Vote(candidacy) => self.handle_vote(peer, candidacy, true).await,
            Request::PreVote(candidacy) => self.handle_vote(peer, candidacy, false).await,
            Request::Lead(handover) => self.handle_transfer(peer, handover).await,
            Request::Propose(_) if !(self.inner.trusts)(peer) => {
                Reply::Refused(format!("{peer} is not a member, or has only just joined"))
            }
            Request::Propose(commands) => Reply::Proposed(match format::decode_strict(&commands) {
                Ok(commands) => self.propose_here(commands).await,
                Err(error) => Ok(vec![Err(outdated::refusal(
                    &self.inner.state.borrow(),
                    self.inner.node,
                    &error,
                ))]),
            }),
            Request::NotifyRemoval(notice) => {
                if (self.inner.trusts)(peer) {
                    self.inner.view.report(Event::Removed(peer, notice));
                }
                Reply::Done
            }
            Request::Room => match self.running() {
                Some(running) => Reply::Room(running.space.free()),
                None => Reply::Dormant,
            },
            Request::Snapshot(_) => Reply::Refused("unexpected snapshot".to_owned()),
        }
    }

    /// Returns the running Raft instance, starting it if a leader is adding this node.
    async fn ensure_running(
        &self,
        vote: RaftVote,
        peer: NodeId,
        is_voter: bool,
    ) -> Result<Arc<RunningRaft>, Reply> {
        if vote.candidate != peer || !(self.inner.trusts)(peer) {
            return Err(Reply::Refused(format!("{peer} is not the leader named in its request")));
        }
        let running = match self.running() {
            Some(running) => running,
            None if is_voter => return Err(self.missing_log_reply().await),
            None => {
                self.start_raft(true).await.map_err(|error| Reply::Refused(error.to_string()))?
            }
        };
        self.reject_other_era(&running, vote).map_or(Ok(running), Err)
    }

    /// The reply when a leader counts this node as a voter but no log is open. Reports the log as
    /// lost only if it is missing from disk too.
    async fn missing_log_reply(&self) -> Reply {
        let can_start = self.inner.lifecycle.lock().await;
        if !*can_start || self.running().is_some() {
            return Reply::Refused("Raft is starting or stopping".to_owned());
        }
        let (directory, node, key) = self.inner.disk();
        match bramble_threads::spawn_blocking(move || directory::has_log(&directory, node, &key))
            .await
        {
            Ok(Ok(false)) => Reply::LogLost,
            Ok(Ok(true)) => Reply::Refused("the peer's Raft log is closed".to_owned()),
            Ok(Err(error)) => Reply::Refused(error.to_string()),
            Err(error) => Reply::Refused(error.to_string()),
        }
    }

    async fn append(&self, peer: NodeId, append: Append) -> Reply {
        let received = Instant::now();
        let running = match self.ensure_running(append.vote, peer, append.is_voter).await {
            Ok(running) => running,
            Err(refusal) => return refusal,
        };
        if !append.items.is_empty() && !running.has_space_to_follow(&append.items) {
            return Reply::Refused("the peer's disk is full".to_owned());
        }
        let entries: io::Result<Vec<RaftEntry>> =
            append.items.into_iter().map(RaftEntry::try_from).collect();
        let entries = match entries {
            Ok(entries) => entries,
            Err(error) => return Reply::Refused(error.to_string()),
        };
        let request = AppendEntriesRequest {
            vote: append.vote.into(),
            prev_log_id: append.previous.map(LogId::from),
            entries,
            leader_commit: append.committed.map(LogId::from),
        };
        let last = request.last_log_id();
        match heartbeat::append(&running, request).await {
            Ok(Handled::Heartbeat) => {
                self.inner.view.follow(peer, received, append.quorum_age);
                Reply::Appended(Appended::All)
            }
            Ok(Handled::Response(Err(AppendError::HigherVote(vote)))) => {
                Reply::Appended(Appended::LaterVote(vote.into()))
            }
            Ok(Handled::Response(Err(AppendError::Conflict { .. }))) => {
                self.inner.view.follow(peer, received, append.quorum_age);
                Reply::Appended(Appended::Conflict)
            }
            Ok(Handled::Response(Ok(accepted))) => {
                self.inner.view.follow(peer, received, append.quorum_age);
                if accepted < last {
                    return Reply::Appended(Appended::UpTo(accepted.map(Into::into)));
                }
                // The leader's commit index is current once it is of its own term.
                let is_current = append.committed.is_some_and(|it| it.term == append.vote.term);
                let is_counted = append.is_voter || (is_current && self.is_standby());
                self.record_catch_up(&running, is_counted, append.committed);
                Reply::Appended(Appended::All)
            }
            Err(error) => Reply::Refused(error.to_string()),
        }
    }

    async fn handle_vote(&self, peer: NodeId, candidacy: Candidacy, is_binding: bool) -> Reply {
        if candidacy.vote.candidate != peer || !(self.inner.trusts)(peer) {
            return Reply::Refused(format!("{peer} is not the candidate named in its request"));
        }
        let Some(running) = self.running() else { return Reply::Dormant };
        if let Some(reply) = self.reject_other_era(&running, candidacy.vote) {
            return reply;
        }
        if let Some(notice) = self.removal_notice(&running, peer) {
            return Reply::NotAVoter(notice);
        }
        if !is_binding && running.log.latency().is_voting(Instant::now()) {
            return Reply::Refused("an election is in progress".to_owned());
        }
        let own_vote = running.raft.with_raft_state(|state| *state.vote_ref()).await;
        let own_vote = match own_vote {
            Ok(vote) => RaftVote::from(vote),
            Err(error) => return Reply::Refused(error.to_string()),
        };
        let request = VoteRequest {
            vote: Vote::from(candidacy.vote),
            last_log_id: candidacy.last.map(LogId::from),
            leadership_transfer_from: candidacy.is_authorized_by(own_vote).then(|| own_vote.into()),
        };
        let result = if is_binding {
            running.raft.vote(request).await
        } else {
            running.raft.pre_vote(request).await
        };
        match result {
            Ok(response) => Reply::Voted(Voted {
                vote: response.vote.into(),
                is_granted: response.vote_granted,
                last: response.last_log_id.map(Into::into),
            }),
            Err(error) => Reply::Refused(error.to_string()),
        }
    }

    /// The removal notice for a candidate whose removal is committed, provided there is a leader.
    fn removal_notice(&self, running: &RunningRaft, peer: NodeId) -> Option<RemovalNotice> {
        self.inner.leadership.borrow().leader?;
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        let committed = &metrics.committed_membership_config;
        let is_settled = committed.log_id() == metrics.membership_config.log_id()
            && committed.get_joint_config().len() == 1;
        let since = (*committed.log_id())?.into();
        (is_settled && committed.get_node(&Voter(peer)).is_none())
            .then_some(RemovalNotice { since })
    }

    async fn handle_transfer(&self, peer: NodeId, handover: Handover) -> Reply {
        if handover.vote.candidate != peer || !(self.inner.trusts)(peer) {
            return Reply::Refused(format!("{peer} is not the leader named in its request"));
        }
        let Some(running) = self.running() else { return Reply::Dormant };
        let request = TransferLeaderRequest::new(
            handover.vote.into(),
            Voter(handover.successor),
            handover.last.map(LogId::from),
        );
        match running.raft.handle_transfer_leader(request).await {
            Ok(Ok(())) => Reply::Leading(Ok(())),
            Ok(Err(TransferLeaderError::VoteChanged { expected, actual })) => {
                Reply::Leading(Err(HandoverRefusal::VoteChanged(expected.into(), actual.into())))
            }
            Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual })) => {
                Reply::Leading(Err(HandoverRefusal::ItemsMissing(
                    expected.map(Into::into),
                    actual.map(Into::into),
                )))
            }
            Err(error) => Reply::Refused(error.to_string()),
        }
    }

    /// Receives a snapshot and installs it.
    async fn receive_snapshot(
        &self,
        peer: NodeId,
        offer: SnapshotOffer,
        receiver: &mut Receiver<ReadHalf<BoxedStream>>,
        replies: &ReplySender,
    ) -> io::Result<Reply> {
        let running = match self.ensure_running(offer.vote, peer, offer.is_voter).await {
            Ok(running) => running,
            Err(refusal) => return Ok(refusal),
        };
        if !running.space.has(FOLLOWER_MIN_FREE_BYTES.saturating_add(offer.bytes.saturating_mul(2)))
        {
            return Ok(Reply::Refused("the peer's disk is full".to_owned()));
        }
        if offer.bytes > SNAPSHOT_BYTES {
            return Ok(Reply::Refused(format!("a snapshot of {} bytes is too large", offer.bytes)));
        }
        // Buffered in memory, because it contains the cluster's secrets.
        let mut received = Vec::new();
        while (received.len() as u64) < offer.bytes {
            let frame = timeout(SNAPSHOT_TIMEOUT, receiver.receive::<ClientFrame>()).await??;
            match frame {
                Some(ClientFrame::Chunk(chunk)) => {
                    self.inner.reachability.record_contact(peer);
                    received.extend_from_slice(&chunk);
                }
                Some(ClientFrame::Ping) => send(replies, ServerFrame::Pong).await?,
                Some(ClientFrame::Request(..)) | None => {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
        }
        let snapshot = SnapshotFile::received(received);
        let reader = snapshot.clone();
        let image = match bramble_threads::spawn_blocking(move || reader.read()).await {
            Ok(Ok(image)) => image,
            Ok(Err(error)) => return Ok(Reply::Refused(error.to_string())),
            Err(error) => return Err(io::Error::other(error)),
        };
        let snapshot = Snapshot { meta: image.head.meta()?, snapshot };
        drop(image);
        let installed = running.raft.install_full_snapshot(offer.vote.into(), snapshot);
        Ok(match answer_pings_during(installed, receiver, replies).await? {
            Ok(response) => Reply::Installed(response.vote.into()),
            Err(error) => Reply::Refused(error.to_string()),
        })
    }
}

/// Keeps a snapshot's sender waiting, however long the disk takes.
async fn answer_pings_during<T>(
    work: impl Future<Output = T>,
    receiver: &mut Receiver<ReadHalf<BoxedStream>>,
    replies: &ReplySender,
) -> io::Result<T> {
    let mut work = pin!(work);
    loop {
        let frame = tokio::select! {
            biased;
            done = &mut work => return Ok(done),
            frame = receiver.receive::<ClientFrame>() => frame?,
        };
        match frame {
            Some(ClientFrame::Ping) => send(replies, ServerFrame::Pong).await?,
            Some(_) => return Err(io::ErrorKind::InvalidData.into()),
            None => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

async fn send(replies: &ReplySender, response: ServerFrame) -> io::Result<()> {
    replies.lock().await.send(&response).await
}
