//! Responses whose body is sent as it is produced.

use axum::{
    body::{Body, Bytes},
    http::header,
    response::{IntoResponse, Response},
};
use bramble_control::transfers::Chunks;
use futures_util::{Stream, StreamExt, stream};
use serde::Serialize;
use tokio::sync::mpsc;

/// The content type of Docker's streams of JSON lines.
pub(crate) const JSON: &str = "application/json";
/// The content type of Bramble's own streams.
pub(crate) const NDJSON: &str = "application/x-ndjson";

/// Responds with a stream that cannot fail.
pub(crate) fn respond(
    content_type: &'static str,
    chunks: impl Stream<Item: Into<Bytes>> + Send + 'static,
) -> Response {
    let body = Body::from_stream(chunks.map(|chunk| Ok::<Bytes, !>(chunk.into())));
    ([(header::CONTENT_TYPE, content_type)], body).into_response()
}

/// Responds with a tar archive.
pub(crate) fn tar(archive: Chunks) -> Response {
    ([(header::CONTENT_TYPE, "application/x-tar")], Body::from_stream(archive)).into_response()
}

/// Responds at once, with one line for each progress report.
pub(crate) fn progress<T: Serialize + Send + 'static>(mut reports: mpsc::Receiver<T>) -> Response {
    let lines = stream::poll_fn(move |context| reports.poll_recv(context)).map(|it| line(&it));
    // An empty first line flushes the response head.
    respond(NDJSON, stream::iter(["\n".to_owned()]).chain(lines))
}

/// One line of JSON.
pub(crate) fn line(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default() + "\n"
}
