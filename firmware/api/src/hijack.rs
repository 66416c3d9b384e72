//! HTTP connection hijacking for attach and exec streams.
//!
//! A client that sends `Connection: Upgrade` gets `101` and a raw bidirectional stream. Other
//! clients use the request and response bodies. Either way the connection counts as a stream in
//! `connections`.

use std::future::pending;

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderName, StatusCode, header},
    response::{IntoResponse, Response},
};
use bramble_api_types::frames::{Channel, frame};
use bramble_control::{ControlError, transfers::async_reader};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, split};
use tokio_util::io::ReaderStream;

use crate::{
    connections::{ConnectionGuard, GuardedStream},
    error::ApiError,
};

/// The buffer size for clients that do not upgrade.
const BUFFER_BYTES: usize = 64 * 1024;

/// The response headers that negotiate the upgrade.
const UPGRADE_HEADERS: [HeaderName; 3] =
    [header::UPGRADE, header::SEC_WEBSOCKET_ACCEPT, header::SEC_WEBSOCKET_PROTOCOL];

/// A hijacked stream. Dropping it closes the connection.
pub(crate) type ClientStream = Box<dyn Duplex>;

/// A bidirectional stream.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OutputFormat {
    /// Unframed terminal output.
    Raw,
    /// Multiplexed frames (`frames`).
    Framed,
}

impl OutputFormat {
    /// The format for a process with or without a terminal.
    pub(crate) fn of(has_terminal: bool) -> Self {
        if has_terminal { Self::Raw } else { Self::Framed }
    }

    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Self::Raw => "application/vnd.docker.raw-stream",
            Self::Framed => "application/vnd.docker.multiplexed-stream",
        }
    }

    /// Encodes output in this format.
    pub(crate) fn encode(self, channel: Channel, output: Vec<u8>) -> Vec<u8> {
        if self == Self::Raw { output } else { frame(channel, &output) }
    }
}

/// Proxies another node's hijacked connection to the client.
pub(crate) async fn proxy_upgraded(request: Request, mut upstream: Response<Incoming>) -> Response {
    let content_type = upstream.headers().get(header::CONTENT_TYPE);
    let format =
        OutputFormat::of(content_type.is_some_and(|it| it == OutputFormat::Raw.content_type()));
    match hyper::upgrade::on(&mut upstream).await {
        Ok(node) => {
            let mut response =
                hijack(request, format, |connection| join(connection, TokioIo::new(node)));
            for name in UPGRADE_HEADERS {
                if let Some(value) = upstream.headers().get(&name) {
                    response.headers_mut().insert(name, value.clone());
                }
            }
            response
        }
        Err(error) => ApiError(ControlError::internal(&error)).into_response(),
    }
}

/// Copies both ways until the server closes. The client may half-close earlier.
pub(crate) async fn join<C, S>(client: C, server: S)
where
    C: AsyncRead + AsyncWrite,
    S: AsyncRead + AsyncWrite,
{
    let (mut from_client, mut to_client) = split(client);
    let (mut from_server, mut to_server) = split(server);
    let upstream = async {
        // Treat an error as end of input.
        let _ = copy(&mut from_client, &mut to_server).await;
        let _ = to_server.shutdown().await;
        pending().await
    };
    let downstream = async {
        let _ = copy(&mut from_server, &mut to_client).await;
        let _ = to_client.shutdown().await;
    };
    tokio::select! {
        () = upstream => {}
        () = downstream => {}
    }
}

/// Hijacks the connection and runs `handler` after the response headers are sent.
pub(crate) fn hijack<F>(
    mut request: Request,
    format: OutputFormat,
    handler: impl FnOnce(ClientStream) -> F + Send + 'static,
) -> Response
where
    F: Future<Output = ()> + Send,
{
    let hold = request.extensions_mut().remove::<ConnectionGuard>();
    let cancelled = hold.clone();
    let cancelled = async move {
        match cancelled {
            Some(hold) => hold.cancelled().await,
            None => pending().await,
        }
    };
    if !request.headers().contains_key(header::UPGRADE) {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        bramble_threads::spawn(async move {
            tokio::select! {
                () = handler(Box::new(GuardedStream { stream: near, hold })) => {}
                () = cancelled => {}
            }
        });
        let (reader, mut writer) = split(far);
        let mut body = async_reader(request.into_body());
        bramble_threads::spawn(async move {
            // A client that has finished sending may still be reading.
            let copied = copy(&mut body, &mut writer).await;
            drop(copied.and(writer.shutdown().await));
        });
        let body = Body::from_stream(ReaderStream::new(reader));
        return ([(header::CONTENT_TYPE, format.content_type())], body).into_response();
    }
    let upgraded = hyper::upgrade::on(&mut request);
    bramble_threads::spawn(async move {
        let session = async {
            match upgraded.await {
                Ok(stream) => {
                    // Completing the response marked the connection idle.
                    hold.iter().for_each(ConnectionGuard::record_activity);
                    handler(Box::new(GuardedStream { stream: TokioIo::new(stream), hold })).await;
                }
                Err(error) => tracing::debug!("failed to upgrade a connection: {error}"),
            }
        };
        tokio::select! {
            () = session => {}
            () = cancelled => {}
        }
    });
    let headers = [
        (header::CONTENT_TYPE, format.content_type()),
        (header::CONNECTION, "Upgrade"),
        (header::UPGRADE, "tcp"),
    ];
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}

#[cfg(test)]
mod tests;
