//! Keeps hijacked connections, such as terminals, registered. They count as streams and close when
//! the client's authorization ends.

use std::{
    convert::Infallible,
    fmt, io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::mpsc,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{ConnectionHandle, register::Activity};

/// Keeps a connection registered. Available in every request's extensions.
#[derive(Clone)]
pub struct Hold {
    place: ConnectionHandle,
    end: CancellationToken,
    /// Never used to send: the connection waits for all senders to drop.
    _held: mpsc::Sender<Infallible>,
}

impl fmt::Debug for Hold {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Hold({:?})", self.place)
    }
}

impl Hold {
    /// Returns a hold and a future that completes when all clones are dropped. Dropping the future
    /// cancels them.
    pub(super) fn new(place: ConnectionHandle) -> (Self, impl Future<Output = ()>) {
        let (held, mut released) = mpsc::channel(1);
        let end = CancellationToken::new();
        let guard: DropGuard = end.clone().drop_guard();
        let released = async move {
            let _guard = guard;
            let _: Option<Infallible> = released.recv().await;
        };
        (Self { place, end, _held: held }, released)
    }

    /// Waits until the connection must be closed.
    pub(crate) async fn ended(&self) {
        self.end.cancelled().await;
    }

    /// A token that closes the stream and is cancelled when it closes. It is not itself a hold.
    pub fn end(&self) -> CancellationToken {
        self.end.clone()
    }

    /// Records stream activity on the connection.
    pub(crate) fn note(&self) {
        self.place.note(Activity::Streaming);
    }
}

/// A stream that keeps its connection registered and records activity.
#[derive(Debug)]
pub(crate) struct Held<S> {
    pub(crate) stream: S,
    pub(crate) hold: Option<Hold>,
}

impl<S> Held<S> {
    fn note<T>(&self, polled: Poll<T>) -> Poll<T> {
        if polled.is_ready()
            && let Some(hold) = &self.hold
        {
            hold.note();
        }
        polled
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Held<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.note(polled)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Held<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.note(polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
