//! Keeps hijacked connections, such as terminals, registered. They count as streams and close when
//! the client's authorization ends.

use std::{
    fmt, io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::mpsc,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{ConnectionHandle, table::Activity};

/// Keeps a connection registered. Available in every request's extensions.
#[derive(Clone)]
pub struct ConnectionGuard {
    handle: ConnectionHandle,
    cancel_token: CancellationToken,
    /// Never used to send: the connection waits for all senders to drop.
    _held: mpsc::Sender<!>,
}

impl fmt::Debug for ConnectionGuard {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ConnectionGuard({:?})", self.handle)
    }
}

impl ConnectionGuard {
    /// Returns a guard and a future that completes when all clones are dropped. Dropping the future
    /// cancels them.
    pub(super) fn new(handle: ConnectionHandle) -> (Self, impl Future<Output = ()>) {
        let (held, mut released) = mpsc::channel(1);
        let cancel_token = CancellationToken::new();
        let guard: DropGuard = cancel_token.clone().drop_guard();
        let released = async move {
            let _guard = guard;
            let _: Option<!> = released.recv().await;
        };
        (Self { handle, cancel_token, _held: held }, released)
    }

    /// Waits until the connection must be closed.
    pub(crate) async fn cancelled(&self) {
        self.cancel_token.cancelled().await;
    }

    /// A token that closes the stream and is cancelled when it closes. It is not itself a guard.
    pub fn cancel_token(&self) -> CancellationToken {
        self.cancel_token.clone()
    }

    /// Records stream activity on the connection.
    pub(crate) fn record_activity(&self) {
        self.handle.record_activity(Activity::Streaming);
    }
}

/// A stream that keeps its connection registered and records activity.
#[derive(Debug)]
pub(crate) struct GuardedStream<S> {
    pub(crate) stream: S,
    pub(crate) hold: Option<ConnectionGuard>,
}

impl<S> GuardedStream<S> {
    fn record_activity<T>(&self, polled: Poll<T>) -> Poll<T> {
        if polled.is_ready()
            && let Some(hold) = &self.hold
        {
            hold.record_activity();
        }
        polled
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for GuardedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.record_activity(polled)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for GuardedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.record_activity(polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
