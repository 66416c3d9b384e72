//! The log's on-disk format: changes grouped into frames.
//!
//! ```text
//! frame   = length: u32, checksum: u32, sealed body     (little endian)
//! body    = version: u8 (1), change, change, ...        (postcard, back to back)
//! ```
//! The body contains the cluster's secrets, so it is encrypted with the node's key. A frame is one
//! write and one flush, and its changes become durable atomically. The checksum covers the segment
//! number, offset, length and body, which detects misdirected writes. Preallocated space reads as a
//! length of zero.

use std::ops::Range;

use bramble_cluster::NodeId;
use bramble_peering::{DiskKey, SEAL_BYTES};
use serde::{Deserialize, Serialize};

use crate::consensus::types::{Item, Position, RaftVote};

/// Bytes before a frame's body.
pub(crate) const HEADER_BYTES: usize = 8;
/// Maximum size of a frame's body. Larger writes are rejected before they reach the log.
pub(crate) const MAX_BODY_BYTES: usize = 64 * 1024 * 1024;
/// The frame format version. Entries can gain fields without changing it.
const VERSION: u8 = 1;

/// One change of the log. Variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    /// The first change of every segment: the log's state at that point.
    Opened(Summary),
    /// This node cast a vote.
    Voted(RaftVote),
    /// An entry was appended.
    Appended(Item),
    /// The entries after a position were dropped (all of them, if `None`).
    Truncated(Option<Position>),
    /// The entries up to a position are in a snapshot and were dropped.
    Purged(Position),
    /// The entries up to a position are committed. Only written together with other changes.
    Committed(Position),
}

/// The log's metadata.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// The node that owns the log. No other node can use it.
    pub(crate) owner: NodeId,
    /// How many times the log was emptied because its node ceased to be a voter.
    pub(crate) era: u64,
    /// The last vote cast.
    pub(crate) vote: Option<RaftVote>,
    /// The last entry that was dropped because a snapshot has it.
    pub(crate) purged: Option<Position>,
    /// The last entry, dropped ones included.
    pub(crate) last: Option<Position>,
}

/// A body under construction.
#[derive(Debug, Clone, Default)]
pub(crate) struct Body {
    bytes: Vec<u8>,
}

impl Body {
    /// Wraps the decrypted body of a frame.
    pub(crate) fn from_frame(bytes: Vec<u8>) -> Self {
        Self { bytes }
    }

    /// Appends encoded changes and returns their offset in the body.
    pub(crate) fn push(&mut self, encoded: &[u8]) -> usize {
        if self.bytes.is_empty() {
            self.bytes.push(VERSION);
        }
        let at = self.bytes.len();
        self.bytes.extend_from_slice(encoded);
        at
    }

    /// The length after encryption.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len() + SEAL_BYTES
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Encrypts and frames the body for a given segment and offset.
    pub(crate) fn into_frame(self, key: &DiskKey, segment: u64, offset: u64) -> Vec<u8> {
        let body = key.seal(&associated_data(segment, offset), &self.bytes);
        let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
        let mut frame = Vec::with_capacity(HEADER_BYTES + body.len());
        frame.extend_from_slice(&length.to_le_bytes());
        frame.extend_from_slice(&checksum(segment, offset, &body).to_le_bytes());
        frame.extend_from_slice(&body);
        frame
    }
}

pub(crate) fn encode(change: &Change) -> Result<Vec<u8>, postcard::SerializerError<!, !>> {
    postcard::to_vec(change)
}

/// Decrypts a frame's body. Returns `None` if the key is wrong.
pub(crate) fn open(key: &DiskKey, ciphertext: &[u8], segment: u64, offset: u64) -> Option<Vec<u8>> {
    key.open(&associated_data(segment, offset), ciphertext)
}

/// The encrypted body of the frame at `offset`, if that frame is valid.
pub(crate) fn frame_at(bytes: &[u8], segment: u64, offset: usize) -> Option<&[u8]> {
    let head: &[u8; HEADER_BYTES] = bytes.get(offset..offset + HEADER_BYTES)?.try_into().ok()?;
    let length = u32::from_le_bytes([head[0], head[1], head[2], head[3]]) as usize;
    if length == 0 || length > MAX_BODY_BYTES {
        return None;
    }
    let body = bytes.get(offset + HEADER_BYTES..)?.get(..length)?;
    is_valid(head, body, segment, offset as u64).then_some(body)
}

/// Whether the header's checksum matches the body and location.
pub(crate) fn is_valid(head: &[u8; HEADER_BYTES], body: &[u8], segment: u64, offset: u64) -> bool {
    let expected = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
    checksum(segment, offset, body) == expected
}

/// Decodes a valid body into changes and their byte ranges. The checksum has matched, so `None`
/// means that newer firmware wrote it.
pub(crate) fn changes(body: &[u8]) -> Option<Vec<(Range<usize>, Change)>> {
    let mut rest = body.strip_prefix(&[VERSION])?;
    let mut found = Vec::new();
    while !rest.is_empty() {
        let at = body.len() - rest.len();
        let (change, after) = postcard::take_from_bytes(rest).ok()?;
        found.push((at..body.len() - after.len(), change));
        rest = after;
    }
    Some(found)
}

/// The change that begins at `at` of a body.
pub(crate) fn change_at(body: &[u8], at: usize) -> Option<Change> {
    postcard::take_from_bytes(body.get(at..)?).ok().map(|(change, _)| change)
}

fn associated_data(segment: u64, offset: u64) -> [u8; 16] {
    (u128::from(segment) << 64 | u128::from(offset)).to_le_bytes()
}

fn checksum(segment: u64, offset: u64, body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&segment.to_le_bytes());
    hasher.update(&offset.to_le_bytes());
    hasher.update(&u64::try_from(body.len()).unwrap_or(u64::MAX).to_le_bytes());
    hasher.update(body);
    hasher.finalize()
}
