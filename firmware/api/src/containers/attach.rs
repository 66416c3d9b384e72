//! `POST /containers/{id}/attach`: sees what a container writes as it writes it, and types into it. At
//! `/attach/ws` the same goes by WebSocket.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Path, Request, State},
    http::StatusCode,
    response::Response,
};
use bramble_api_types::frames::{Channel, frame};
use bramble_containers::{Attached, Input, LogQuery, LogReader, LogStream};
use bramble_control::{Control, ControlError};
use bramble_engine::Conversation;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};

use super::subject::{Kind, Subject};
use crate::{
    detach::Detaching,
    error::ApiError,
    hijack::{Line, Shape, hijack},
    parameters::{Parameters, flag, parameter},
    websocket,
};

/// Bytes that are read from a client at once.
const READ_BYTES: usize = 32 * 1024;

/// What of a container a client wants.
#[derive(Debug, Clone, Copy)]
struct Wanted {
    output: bool,
    errors: bool,
    input: bool,
    shape: Shape,
}

/// Between the head of an answer and what was written before. Docker's Python SDK reads the head in one
/// go, and loses what came with it.
const HEAD_START: Duration = Duration::from_millis(20);

pub(super) async fn attach(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
    request: Request,
) -> Result<Response, ApiError> {
    let view = View::open(&control, &name, &parameters).await?;
    Ok(hijack(request, view.wanted.shape, |line| view.show(line)))
}

/// `GET /containers/{id}/attach/ws`
pub(super) async fn attach_by_websocket(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
    request: Request,
) -> Result<Response, ApiError> {
    let mut view = View::open(&control, &name, &parameters).await?;
    // Its messages are frames enough.
    view.wanted.shape = Shape::Raw;
    websocket::answer(request, |line| view.show(line)).map_err(ApiError)
}

/// What a client gets to see of a container.
struct View {
    wanted: Wanted,
    /// What was written before.
    before: Option<LogReader>,
    /// What is written from now on.
    conversation: Option<Conversation>,
    /// How whoever types leaves, if there is a terminal.
    detaching: Option<Detaching>,
}

impl View {
    async fn open(
        control: &Control,
        name: &str,
        parameters: &Parameters,
    ) -> Result<Self, ControlError> {
        let container = match Subject::find(control, name)?.kind {
            Kind::Standalone(container) => container,
            Kind::Task(_) => {
                let advice = "belongs to a service: use `docker service logs` to see its output";
                return Err(ControlError::Conflict(format!("container {name} {advice}")));
            }
        };
        if container.state.is_paused {
            let reason = format!("container {name} is paused, unpause the container before attach");
            return Err(ControlError::Conflict(reason));
        }
        let wants = |name: &str| flag(parameters, name);
        let before = if wants("logs") {
            let log = control.engine.logs(container.id, LogQuery::default());
            Some(log.map_err(|error| ControlError::internal(&error))?)
        } else {
            None
        };
        let conversation = match wants("stream") {
            true => Some(control.engine.attach(container.id).await?),
            false => None,
        };
        let wanted = Wanted {
            output: wants("stdout"),
            errors: wants("stderr"),
            input: wants("stdin") && container.config.open_stdin,
            shape: Shape::of(container.config.tty),
        };
        let keys = Detaching::parse(parameter(parameters, "detachKeys").unwrap_or_default())?;
        let detaching = container.config.tty.then_some(keys);
        Ok(Self { wanted, before, conversation, detaching })
    }

    async fn show(self, line: Line) {
        let Self { wanted, before, conversation, detaching } = self;
        let (typed, mut shown) = split(line);
        if let Some(mut log) = before {
            tokio::time::sleep(HEAD_START).await;
            while let Ok(Some(entry)) = log.next_now() {
                let end: &[u8] = if entry.is_partial { b"" } else { b"\n" };
                let bytes = [entry.line.as_slice(), end].concat();
                if wanted.show(&mut shown, entry.stream, &bytes).await.is_err() {
                    return;
                }
            }
        }
        if let Some(conversation) = conversation {
            converse(conversation, wanted, (typed, detaching), &mut shown).await;
        }
        // A client that has gone hears nothing.
        drop(shown.shutdown().await);
    }
}

impl Wanted {
    async fn show(
        &self,
        shown: &mut WriteHalf<Line>,
        stream: LogStream,
        bytes: &[u8],
    ) -> std::io::Result<()> {
        let (is_wanted, channel) = match stream {
            LogStream::Output => (self.output, Channel::Stdout),
            LogStream::Error => (self.errors, Channel::Stderr),
        };
        match (is_wanted, self.shape) {
            (false, _) => Ok(()),
            (true, Shape::Raw) => shown.write_all(bytes).await,
            (true, Shape::Framed) => shown.write_all(&frame(channel, bytes)).await,
        }
    }
}

/// Until the container has ended, or the client has gone or detached.
async fn converse(
    mut conversation: Conversation,
    wanted: Wanted,
    typed: (ReadHalf<Line>, Option<Detaching>),
    shown: &mut WriteHalf<Line>,
) {
    let mut typed = Some(typed);
    let mut typing = None;
    loop {
        let next = match &mut typing {
            None => conversation.attachment.next().await,
            Some(task) => tokio::select! {
                next = conversation.attachment.next() => next,
                typed = task => {
                    if typed == Typed::Detached {
                        return;
                    }
                    typing = None;
                    conversation.end_input().await;
                    continue;
                }
            },
        };
        match next {
            Ok(Some(Attached::Output(stream, bytes))) => {
                if wanted.show(shown, stream, &bytes).await.is_err() {
                    break;
                }
            }
            Ok(Some(Attached::Input(input))) if wanted.input => {
                let typed = typed.take();
                typing = typed.map(|(typed, keys)| Box::pin(type_into(typed, keys, input)));
            }
            Ok(Some(Attached::Input(_))) => {}
            Ok(None) => break,
            Err(error) => {
                tracing::warn!("a container's output was lost: {error}");
                break;
            }
        }
    }
}

/// Why nothing more is typed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Typed {
    /// That was all, or nobody reads it.
    All,
    /// The client leaves the container to itself.
    Detached,
}

/// Passes on what a client types, until it does no more or nobody reads it.
async fn type_into(
    mut typed: ReadHalf<Line>,
    mut detaching: Option<Detaching>,
    mut input: Input,
) -> Typed {
    let mut buffer = vec![0; READ_BYTES];
    while let Ok(length @ 1..) = typed.read(&mut buffer).await {
        let bytes = match &mut detaching {
            None => Some(buffer[..length].to_vec()),
            Some(detaching) => detaching.pass(&buffer[..length]),
        };
        let Some(bytes) = bytes else { return Typed::Detached };
        if input.write_all(&bytes).await.is_err() {
            break;
        }
    }
    Typed::All
}

/// `POST /containers/{id}/resize?h=…&w=…`
pub(super) async fn resize(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let run = Subject::find(&control, &name)?.running()?;
    let size = |name: &str| {
        let text = parameter(&parameters, name).unwrap_or_default();
        text.parse().map_err(|_| {
            ControlError::BadRequest(format!("invalid {name} `{text}`: expected a number"))
        })
    };
    let resized = control.engine.keeper().resize(run, size("h")?, size("w")?).await;
    resized.map_err(|error| {
        ControlError::Conflict(format!("cannot resize container {name}: {error}"))
    })?;
    Ok(StatusCode::OK)
}
