//! Calls to BuildKit's gRPC server, and gRPC's framing.

use std::io;

use axum::{
    body::{Body, Bytes},
    http::{HeaderValue, Request, Response, header},
};
use bramble_api_types::escape_component;
use bramble_control::{
    Control, ControlError,
    buildkit::{self, Connection},
};
use futures_util::{Stream, TryStreamExt};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::AsyncRead;
use tokio_util::codec::LengthDelimitedCodec;

use super::protobuf::Message;

pub(super) const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");
/// BuildKit's own limit for a message, and for the trailers that describe a failed step.
pub(super) const MESSAGE_BYTES: u32 = 16 << 20;
/// Clients retry after `UNAVAILABLE`, but show this status at once.
const FAILED_PRECONDITION: HeaderValue = HeaderValue::from_static("9");

/// Sends a call on a connection of its own, which keeps BuildKit running until the call has ended.
pub(super) async fn call(
    control: &Control,
    request: Request<Body>,
) -> Result<Response<Body>, ControlError> {
    let Connection { stream, lease } = buildkit::connect(control).await?;
    let mut builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let handshake = builder.max_header_list_size(MESSAGE_BYTES).handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(lost)?;
    bramble_threads::spawn(connection);
    let response = sender.send_request(request).await.map_err(lost)?;
    Ok(response.map(|body| {
        Body::new(http_body_util::BodyExt::map_frame(body, move |frame| {
            let _held_by_the_body = &lease;
            frame
        }))
    }))
}

pub(super) fn lost(error: impl std::error::Error) -> ControlError {
    ControlError::Unavailable(format!("the connection to BuildKit was lost: {error}"))
}

/// The response that ends a call with an error.
pub(super) fn failure(error: &ControlError) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, CONTENT_TYPE);
    headers.insert("grpc-status", FAILED_PRECONDITION);
    if let Ok(message) = escape_component(&error.to_string()).try_into() {
        headers.insert("grpc-message", message);
    }
    response
}

/// An uncompressed message with its length.
pub(super) fn frame(message: &Message) -> Bytes {
    let encoded = message.encode();
    let length = u32::try_from(encoded.len()).unwrap_or(u32::MAX);
    [&[0][..], &length.to_be_bytes(), &encoded].concat().into()
}

/// The messages of a body. BuildKit's clients do not compress them.
pub(super) fn messages(body: impl AsyncRead) -> impl Stream<Item = io::Result<Message>> {
    let mut codec = LengthDelimitedCodec::builder();
    codec.length_field_offset(1).num_skip(5).max_frame_length(MESSAGE_BYTES as usize);
    let frames = codec.new_read(body);
    frames.and_then(|frame| std::future::ready(Message::decode(&frame).map_err(io::Error::other)))
}
