//! The messages of `bramble-raft/1`, sent as length-delimited postcard frames.
//!
//! The side that dialled sends the requests, which are numbered so that many can be in flight. The
//! connection answers a `Ping` without involving Raft, so silence means a broken path, whereas a
//! slow disk only delays replies. Enum variants are append-only.

use std::{io, time::Duration};

use bramble_cluster::{NodeId, Outcome};
use bytes::{Bytes, BytesMut};
use futures_util::{SinkExt, StreamExt};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};

use crate::consensus::types::{Item, Position, RaftVote};

/// Maximum frame size. A message exceeds its target size by at most one entry, which is no larger
/// than a proposal.
pub(crate) const FRAME_BYTES: usize = 16 * 1024 * 1024;
/// Bytes of a snapshot in one frame.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;

/// A frame from the side that dialled.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ClientFrame {
    /// A liveness probe.
    Ping,
    /// A request.
    Request(u64, Request),
    /// A chunk of the snapshot announced by the preceding request.
    Chunk(Vec<u8>),
}

/// A frame from the side that was dialled.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ServerFrame {
    /// The response to a ping.
    Pong,
    /// The reply to a request.
    Reply(u64, Reply),
}

/// A request to a peer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// A leader's entries, or its heartbeat.
    Append(Append),
    /// A candidate asks for a vote.
    Vote(Candidacy),
    /// A node asks whether it would get a vote.
    PreVote(Candidacy),
    /// A leadership transfer.
    Lead(Handover),
    /// A snapshot follows, in chunks.
    Snapshot(SnapshotOffer),
    /// Commands for the leader. Encoded separately, so that older firmware can reject them cleanly.
    Propose(Vec<u8>),
    /// Notifies a node that it is no longer a voter.
    #[serde(rename = "Dismiss")]
    NotifyRemoval(RemovalNotice),
    /// Queries the receiver's free disk space.
    Room,
}

/// Raft's AppendEntries request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Append {
    /// The leader's vote.
    #[serde(rename = "ballot")]
    pub(crate) vote: RaftVote,
    /// The position before the first entry.
    pub(crate) previous: Option<Position>,
    pub(crate) items: Vec<Item>,
    /// The leader's commit index.
    pub(crate) committed: Option<Position>,
    /// Time since a quorum last acknowledged the leader, or `None` if none has in this term.
    pub(crate) quorum_age: Option<Duration>,
    /// Whether the leader counts the receiver's vote. A voter with an empty log has lost it.
    pub(crate) is_voter: bool,
}

/// A request for a vote.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Candidacy {
    /// The requested vote.
    #[serde(rename = "ballot")]
    pub(crate) vote: RaftVote,
    /// The candidate's last entry.
    pub(crate) last: Option<Position>,
    /// Whether a leadership transfer triggered the election.
    pub(crate) is_handover: bool,
}

impl Candidacy {
    /// Whether the leader that won `vote` handed over to this candidate, and so gave up its lease.
    ///
    /// The message does not name that leader. However, a successor campaigns in the term after its
    /// leader's, and each term has at most one leader.
    pub(crate) fn is_authorized_by(&self, vote: RaftVote) -> bool {
        self.is_handover && vote.is_won && vote.term.checked_add(1) == Some(self.vote.term)
    }
}

/// A leadership transfer request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Handover {
    /// The leader's vote.
    #[serde(rename = "ballot")]
    pub(crate) vote: RaftVote,
    /// The next leader.
    pub(crate) successor: NodeId,
    /// The last entry that the successor must have.
    pub(crate) last: Option<Position>,
}

/// The announcement of a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotOffer {
    /// The leader's vote.
    #[serde(rename = "ballot")]
    pub(crate) vote: RaftVote,
    /// How many bytes follow.
    pub(crate) bytes: u64,
    /// See [`Append::is_voter`].
    pub(crate) is_voter: bool,
}

/// A removal notice, which makes a node stop voting and delete its log.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct RemovalNotice {
    /// The committed entry that removed it.
    pub(crate) since: Position,
}

/// The response to a request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The response to an append.
    Appended(Appended),
    /// The response to a vote or pre-vote request.
    Voted(Voted),
    /// The response to a leadership transfer.
    Leading(Result<(), HandoverRefusal>),
    /// The response to a snapshot: the receiver's vote.
    Installed(RaftVote),
    /// The response to a proposal.
    Proposed(#[serde(with = "bramble_cluster::format::embedded")] Result<Vec<Outcome>, Refusal>),
    /// The response to a vote request from a node that is not a voter.
    NotAVoter(RemovalNotice),
    /// The receiver is not running Raft.
    Dormant,
    /// The receiver is a voter whose log is gone.
    LogLost,
    /// The receiver rejected the request, or its Raft instance has failed.
    Refused(String),
    /// Success without a result.
    Done,
    /// The receiver's free disk space in bytes.
    Room(u64),
}

/// The result of an append.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Appended {
    /// All entries are durable.
    All,
    /// The entries up to this position are durable.
    UpTo(Option<Position>),
    /// The previous entry is missing or different.
    Conflict,
    /// The receiver has a higher vote.
    LaterVote(RaftVote),
}

/// The response to a candidate.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Voted {
    /// The voter's current vote.
    #[serde(rename = "ballot")]
    pub(crate) vote: RaftVote,
    /// Whether the vote was granted to the candidate.
    pub(crate) is_granted: bool,
    /// The voter's last entry.
    pub(crate) last: Option<Position>,
}

/// Why a leadership transfer was rejected.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum HandoverRefusal {
    /// The votes differ: expected, found.
    VoteChanged(RaftVote, RaftVote),
    /// Entries are missing: expected, found.
    ItemsMissing(Option<Position>, Option<Position>),
}

/// Why a proposal failed on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// This node is not the leader. Includes a leader hint.
    NotLeader(Option<NodeId>),
    /// There is no quorum.
    NoQuorum {
        /// The number of reachable managers, including this one.
        reachable: u32,
        /// The total number of managers.
        managers: u32,
        /// Whether the commands may take effect when the quorum returns.
        may_apply: bool,
    },
    /// Leadership changed while the proposal was in flight.
    Uncertain,
    /// Raft has failed or is stopping on this node.
    Stopped(String),
    /// The leader's disk is full.
    DiskFull(NodeId),
}

/// The receiving half of a connection.
pub(crate) struct Receiver<R>(FramedRead<R, LengthDelimitedCodec>);

/// The sending half of a connection.
pub(crate) struct Sender<W>(FramedWrite<W, LengthDelimitedCodec>);

impl<R: AsyncRead + Unpin> Receiver<R> {
    pub(crate) fn new(half: R) -> Self {
        Self(FramedRead::new(half, codec()))
    }

    /// Returns the next frame, or `None` once the peer has disconnected.
    pub(crate) async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let Some(frame) = self.0.next().await.transpose()? else { return Ok(None) };
        decode(&frame).map(Some)
    }
}

impl<W: AsyncWrite + Unpin> Sender<W> {
    pub(crate) fn new(half: W) -> Self {
        Self(FramedWrite::new(half, codec()))
    }

    pub(crate) async fn send<T: Serialize>(&mut self, message: &T) -> io::Result<()> {
        let bytes = postcard::to_vec(message)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        self.0.send(Bytes::from(bytes)).await
    }
}

fn decode<T: DeserializeOwned>(frame: &BytesMut) -> io::Result<T> {
    postcard::from_bytes(frame).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

fn codec() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().max_frame_length(FRAME_BYTES).new_codec()
}

#[cfg(test)]
mod tests;
