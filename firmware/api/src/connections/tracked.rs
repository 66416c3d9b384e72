//! A response body that reports its progress and completion to the connection table.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};

use super::{ConnectionHandle, table::Activity};

/// A body, and the connection that sends it.
pub(super) struct TrackedBody {
    body: Body,
    handle: ConnectionHandle,
    activity: Activity,
}

impl TrackedBody {
    pub(super) fn new(body: Body, handle: ConnectionHandle, activity: Activity) -> Self {
        Self { body, handle, activity }
    }
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if self.activity == Activity::Streaming && frame.is_ready() {
            self.handle.record_activity(Activity::Streaming);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        self.handle.record_activity(Activity::Idle);
    }
}

impl fmt::Debug for TrackedBody {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("TrackedBody")
            .field("activity", &self.activity)
            .finish_non_exhaustive()
    }
}
