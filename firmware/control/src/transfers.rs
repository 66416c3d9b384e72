//! Connects blocking file I/O to asynchronous streams of bytes.

use std::{
    error::Error,
    io::{self, Read, Write},
    time::Duration,
};

use bramble_cluster::chain;
use bytes::Bytes;
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use http_body_util::BodyExt;
use hyper::body::Body;
use tokio::{
    runtime::Handle,
    sync::{Semaphore, mpsc, oneshot},
    time::timeout,
};
use tokio_util::io::{StreamReader, SyncIoBridge};

use crate::{ControlError, peer::BodyError};

/// How many progress reports are buffered for a slow client.
pub(crate) const PROGRESS_LINES: usize = 64;
/// Limits the concurrent transfers, each of which has a thread.
static TRANSFERS: Semaphore = Semaphore::const_new(16);
/// How many chunks are buffered for a slow client.
const BUFFERED_CHUNKS: usize = 4;
const CHUNK_BYTES: usize = 64 * 1_024;
/// A transfer fails if the other side reads or writes nothing for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A stream of bytes. It ends with an error if it is incomplete.
pub type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// Runs file I/O on its own thread, so that slow disks and clients do not exhaust the shared pool.
pub async fn on_thread<T: Send + 'static>(
    action: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ControlError> {
    let permit = TRANSFERS.try_acquire().map_err(|_| {
        let message = "too many file transfers on this node: try again later";
        ControlError::Unavailable(message.to_owned())
    })?;
    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("files".to_owned()).spawn(move || {
        let _permit = permit;
        let _ = sender.send(action());
    });
    thread.map_err(|error| ControlError::internal(&error))?;
    result.await.map_err(|error| ControlError::internal(&error))
}

/// Streams a blocking reader.
pub fn streamed(source: impl Read + Send + 'static) -> Chunks {
    written(move |mut chunks| {
        io::copy(&mut io::BufReader::with_capacity(CHUNK_BYTES, source), &mut chunks)?;
        chunks.flush()
    })
}

/// Streams what a blocking function writes.
pub fn written<E: Error + 'static>(
    write: impl FnOnce(ChunkWriter) -> Result<(), E> + Send + 'static,
) -> Chunks {
    let (chunks, mut written) = mpsc::channel(BUFFERED_CHUNKS);
    let handle = Handle::current();
    let errors = chunks.clone();
    let writing = on_thread(move || {
        write(ChunkWriter { chunks, handle, chunk: Vec::new() }).map_err(|error| chain(&error))
    });
    bramble_threads::spawn(async move {
        let error = match writing.await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error,
            Err(error) => error.to_string(),
        };
        // A response that has started can report a failure only by aborting.
        if errors.send(Err(io::Error::other(error.clone()))).await.is_ok() {
            tracing::warn!("archive transfer interrupted: {error}");
        }
    });
    stream::poll_fn(move |context| written.poll_recv(context)).boxed()
}

/// The blocking end of [`written`].
#[derive(Debug)]
pub struct ChunkWriter {
    chunks: mpsc::Sender<io::Result<Bytes>>,
    handle: Handle,
    chunk: Vec<u8>,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.chunk.extend_from_slice(bytes);
        if self.chunk.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let chunk = Bytes::from(std::mem::take(&mut self.chunk));
        if chunk.is_empty() {
            return Ok(());
        }
        let sending = async { timeout(IDLE_TIMEOUT, self.chunks.send(Ok(chunk))).await };
        match self.handle.block_on(sending) {
            Ok(Ok(())) => Ok(()),
            _ => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}

/// An asynchronous reader of a request or response body.
pub fn async_reader<B>(body: B) -> StreamReader<Chunks, Bytes>
where
    B: Body<Data = Bytes, Error: Into<BodyError>> + Send + 'static,
{
    StreamReader::new(body.into_data_stream().map_err(io::Error::other).boxed())
}

/// A blocking reader of a request or response body.
pub fn reader<B>(body: B) -> impl Read + Send + use<B>
where
    B: Body<Data = Bytes, Error: Into<BodyError>> + Send + 'static,
{
    reader_with_timeout(body, IDLE_TIMEOUT)
}

/// [`reader`] with another timeout for each chunk.
pub fn reader_with_timeout<B>(body: B, limit: Duration) -> impl Read + Send + use<B>
where
    B: Body<Data = Bytes, Error: Into<BodyError>> + Send + 'static,
{
    let chunks = async_reader(body).into_inner();
    let chunks = stream::try_unfold(chunks, move |mut chunks| async move {
        match timeout(limit, chunks.try_next()).await {
            Ok(chunk) => Ok(chunk?.map(|chunk| (chunk, chunks))),
            Err(_) => Err(io::Error::from(io::ErrorKind::TimedOut)),
        }
    });
    SyncIoBridge::new(StreamReader::new(chunks.boxed()))
}
