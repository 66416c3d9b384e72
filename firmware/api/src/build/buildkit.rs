//! `/grpc` and `/session`: the two connections through which Docker's clients use BuildKit.
//!
//! Both are upgraded even if BuildKit cannot start. After a refusal, buildx would start a BuildKit of
//! its own, whose builds succeed without storing an image.

use std::{io, pin::pin, sync::Arc};

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, Method, Uri, header},
    response::Response,
};
use bramble_control::{Control, ControlError, transfers::async_reader};
use futures_util::TryStreamExt;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncWriteExt, split};
use tokio_util::io::ReaderStream;

use super::{grpc, protobuf::Message, solve};
use crate::{
    error::ApiError,
    hijack::{ClientStream, OutputFormat, hijack},
};

const SESSION_URI: &str = "http://localhost/moby.buildkit.v1.Control/Session";
/// The headers in which a client describes its session.
const SESSION_HEADERS: &str = "x-docker-expose-session-";
/// The field of `BytesMessage`.
const DATA: u64 = 1;
const CHUNK_BYTES: usize = 64 << 10;

/// `POST /grpc`: the client's calls to BuildKit.
pub(super) async fn grpc(
    State(control): State<Arc<Control>>,
    request: Request,
) -> Result<Response, ApiError> {
    upgrade(request, |client| async move {
        let service = service_fn(move |request| forward(Arc::clone(&control), request));
        let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        builder.max_header_list_size(grpc::MESSAGE_BYTES);
        if let Err(error) = builder.serve_connection(TokioIo::new(client), service).await {
            tracing::debug!("a BuildKit client's connection was interrupted: {error}");
        }
    })
}

async fn forward(control: Arc<Control>, request: Request<Incoming>) -> Result<Response, !> {
    let request = request.map(Body::new);
    let response = match request.uri().path() {
        solve::PATH => solve::call(&control, request).await,
        _ => grpc::call(&control, request).await,
    };
    Ok(response.unwrap_or_else(|error| grpc::failure(&error)))
}

/// `POST /session`: BuildKit's calls to the client, for files, secrets and logins.
pub(super) async fn session(
    State(control): State<Arc<Control>>,
    request: Request,
) -> Result<Response, ApiError> {
    let mut metadata = HeaderMap::new();
    for (name, value) in request.headers() {
        if name.as_str().starts_with(SESSION_HEADERS) {
            metadata.append(name, value.clone());
        }
    }
    upgrade(request, |client| async move {
        if let Err(error) = tunnel(&control, metadata, client).await {
            tracing::debug!("a BuildKit session was interrupted: {error}");
        }
    })
}

/// A standalone BuildKit takes a session's bytes as the messages of a gRPC stream.
async fn tunnel(control: &Control, metadata: HeaderMap, client: ClientStream) -> io::Result<()> {
    let (from_client, mut to_client) = split(client);
    let chunks = ReaderStream::with_capacity(from_client, CHUNK_BYTES).map_ok(|chunk| {
        let mut message = Message::default();
        message.push(DATA, chunk);
        grpc::frame(&message)
    });
    let mut request = Request::new(Body::from_stream(chunks));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = Uri::from_static(SESSION_URI);
    *request.headers_mut() = metadata;
    request.headers_mut().insert(header::CONTENT_TYPE, grpc::CONTENT_TYPE);
    request.headers_mut().insert(header::TE, HeaderValue::from_static("trailers"));
    let response = grpc::call(control, request).await.map_err(io::Error::other)?;
    let mut messages = pin!(grpc::messages(async_reader(response.into_body())));
    while let Some(mut message) = messages.try_next().await? {
        to_client.write_all(&message.take(DATA).concat()).await?;
        to_client.flush().await?;
    }
    to_client.shutdown().await
}

fn upgrade<F>(
    request: Request,
    handler: impl FnOnce(ClientStream) -> F + Send + 'static,
) -> Result<Response, ApiError>
where
    F: Future<Output = ()> + Send,
{
    const PROTOCOL: HeaderValue = HeaderValue::from_static("h2c");
    if request.headers().get(header::UPGRADE) != Some(&PROTOCOL) {
        let message = "this endpoint requires the header `Upgrade: h2c`";
        return Err(ControlError::BadRequest(message.to_owned()).into());
    }
    let mut response = hijack(request, OutputFormat::Raw, handler);
    response.headers_mut().insert(header::UPGRADE, PROTOCOL);
    Ok(response)
}
