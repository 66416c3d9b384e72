//! Archives as response bodies.

use std::error::Error;

use axum::{
    body::Body,
    http::header,
    response::{IntoResponse, Response},
};
use bramble_control::transfers::{ChunkWriter, written};

/// Responds with an archive while it is written.
pub(crate) fn archive<E: Error + 'static>(
    write: impl FnOnce(ChunkWriter) -> Result<(), E> + Send + 'static,
) -> Response {
    let body = Body::from_stream(written(write));
    ([(header::CONTENT_TYPE, "application/x-tar")], body).into_response()
}
