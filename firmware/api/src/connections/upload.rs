//! Lets a client see why its upload was refused.
//!
//! Closing a connection with unread data resets it, and the client then reports a network error
//! instead of the API's message.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use axum::body::{Body, Bytes, HttpBody};
use futures_util::StreamExt;
use hyper::body::{Frame, SizeHint};
use tokio::{runtime::Handle, time::timeout};

/// How long a refused upload may stall before its connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A request body whose unread remainder is received and discarded when it is dropped.
#[derive(Debug)]
pub struct Upload {
    body: Body,
    limit: Duration,
    /// Archives are read, and dropped, on threads without a runtime.
    runtime: Handle,
}

impl Upload {
    /// Wraps `body`. Discarding its remainder takes at most `limit`.
    pub fn wrap(body: Body, limit: Duration) -> Body {
        Body::new(Self { body, limit, runtime: Handle::current() })
    }
}

impl HttpBody for Upload {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if self.body.is_end_stream() {
            return;
        }
        let mut rest = std::mem::take(&mut self.body).into_data_stream();
        let _runtime = self.runtime.enter();
        bramble_threads::spawn(timeout(self.limit, async move {
            while let Ok(Some(Ok(_))) = timeout(IDLE_TIMEOUT, rest.next()).await {}
        }));
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};
    use tokio_util::io::ReaderStream;

    use super::*;

    #[tokio::test]
    async fn a_body_dropped_outside_the_runtime_is_still_received() {
        let (mut client, server) = duplex(1024);
        let body = Upload::wrap(Body::from_stream(ReaderStream::new(server)), Duration::MAX);
        std::thread::scope(|scope| drop(scope.spawn(|| drop(body))));
        assert!(client.write_all(&vec![0; 1 << 20]).await.is_ok());
    }

    #[tokio::test]
    async fn an_endless_body_is_closed_at_the_limit() {
        let (mut client, server) = duplex(1024);
        drop(Upload::wrap(Body::from_stream(ReaderStream::new(server)), Duration::from_millis(20)));
        assert!(tokio::io::copy(&mut tokio::io::repeat(0), &mut client).await.is_err());
    }
}
