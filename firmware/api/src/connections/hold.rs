//! A connection's place, held by what was taken out of HTTP: terminals, and other conversations both
//! ways. They count as streams, and end when the client must not use the connection any more.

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

use super::{Place, register::Doing};

/// Holds a connection's place. Every request finds one among its extensions.
#[derive(Clone)]
pub struct Hold {
    place: Place,
    end: CancellationToken,
    /// Never sent to: the connection waits until nobody could.
    _held: mpsc::Sender<Infallible>,
}

impl fmt::Debug for Hold {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Hold({:?})", self.place)
    }
}

impl Hold {
    /// A hold, and what ends when nobody has one any more. When that is dropped before, all end.
    pub(super) fn new(place: Place) -> (Self, impl Future<Output = ()>) {
        let (held, mut released) = mpsc::channel(1);
        let end = CancellationToken::new();
        let guard: DropGuard = end.clone().drop_guard();
        let released = async move {
            let _guard = guard;
            let _: Option<Infallible> = released.recv().await;
        };
        (Self { place, end, _held: held }, released)
    }

    /// Returns when the connection must not be used any more.
    pub(crate) async fn ended(&self) {
        self.end.cancelled().await;
    }

    /// What ends the conversation when it is fired, and is fired when that ends. It holds no place.
    pub fn end(&self) -> CancellationToken {
        self.end.clone()
    }

    /// The connection is in use.
    pub(crate) fn note(&self) {
        self.place.note(Doing::Streaming);
    }
}

/// A stream that keeps a connection's place, and says when it is used.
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
