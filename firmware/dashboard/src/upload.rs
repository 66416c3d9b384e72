//! Lets a browser see why its upload was refused.
//!
//! A browser reads the response only after it has sent the whole request. If the node closed the
//! connection before that, the browser would report a network error instead of the API's message.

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
pub(super) struct Upload(pub(super) Body);

impl HttpBody for Upload {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.0).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if self.0.is_end_stream() || Handle::try_current().is_err() {
            return;
        }
        let mut rest = std::mem::take(&mut self.0).into_data_stream();
        bramble_threads::spawn(async move {
            while let Ok(Some(Ok(_))) = timeout(IDLE_TIMEOUT, rest.next()).await {}
        });
    }
}
