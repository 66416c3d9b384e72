//! Taking a connection out of HTTP, for conversations both ways: terminals, attachments, execs.
//!
//! A client asks for it by `Connection: Upgrade` and gets `101`; from there on the connection is the
//! conversation's. One that does not ask gets the same as the body of an ordinary answer, and its own
//! body is what it says. The connection keeps its place among the others, as a stream (`connections`).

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
    connections::{Held, Hold},
    error::ApiError,
};

/// Bytes that wait between a conversation and a client that did not ask for an upgrade.
const WAITING: usize = 64 * 1024;

/// What an answer says of how the conversation goes.
const AGREED: [HeaderName; 3] =
    [header::UPGRADE, header::SEC_WEBSOCKET_ACCEPT, header::SEC_WEBSOCKET_PROTOCOL];

/// What a conversation is led by. Dropping it hangs up.
pub(crate) type Line = Box<dyn Duplex>;

/// Both ways.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

/// How the client is to read what comes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// As it is: a terminal's.
    Raw,
    /// In frames that say which stream each part is of (`frames`).
    Framed,
}

impl Shape {
    /// That of a process with a terminal, or without.
    pub(crate) fn of(has_terminal: bool) -> Self {
        if has_terminal { Self::Raw } else { Self::Framed }
    }

    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Self::Raw => "application/vnd.docker.raw-stream",
            Self::Framed => "application/vnd.docker.multiplexed-stream",
        }
    }

    /// Output in this format.
    pub(crate) fn encode(self, channel: Channel, output: Vec<u8>) -> Vec<u8> {
        if self == Self::Raw { output } else { frame(channel, &output) }
    }
}

/// Answers a request as another board did whose connection was taken out of HTTP, too: what the client
/// says goes there, and back.
pub(crate) async fn pass_on(request: Request, mut answer: Response<Incoming>) -> Response {
    let content_type = answer.headers().get(header::CONTENT_TYPE);
    let shape = Shape::of(content_type.is_some_and(|it| it == Shape::Raw.content_type()));
    match hyper::upgrade::on(&mut answer).await {
        Ok(board) => {
            let mut response = hijack(request, shape, |line| join(line, TokioIo::new(board)));
            for name in AGREED {
                if let Some(value) = answer.headers().get(&name) {
                    response.headers_mut().insert(name, value.clone());
                }
            }
            response
        }
        Err(error) => ApiError(ControlError::internal(&error)).into_response(),
    }
}

/// Passes on what a client and whom it talks to say, until the latter has said all. The client may have
/// said all before: then it listens on.
pub(crate) async fn join<C, S>(client: C, server: S)
where
    C: AsyncRead + AsyncWrite,
    S: AsyncRead + AsyncWrite,
{
    let (mut from_client, mut to_client) = split(client);
    let (mut from_server, mut to_server) = split(server);
    let asking = async {
        // Whoever breaks off has said all, too.
        let _ = copy(&mut from_client, &mut to_server).await;
        let _ = to_server.shutdown().await;
        pending().await
    };
    let answering = async {
        let _ = copy(&mut from_server, &mut to_client).await;
        let _ = to_client.shutdown().await;
    };
    tokio::select! {
        () = asking => {}
        () = answering => {}
    }
}

/// Answers a request by a conversation, which begins when the client has the answer's head.
pub(crate) fn hijack<F>(
    mut request: Request,
    shape: Shape,
    converse: impl FnOnce(Line) -> F + Send + 'static,
) -> Response
where
    F: Future<Output = ()> + Send,
{
    let hold = request.extensions_mut().remove::<Hold>();
    let ended = hold.clone();
    let ended = async move {
        match ended {
            Some(hold) => hold.ended().await,
            None => pending().await,
        }
    };
    if !request.headers().contains_key(header::UPGRADE) {
        let (near, far) = tokio::io::duplex(WAITING);
        bramble_threads::spawn(async move {
            tokio::select! {
                () = converse(Box::new(Held { stream: near, hold })) => {}
                () = ended => {}
            }
        });
        let (said, mut typed) = split(far);
        let mut body = async_reader(request.into_body());
        bramble_threads::spawn(async move {
            // A client that sends nothing more may still listen.
            let copied = copy(&mut body, &mut typed).await;
            drop(copied.and(typed.shutdown().await));
        });
        let body = Body::from_stream(ReaderStream::new(said));
        return ([(header::CONTENT_TYPE, shape.content_type())], body).into_response();
    }
    let upgraded = hyper::upgrade::on(&mut request);
    bramble_threads::spawn(async move {
        let conversation = async {
            match upgraded.await {
                Ok(stream) => {
                    // The end of the answer's head looked like the end of its use.
                    hold.iter().for_each(Hold::note);
                    converse(Box::new(Held { stream: TokioIo::new(stream), hold })).await;
                }
                Err(error) => tracing::debug!("failed to upgrade a connection: {error}"),
            }
        };
        tokio::select! {
            () = conversation => {}
            () = ended => {}
        }
    });
    let headers = [
        (header::CONTENT_TYPE, shape.content_type()),
        (header::CONNECTION, "Upgrade"),
        (header::UPGRADE, "tcp"),
    ];
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}

#[cfg(test)]
mod tests;
