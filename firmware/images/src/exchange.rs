//! `bramble-blob/1`: blob transfer between nodes.
//!
//! The client sends [`Request`] frames, one at a time. The server answers each with [`Reply`]
//! frames: `Begin`, chunks and `End`, or an error. A request can start at any offset, so an
//! interrupted transfer resumes from any node that has the blob. The caller supplies the stream,
//! and this module does not trust the peer.

use std::{io, time::Duration};

use bramble_cluster::Digest;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

mod documents;
mod peer;
mod serve;

pub use peer::PeerSource;
pub use serve::ServeError;

/// Maximum blob bytes per frame.
const CHUNK_BYTES: usize = 128 * 1024;
/// Maximum frame size: a chunk and its header.
const FRAME_BYTES: usize = CHUNK_BYTES + 64;
/// The variant index of [`Reply::Chunk`].
const CHUNK: u8 = 1;
/// The timeout for one frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(10);

/// A client message. Variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Request {
    /// Requests a blob, starting at an offset.
    Blob { digest: Digest, offset: u64 },
}

/// A server message. Variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Reply<'a> {
    /// The blob's total size. Data from the requested offset follows.
    Begin { size: u64 },
    /// The next bytes.
    Chunk(&'a [u8]),
    /// The end of the blob.
    End,
    /// The server does not have the blob.
    Missing,
    /// The blob is unreadable, or the offset is invalid.
    Failed(&'a str),
    /// The server is still downloading the blob. Another reply follows.
    Later,
}

/// Writes one frame: a four-byte big-endian length and a postcard value.
async fn send<T: Serialize>(
    stream: &mut (impl AsyncWrite + Unpin),
    buffer: &mut Vec<u8>,
    value: &T,
) -> io::Result<()> {
    buffer.clear();
    buffer.extend([0; 4]);
    postcard::to_extend(value, buffer).map_err(io::Error::other)?;
    write(stream, buffer).await
}

/// A fast path for [`Reply::Chunk`]. postcard encodes it byte by byte, which cost more than the
/// rest of an image transfer.
async fn send_chunk(
    stream: &mut (impl AsyncWrite + Unpin),
    buffer: &mut Vec<u8>,
    chunk: &[u8],
) -> io::Result<()> {
    buffer.clear();
    buffer.extend([0, 0, 0, 0, CHUNK]);
    let mut rest = chunk.len();
    while rest >= 0x80 {
        buffer.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    buffer.push(rest.to_le_bytes()[0]);
    buffer.extend_from_slice(chunk);
    write(stream, buffer).await
}

/// Fills in the length in the first four bytes and writes the frame.
async fn write(stream: &mut (impl AsyncWrite + Unpin), buffer: &mut [u8]) -> io::Result<()> {
    let length = u32::try_from(buffer.len() - 4).map_err(io::Error::other)?;
    buffer[..4].copy_from_slice(&length.to_be_bytes());
    let written = async {
        stream.write_all(buffer).await?;
        stream.flush().await
    };
    timeout(FRAME_TIMEOUT, written).await.map_err(|_| timed_out())?
}

/// Reads the next frame into `buffer`; `false` if the stream ended between two frames.
async fn receive(
    stream: &mut (impl AsyncRead + Unpin),
    buffer: &mut Vec<u8>,
    time_limit: Duration,
) -> io::Result<bool> {
    let mut length = [0; 4];
    match timeout(time_limit, stream.read(&mut length[..1])).await.map_err(|_| timed_out())?? {
        0 => return Ok(false),
        _ => timeout(FRAME_TIMEOUT, stream.read_exact(&mut length[1..]))
            .await
            .map_err(|_| timed_out())??,
    };
    let length = u32::from_be_bytes(length) as usize;
    if length > FRAME_BYTES {
        let reason = format!("a frame of {length} bytes exceeds the limit of {FRAME_BYTES}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    buffer.resize(length, 0);
    timeout(FRAME_TIMEOUT, stream.read_exact(buffer)).await.map_err(|_| timed_out())??;
    Ok(true)
}

/// Decodes a frame into an owned value.
fn parse<T: DeserializeOwned>(frame: &[u8]) -> io::Result<T> {
    postcard::from_bytes(frame).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the peer is not responding")
}

#[cfg(test)]
mod tests;
