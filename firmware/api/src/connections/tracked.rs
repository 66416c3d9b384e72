//! A response body that reports its progress and completion to the connection table.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};

use super::{ConnectionHandle, register::Activity};

/// A body, and the connection that sends it.
pub(super) struct Tracked {
    body: Body,
    place: ConnectionHandle,
    doing: Activity,
}

impl Tracked {
    pub(super) fn new(body: Body, place: ConnectionHandle, activity: Activity) -> Self {
        Self { body, place, doing: activity }
    }
}

impl HttpBody for Tracked {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if self.doing == Activity::Streaming && frame.is_ready() {
            self.place.note(Activity::Streaming);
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

impl Drop for Tracked {
    fn drop(&mut self) {
        self.place.note(Activity::Waiting);
    }
}

impl fmt::Debug for Tracked {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Tracked").field("doing", &self.doing).finish_non_exhaustive()
    }
}
