//! The client side: another node as an image source.

use std::{
    fmt::{self, Display},
    io,
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, stream::try_unfold};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};

use super::{FRAME_TIMEOUT, Reply, Request, receive, send};
use crate::{BlobRef, BlobSource, OpenBlob, SourceError, source::refused};

/// Timeout for connecting to a node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of a peer's error message.
const REASON_CHARACTERS: usize = 200;

/// Another node that has an image.
pub struct PeerSource<C, S> {
    name: String,
    connect: C,
    /// The idle stream, reused for the next blob.
    idle: Option<S>,
}

impl<C, S> PeerSource<C, S> {
    /// Creates a source with a display name. `connect` opens a stream, also after an interruption.
    pub fn new(name: impl Display, connect: C) -> Self {
        Self { name: name.to_string(), connect, idle: None }
    }
}

impl<C, S> Display for PeerSource<C, S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.name)
    }
}

impl<C, S> fmt::Debug for PeerSource<C, S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("PeerSource").field(&self.name).finish()
    }
}

#[async_trait]
impl<C, F, S> BlobSource for PeerSource<C, S>
where
    C: Fn() -> F + Send,
    F: Future<Output = io::Result<S>> + Send,
    S: AsyncRead + AsyncWrite + Unpin + Send,
{
    async fn open(&mut self, blob_ref: BlobRef, offset: u64) -> Result<OpenBlob<'_>, SourceError> {
        // The stream is put back only after a complete response.
        let mut stream = match self.idle.take() {
            Some(stream) => stream,
            None => {
                let connect = (self.connect)();
                let timed_out = |_| refused("connection timed out");
                timeout(CONNECT_TIMEOUT, connect).await.map_err(timed_out)??
            }
        };
        let mut frame = Vec::new();
        let request = Request::Blob { digest: blob_ref.digest(), offset };
        send(&mut stream, &mut frame, &request).await?;
        // The peer sends this only while its own download is in progress.
        while matches!(next(&mut stream, &mut frame).await?, Reply::Later) {}
        let size = match parse_reply(&frame)? {
            Reply::Begin { size } => size,
            Reply::Missing => {
                self.idle = Some(stream);
                return Err(SourceError::Missing);
            }
            Reply::Failed(reason) => {
                return Err(refused(reason.chars().take(REASON_CHARACTERS).collect::<String>()));
            }
            Reply::Chunk(_) | Reply::End | Reply::Later => return Err(unexpected_reply()),
        };
        let state = (stream, frame, &mut self.idle);
        let chunks = try_unfold(state, |(mut stream, mut frame, idle)| async move {
            let chunk = match next(&mut stream, &mut frame).await? {
                Reply::Chunk(chunk) => Bytes::copy_from_slice(chunk),
                Reply::End => {
                    *idle = Some(stream);
                    return Ok(None);
                }
                _ => return Err(unexpected_reply()),
            };
            Ok(Some((chunk, (stream, frame, idle))))
        });
        Ok(OpenBlob { size: Some(size), chunks: chunks.boxed() })
    }
}

/// The next reply.
async fn next<'a>(
    stream: &mut (impl AsyncRead + Unpin),
    frame: &'a mut Vec<u8>,
) -> Result<Reply<'a>, SourceError> {
    if !receive(stream, frame, FRAME_TIMEOUT).await? {
        return Err(refused("the connection was interrupted"));
    }
    parse_reply(frame)
}

fn parse_reply(frame: &[u8]) -> Result<Reply<'_>, SourceError> {
    postcard::from_bytes(frame)
        .map_err(|error| refused(format!("sent an invalid message: {error}")))
}

fn unexpected_reply() -> SourceError {
    refused("violated the protocol")
}
