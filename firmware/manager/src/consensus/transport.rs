//! openraft's network interface.

use std::{
    future::Future,
    io,
    time::{Duration, Instant},
};

use bramble_cluster::NodeId;
use bramble_peering::BoxedStream;
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2, Snapshot,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
        TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use tokio::{
    io::{ReadHalf, WriteHalf},
    time::timeout,
};

use crate::consensus::{
    link::{Lane, LinkError, Links},
    local_view::{Event, LocalView},
    log::Latency,
    snapshot::SnapshotFile,
    timing::{FLUSH_TIMEOUT, RESPONSE_TIMEOUT},
    types::{CommittedLeaderId, Item, LogId, RaftMembership, Types, Vote, Voter},
    wire::{
        Append, Appended, CHUNK_BYTES, Candidacy, ClientFrame, Handover, HandoverRefusal, Receiver,
        Reply, Request, Sender, ServerFrame, SnapshotOffer,
    },
};

/// Timeout for a snapshot transfer that makes no progress.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);
/// Ping interval while the receiver installs a snapshot.
const SNAPSHOT_PING: Duration = Duration::from_secs(1);
/// Pauses between attempts to replicate to a peer that cannot be reached. Short, because links
/// refuse without touching the network while they wait out their own back-off.
const RETRY_DELAYS: [Duration; 4] = [
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(150),
    Duration::from_millis(200),
];

/// A leader without a quorum alternates between sending and withholding heartbeats for this long,
/// because followers that receive them grant no votes. Longer than an election takes.
const HEARTBEAT_PAUSE: Duration = Duration::from_millis(1_200);

/// Creates a client for each peer.
#[derive(Debug, Clone)]
pub(crate) struct Transport {
    links: Links,
    view: LocalView,
    latency: Latency,
}

/// A client for one peer.
#[derive(Debug)]
pub(crate) struct Client {
    peer: NodeId,
    links: Links,
    view: LocalView,
    latency: Latency,
}

impl Transport {
    pub(crate) fn new(links: Links, view: LocalView, latency: Latency) -> Self {
        Self { links, view, latency }
    }
}

impl RaftNetworkFactory<Types> for Transport {
    type Network = Client;

    async fn new_client(&mut self, target: Voter, (): &()) -> Client {
        let Self { links, view, latency } = self.clone();
        Client { peer: target.0, links, view, latency }
    }
}

impl Client {
    async fn request(
        &self,
        lane: Lane,
        request: Request,
        time_limit: Duration,
    ) -> Result<Reply, RPCError<Types>> {
        let reply = match timeout(time_limit, self.links.request(self.peer, lane, request)).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(LinkError::Unreachable { reason, .. })) => return Err(unreachable(&reason)),
            Ok(Err(LinkError::Broken { reason, .. })) => return Err(network_error(&reason)),
            Err(_) => return Err(network_error(&format!("no reply within {time_limit:?}"))),
        };
        match reply {
            Reply::NotAVoter(notice) => {
                self.view.report(Event::Removed(self.peer, notice));
                Err(unreachable("the peer reports that this node is not a voter"))
            }
            Reply::LogLost => {
                self.view.report(Event::LogLost(self.peer));
                Err(unreachable("the peer has lost its Raft log"))
            }
            Reply::Dormant => Err(unreachable("the peer is not a Raft member")),
            Reply::Refused(reason) => Err(unreachable(&reason)),
            reply => Ok(reply),
        }
    }

    async fn request_vote(
        &self,
        rpc: VoteRequest<Types>,
        is_binding: bool,
        timeout: Duration,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let candidacy = Candidacy {
            vote: rpc.vote.into(),
            last: rpc.last_log_id.map(Into::into),
            is_handover: rpc.leadership_transfer_from.is_some(),
        };
        let request =
            if is_binding { Request::Vote(candidacy) } else { Request::PreVote(candidacy) };
        match self.request(Lane::Control, request, timeout).await? {
            Reply::Voted(voted) => {
                let last = voted.last.map(LogId::from);
                Ok(VoteResponse::new(Vote::from(voted.vote), last, voted.is_granted))
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        file: SnapshotFile,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let stream = self.links.dial(self.peer).await.map_err(|error| unreachable_peer(&error))?;
        let (read, write) = tokio::io::split(stream);
        let offer = SnapshotOffer {
            vote: vote.into(),
            bytes: file.len(),
            is_voter: self.view.is_voter(self.peer),
        };
        let (mut sender, mut receiver) = (Sender::new(write), Receiver::new(read));
        match transfer(&mut sender, &mut receiver, offer, &file).await {
            Ok(Reply::Installed(vote)) => Ok(SnapshotResponse::new(vote.into())),
            Ok(Reply::LogLost) => {
                self.view.report(Event::LogLost(self.peer));
                Err(Unreachable::from_string("the peer has lost its Raft log").into())
            }
            Ok(Reply::NotAVoter(notice)) => {
                self.view.report(Event::Removed(self.peer, notice));
                Err(Unreachable::from_string("the peer reports that this node is not a voter")
                    .into())
            }
            Ok(other) => Err(NetworkError::from_string(format!("{other:?}")).into()),
            Err(error) => Err(NetworkError::new(&error).into()),
        }
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let (lane, timeout) = if rpc.entries.is_empty() {
            let without_quorum = self.view.quorum_age().unwrap_or_default();
            if without_quorum.as_millis() / HEARTBEAT_PAUSE.as_millis() % 2 == 1 {
                return Err(unreachable("no quorum: heartbeats are paused to allow an election"));
            }
            (Lane::Control, RESPONSE_TIMEOUT)
        } else {
            (Lane::Entries, FLUSH_TIMEOUT)
        };
        let append = Append {
            vote: rpc.vote.into(),
            previous: rpc.prev_log_id.map(Into::into),
            items: rpc.entries.iter().map(Item::from).collect(),
            committed: rpc.leader_commit.map(Into::into),
            quorum_age: self.view.quorum_age(),
            is_voter: self.view.is_voter(self.peer),
        };
        match self.request(lane, Request::Append(append), timeout).await? {
            Reply::Appended(Appended::All) => Ok(Ok(rpc.last_log_id())),
            Reply::Appended(Appended::UpTo(position)) => Ok(Ok(position.map(LogId::from))),
            Reply::Appended(Appended::Conflict) if let Some(log_id) = rpc.prev_log_id => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            Reply::Appended(Appended::LaterVote(vote)) => {
                Ok(Err(AppendError::HigherVote(vote.into())))
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(rpc, true, FLUSH_TIMEOUT).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if self.latency.is_voting(Instant::now()) {
            return Err(unreachable("an election is in progress"));
        }
        if self.view.is_yielding() {
            return Err(unreachable("a witness lets the nodes campaign first"));
        }
        self.request_vote(rpc, false, RESPONSE_TIMEOUT).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<CommittedLeaderId, RaftMembership, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot.snapshot) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let handover = Handover {
            vote: (*request.from_leader()).into(),
            successor: request.to_node_id().0,
            last: request.last_log_id().copied().map(Into::into),
        };
        match self.request(Lane::Control, Request::Lead(handover), RESPONSE_TIMEOUT).await? {
            Reply::Leading(result) => Ok(result.map_err(|refusal| match refusal {
                HandoverRefusal::VoteChanged(expected, actual) => {
                    let (expected, actual) = (expected.into(), actual.into());
                    TransferLeaderError::VoteChanged { expected, actual }
                }
                HandoverRefusal::ItemsMissing(expected, actual) => {
                    let (expected, actual) = (expected.map(LogId::from), actual.map(LogId::from));
                    TransferLeaderError::LogNotFlushed { expected, actual }
                }
            })),
            other => Err(unexpected(&other)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let last = RETRY_DELAYS.last().copied().unwrap_or_default();
        Some(Backoff::new(RETRY_DELAYS.into_iter().chain(std::iter::repeat(last))))
    }
}

/// Sends a snapshot in chunks and waits until it is installed.
async fn transfer(
    sender: &mut Sender<WriteHalf<BoxedStream>>,
    receiver: &mut Receiver<ReadHalf<BoxedStream>>,
    offer: SnapshotOffer,
    file: &SnapshotFile,
) -> io::Result<Reply> {
    let stalled = || io::Error::new(io::ErrorKind::TimedOut, "the snapshot transfer stalled");
    timeout(SNAPSHOT_TIMEOUT, sender.send(&ClientFrame::Request(0, Request::Snapshot(offer))))
        .await
        .map_err(|_| stalled())??;
    let reader = file.clone();
    let bytes = bramble_threads::spawn_blocking(move || reader.bytes()).await;
    for chunk in bytes.map_err(io::Error::other)??.chunks(CHUNK_BYTES) {
        timeout(SNAPSHOT_TIMEOUT, sender.send(&ClientFrame::Chunk(chunk.to_vec())))
            .await
            .map_err(|_| stalled())??;
    }
    let mut idle_time = Duration::ZERO;
    loop {
        match timeout(SNAPSHOT_PING, receiver.receive::<ServerFrame>()).await {
            Ok(Ok(Some(ServerFrame::Reply(_, reply)))) => return Ok(reply),
            Ok(Ok(Some(ServerFrame::Pong))) => idle_time = Duration::ZERO,
            Ok(Ok(None)) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(Err(error)) => return Err(error),
            Err(_) if idle_time >= SNAPSHOT_TIMEOUT => return Err(stalled()),
            Err(_) => {
                idle_time += SNAPSHOT_PING;
                sender.send(&ClientFrame::Ping).await?;
            }
        }
    }
}

fn unreachable(reason: &str) -> RPCError<Types> {
    Unreachable::from_string(reason).into()
}

fn unreachable_peer(error: &LinkError) -> StreamingError<Types> {
    Unreachable::new(error).into()
}

fn network_error(reason: &str) -> RPCError<Types> {
    NetworkError::from_string(reason).into()
}

fn unexpected(reply: &Reply) -> RPCError<Types> {
    network_error(&format!("unexpected reply: {reply:?}"))
}
