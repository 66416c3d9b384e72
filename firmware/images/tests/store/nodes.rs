//! Another node as a source, over streams that can be interrupted.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
};

use bramble_images::{BlobSource, ImageStore, PeerSource};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};

/// A stream to a store that serves it.
pub(crate) fn serve(store: &ImageStore) -> DuplexStream {
    let (client, server) = duplex(1 << 20);
    let store = store.clone();
    tokio::spawn(async move {
        let _ = store.serve(server).await;
    });
    client
}

/// Counts the streams and bytes from a node.
#[derive(Default)]
pub(crate) struct Traffic {
    streams: AtomicUsize,
    bytes: Arc<AtomicU64>,
}

impl Traffic {
    pub(crate) fn streams(&self) -> usize {
        self.streams.load(Ordering::Relaxed)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// A node that serves `store`. Its nth stream is interrupted after `cuts[n]` bytes, if given.
pub(crate) fn node(store: &ImageStore, cuts: &[u64]) -> (Box<dyn BlobSource>, Arc<Traffic>) {
    let traffic = Arc::new(Traffic::default());
    let (store, cuts, counted) = (store.clone(), cuts.to_vec(), Arc::clone(&traffic));
    let source = named("holder", move || {
        let number = counted.streams.fetch_add(1, Ordering::Relaxed);
        let left = cuts.get(number).copied().unwrap_or(u64::MAX);
        Ok(TruncatedStream { inner: serve(&store), left, transferred: Arc::clone(&counted.bytes) })
    });
    (source, traffic)
}

/// A node source that uses `connect`.
pub(crate) fn named<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    name: &str,
    connect: impl Fn() -> io::Result<S> + Send + 'static,
) -> Box<dyn BlobSource> {
    Box::new(PeerSource::new(name, move || std::future::ready(connect())))
}

/// A stream that counts received bytes and ends after a limit.
struct TruncatedStream {
    inner: DuplexStream,
    left: u64,
    transferred: Arc<AtomicU64>,
}

impl AsyncRead for TruncatedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.left == 0 {
            return Poll::Ready(Ok(()));
        }
        let capacity = buffer.remaining().min(usize::try_from(self.left).unwrap_or(usize::MAX));
        let mut part = vec![0; capacity];
        let mut part = ReadBuf::new(&mut part);
        std::task::ready!(Pin::new(&mut self.inner).poll_read(context, &mut part))?;
        buffer.put_slice(part.filled());
        self.left -= part.filled().len() as u64;
        self.transferred.fetch_add(part.filled().len() as u64, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TruncatedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
