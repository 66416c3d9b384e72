//! Archives of files on their way out of the board and into it, while they are written and read.

use std::{
    error::Error,
    io::{self, Read, Write},
    time::Duration,
};

use axum::{
    body::{Body, Bytes},
    http::header,
    response::{IntoResponse, Response},
};
use bramble_cluster::chain;
use bramble_control::ControlError;
use futures_util::TryStreamExt;
use tokio::{
    runtime::Handle,
    sync::{Semaphore, mpsc},
    time::timeout,
};
use tokio_util::io::{StreamReader, SyncIoBridge};

/// Archives under way at a time. Each has a thread.
static TRANSFERS: Semaphore = Semaphore::const_new(16);
/// Pieces that wait for a slow client, and how large they are.
const PIECES: usize = 4;
const PIECE_BYTES: usize = 64 * 1_024;
/// A client that takes or gives nothing for so long has gone.
const PATIENCE: Duration = Duration::from_secs(60);

/// Does something with files on a thread of its own, since disks and clients may be slow: the threads
/// that all of the daemon shares are few.
pub(crate) async fn on_thread<T: Send + 'static>(
    act: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ControlError> {
    let permit = TRANSFERS.try_acquire().map_err(|_| {
        let message = "too many file transfers on this node: try again later";
        ControlError::Unavailable(message.to_owned())
    })?;
    let (told, result) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("files".to_owned()).spawn(move || {
        let _permit = permit;
        // Whoever has gone does not want to know.
        let _ = told.send(act());
    });
    thread.map_err(|error| ControlError::internal(&error))?;
    result.await.map_err(|error| ControlError::internal(&error))
}

/// Answers with an archive while it is written.
pub(crate) fn archive<E: Error + 'static>(
    write: impl FnOnce(Pieces) -> Result<(), E> + Send + 'static,
) -> Response {
    ([(header::CONTENT_TYPE, "application/x-tar")], written(write)).into_response()
}

/// A body from a blocking reader.
pub(crate) fn streamed(source: impl Read + Send + 'static) -> Body {
    written(move |mut pieces| {
        io::copy(&mut io::BufReader::with_capacity(PIECE_BYTES, source), &mut pieces)?;
        pieces.flush()
    })
}

/// A body that is read while it is written.
pub(crate) fn written<E: Error + 'static>(
    write: impl FnOnce(Pieces) -> Result<(), E> + Send + 'static,
) -> Body {
    let (pieces, mut written) = mpsc::channel(PIECES);
    let handle = Handle::current();
    let errors = pieces.clone();
    let writing = on_thread(move || {
        write(Pieces { pieces, handle, piece: Vec::new() }).map_err(|error| chain(&error))
    });
    bramble_threads::spawn(async move {
        let error = match writing.await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error,
            Err(error) => error.to_string(),
        };
        // An answer that has begun can say that it failed by breaking off alone.
        if errors.send(Err(io::Error::other(error.clone()))).await.is_ok() {
            tracing::warn!("archive transfer interrupted: {error}");
        }
    });
    let pieces = futures_util::stream::poll_fn(move |context| written.poll_recv(context));
    Body::from_stream(pieces)
}

/// Takes an archive from the thread that writes it to the client.
pub(crate) struct Pieces {
    pieces: mpsc::Sender<io::Result<Bytes>>,
    handle: Handle,
    piece: Vec<u8>,
}

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.piece.extend_from_slice(bytes);
        if self.piece.len() >= PIECE_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let piece = Bytes::from(std::mem::take(&mut self.piece));
        if piece.is_empty() {
            return Ok(());
        }
        let sending = async { timeout(PATIENCE, self.pieces.send(Ok(piece))).await };
        match self.handle.block_on(sending) {
            Ok(Ok(())) => Ok(()),
            _ => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}

/// What a client sends, for a thread that may wait for it. Each piece must come in time.
pub(crate) fn reader(body: Body) -> impl Read + Send + use<> {
    reader_with_timeout(body, PATIENCE)
}

/// The same, with another timeout for each piece.
pub(crate) fn reader_with_timeout(body: Body, limit: Duration) -> impl Read + Send + use<> {
    SyncIoBridge::new(StreamReader::new(Box::pin(pieces_in_time(body, limit))))
}

/// The pieces of a body, each of which must come in time.
fn pieces_in_time(
    body: Body,
    limit: Duration,
) -> impl futures_util::Stream<Item = io::Result<Bytes>> {
    let pieces = body.into_data_stream().map_err(io::Error::other);
    futures_util::stream::try_unfold(Box::pin(pieces), move |mut pieces| async move {
        match timeout(limit, pieces.try_next()).await {
            Ok(piece) => Ok(piece?.map(|piece| (piece, pieces))),
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        }
    })
}
