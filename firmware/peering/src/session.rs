//! `bramble-session/1`: the protocol between a node and the leader.
//!
//! The node connects and sends [`NodeMessage::Hello`]. The leader responds with
//! [`LeaderMessage::Welcome`], then the full assignment and network map, then deltas. Any other
//! node responds with [`LeaderMessage::NotLeader`] and disconnects. No state outlives the
//! connection: a reconnecting node starts with `Hello` and resends all unacknowledged data.
//!
//! Each frame is a four-byte big-endian length and one message encoded with [`mod@format`], which
//! lets nodes of different versions skip unknown content.

use std::{fmt, io, marker::PhantomData, sync::Arc, time::Duration};

use bramble_cluster::{
    AssignmentChange, Image, NetworkMapChange, NodeDescription, NodeId, Peer, PrefetchOrder,
    PrefetchReport, SensorReadings, TaskReport, Timestamp,
    format::{self, FormatError},
};
use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};

/// Maximum frame size. Fits the network map of a cluster at the task limit.
pub const FRAME_BYTES: usize = 32 * 1024 * 1024;

/// A message from a node to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeMessage {
    /// The first message, sent exactly once.
    Hello(Hello),
    /// A liveness signal, sent every 200 ms.
    Heartbeat {
        /// Starts at 1 in each session. Echoed in the response.
        number: u64,
        /// Sensor readings, sent with every 50th heartbeat.
        #[serde(rename = "vitals")]
        sensor_readings: Option<SensorReadings>,
    },
    /// Task status reports. Resent with a new sequence number until acknowledged.
    Reports {
        /// Starts at 1 in each session. Echoed in the response.
        sequence: u64,
        /// The latest report for each task.
        reports: Vec<TaskReport>,
    },
    /// All images on the node. Replaces the previous list.
    Images {
        /// Chosen by the node. Echoed in the response.
        sequence: u64,
        /// The images. Their `holders` are ignored.
        images: Vec<Image>,
    },
    /// The node's description has changed, for example its address.
    Describe(NodeDescription),
    /// The node is about to shut down, so its tasks should start elsewhere first.
    Leaving,
    /// The result of a prefetch. Repeated until the prefetch requests reflect it.
    Prefetched(PrefetchReport),
}

/// Opens a session. The node's ID comes from its certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Generated at each daemon start. Distinguishes a restart from a duplicate identity.
    pub instance: u128,
    /// The node's description.
    pub description: NodeDescription,
}

/// A message to a node from the leader, or from the peer that it assumed to be the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaderMessage {
    /// The session is open.
    Welcome(Welcome),
    /// A redirect, after which the connection closes.
    NotLeader {
        /// The last known leader.
        leader: Option<Peer>,
        /// The last known managers.
        managers: Vec<Peer>,
    },
    /// The session is rejected and the connection closes.
    Refused {
        /// A human-readable reason.
        reason: String,
    },
    /// An assignment delta. The first in a session is complete.
    Assignment(Box<AssignmentChange>),
    /// Acknowledges that reports are committed.
    ReportsTaken {
        /// The sequence number of the last message covered.
        sequence: u64,
    },
    /// Answers a heartbeat. Only a leader with a live quorum does.
    HeartbeatAnswer {
        /// The number of the heartbeat.
        number: u64,
        /// The cluster clock.
        now: Timestamp,
        /// Time since a quorum last acknowledged this leader.
        quorum_age: Duration,
    },
    /// The managers have changed.
    Managers(Vec<Peer>),
    /// Acknowledges that the node's image list is committed.
    ImagesTaken {
        /// The number of the message.
        sequence: u64,
    },
    /// The leaving node may shut down: its tasks run elsewhere, or no other node can take them.
    MayLeave,
    /// A network map delta. The first in a session is complete.
    NetworkMap(Arc<NetworkMapChange>),
    /// All images that the node should fetch in advance. A session starts with none.
    Prefetches(Vec<PrefetchOrder>),
}

/// The leader's first message in a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The leader's ID.
    pub leader: NodeId,
    /// The Raft term.
    pub term: u64,
    /// The cluster clock.
    pub now: Timestamp,
    /// The managers to contact if this session fails.
    pub managers: Vec<Peer>,
}

/// A session failed.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The connection failed.
    #[error("the session's connection failed")]
    Connection(#[source] io::Error),
    /// A frame could not be decoded.
    #[error("a frame of {bytes} bytes is not a valid bramble-session/1 message")]
    Decode {
        /// The frame's size.
        bytes: usize,
        /// The cause.
        #[source]
        source: FormatError,
    },
    /// A message exceeds the frame size limit.
    #[error("a message of {bytes} bytes is over the limit of {FRAME_BYTES}")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
}

/// Splits the node's end of a connection: it sends [`NodeMessage`]s.
pub fn node_side<S>(stream: S) -> (Sender<NodeMessage>, Receiver<LeaderMessage>)
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    split(stream)
}

/// Splits the leader's end of a connection: it sends [`LeaderMessage`]s.
pub fn leader_side<S>(stream: S) -> (Sender<LeaderMessage>, Receiver<NodeMessage>)
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    split(stream)
}

fn split<S, Out, In>(stream: S) -> (Sender<Out>, Receiver<In>)
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let (read, write) = tokio::io::split(stream);
    let sender =
        Sender { frames: FramedWrite::new(Box::pin(write), codec()), message: PhantomData };
    let receiver =
        Receiver { frames: FramedRead::new(Box::pin(read), codec()), message: PhantomData };
    (sender, receiver)
}

fn codec() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().max_frame_length(FRAME_BYTES).new_codec()
}

type Reading = std::pin::Pin<Box<dyn AsyncRead + Send>>;
type Writing = std::pin::Pin<Box<dyn AsyncWrite + Send>>;

/// The sending half of a session.
pub struct Sender<M> {
    frames: FramedWrite<Writing, LengthDelimitedCodec>,
    message: PhantomData<fn(M)>,
}

/// The receiving half of a session.
pub struct Receiver<M> {
    frames: FramedRead<Reading, LengthDelimitedCodec>,
    message: PhantomData<fn() -> M>,
}

impl<M> fmt::Debug for Sender<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("session::Sender(..)")
    }
}

impl<M> fmt::Debug for Receiver<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("session::Receiver(..)")
    }
}

impl<M: Serialize> Sender<M> {
    /// Sends one message and flushes it.
    ///
    /// Not cancel-safe: a send that was dropped half-way ends the session.
    pub async fn send(&mut self, message: M) -> Result<(), SessionError> {
        let bytes = format::encode(&message);
        if bytes.len() > FRAME_BYTES {
            return Err(SessionError::TooLarge { bytes: bytes.len() });
        }
        self.frames.send(Bytes::from(bytes)).await.map_err(SessionError::Connection)
    }
}

impl<M: DeserializeOwned> Receiver<M> {
    /// Returns the next message, or `None` once the peer has disconnected. Cancel-safe.
    pub async fn receive(&mut self) -> Result<Option<M>, SessionError> {
        loop {
            let Some(frame) = self.frames.next().await else { return Ok(None) };
            let frame = frame.map_err(SessionError::Connection)?;
            match format::decode(&frame) {
                Ok(message) => return Ok(Some(message)),
                // Newer senders do not depend on a response from older firmware.
                Err(FormatError::Newer(description)) => {
                    tracing::debug!(description, "ignoring a message from a newer version");
                }
                Err(source) => return Err(SessionError::Decode { bytes: frame.len(), source }),
            }
        }
    }
}

#[cfg(test)]
mod tests;
