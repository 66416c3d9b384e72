//! [`Dial`] hides how connections to other nodes are opened, so that tests can substitute pipes.

use std::{io, sync::Arc};

use bramble_cluster::Peer;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::{Peering, Protocol};

/// A stream of bytes to another node.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A type-erased byte stream to another node.
pub type BoxedStream = Box<dyn Stream>;

/// Opens an authenticated connection to a node.
pub type Dial = Arc<dyn Fn(Peer) -> BoxFuture<'static, io::Result<BoxedStream>> + Send + Sync>;

impl Peering {
    /// Returns a dialer that calls [`Peering::connect`] with `protocol`.
    pub fn dial(&self, protocol: Protocol) -> Dial {
        let peering = self.clone();
        Arc::new(move |peer| {
            let peering = peering.clone();
            Box::pin(async move {
                let stream = peering.connect(&peer, protocol).await.map_err(io::Error::other)?;
                Ok(Box::new(stream) as BoxedStream)
            })
        })
    }
}
