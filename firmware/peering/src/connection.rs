//! A byte stream to another member. It lasts until either side closes it or the member is removed.

pub(crate) mod frame;
pub(crate) mod handshake_limit;
pub(crate) mod member_list;
pub(crate) mod table;

use std::{
    fmt, io,
    pin::Pin,
    task::{Context, Poll},
};

use bramble_cluster::NodeId;
use bytes::BytesMut;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsStream;
use tokio_util::sync::WaitForCancellationFutureOwned;

use crate::connection::table::ConnectionEntry;

/// A connection to another member. Both sides have presented their certificates.
pub struct PeerStream {
    stream: Box<TlsStream<TcpStream>>,
    /// Bytes that arrived together with the handshake and have not been read yet.
    received: BytesMut,
    peer: NodeId,
    // A guard holds one waker, and different tasks may read and write.
    read_guard: Guard,
    write_guard: Guard,
}

/// Fails I/O once the peer is removed or has restarted.
struct Guard(Pin<Box<WaitForCancellationFutureOwned>>);

impl Guard {
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        match self.0.as_mut().poll(context) {
            Poll::Ready(()) => Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the peer was removed or has restarted",
            )),
            Poll::Pending => Ok(()),
        }
    }
}

impl PeerStream {
    pub(crate) fn new(
        stream: TlsStream<TcpStream>,
        received: BytesMut,
        peer: NodeId,
        entry: &ConnectionEntry,
    ) -> Self {
        let guard = || Guard(Box::pin(entry.cancelled()));
        Self { stream: Box::new(stream), received, peer, read_guard: guard(), write_guard: guard() }
    }

    /// The node at the other end, according to its certificate.
    pub fn peer(&self) -> NodeId {
        self.peer
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.read_guard.check(context)?;
        if !self.received.is_empty() {
            let length = self.received.len().min(buffer.remaining());
            buffer.put_slice(&self.received.split_to(length));
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.write_guard.check(context)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write_guard.check(context)?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write_guard.check(context)?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl fmt::Debug for PeerStream {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("PeerStream").field("peer", &self.peer).finish_non_exhaustive()
    }
}
