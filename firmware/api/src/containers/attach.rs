//! `POST /containers/{id}/attach`: streams a container's input and output. `/attach/ws` is the
//! WebSocket variant.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Path, Request, State},
    http::StatusCode,
    response::Response,
};
use bramble_containers::{Attached, LogQuery, LogReader, LogStream};
use bramble_control::{
    Control, ControlError,
    containers::{Kind, Subject},
    logs::relay,
};
use bramble_engine::AttachStream;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf, split};

use crate::{
    detach::{DetachDetector, copy_input},
    error::ApiError,
    hijack::{Line, OutputFormat, hijack},
    parameters::Parameters,
    websocket,
};

/// The requested streams.
#[derive(Debug, Clone, Copy)]
struct AttachOptions {
    output: bool,
    errors: bool,
    input: bool,
    shape: OutputFormat,
}

/// Delay between the response headers and replayed logs. Docker's Python SDK discards data that
/// arrives with the headers.
const REPLAY_DELAY: Duration = Duration::from_millis(20);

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
    // WebSocket messages need no further framing.
    view.wanted.shape = OutputFormat::Raw;
    websocket::answer(request, |line| view.show(line)).map_err(ApiError)
}

/// An attachment to a container.
struct View {
    wanted: AttachOptions,
    /// Past output.
    before: Option<LogReader>,
    /// The live streams.
    conversation: Option<AttachStream>,
    /// The detach keys, if there is a terminal.
    detaching: Option<DetachDetector>,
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
        let wants = |name: &str| parameters.flag(name);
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
        let wanted = AttachOptions {
            output: wants("stdout"),
            errors: wants("stderr"),
            input: wants("stdin") && container.config.open_stdin,
            shape: OutputFormat::of(container.config.tty),
        };
        let keys = DetachDetector::parse(parameters.text("detachKeys"))?;
        let detaching = container.config.tty.then_some(keys);
        Ok(Self { wanted, before, conversation, detaching })
    }

    async fn show(self, line: Line) {
        let Self { wanted, before, conversation, detaching } = self;
        let (typed, mut shown) = split(line);
        if let Some(mut log) = before {
            tokio::time::sleep(REPLAY_DELAY).await;
            while let Ok(Some(entry)) = log.next_now() {
                if wanted.show(&mut shown, entry.stream, relay::text(&entry)).await.is_err() {
                    return;
                }
            }
        }
        if let Some(conversation) = conversation {
            run_session(conversation, wanted, (typed, detaching), &mut shown).await;
        }
        // The client may have disconnected.
        drop(shown.shutdown().await);
    }
}

impl AttachOptions {
    async fn show(
        &self,
        shown: &mut WriteHalf<Line>,
        stream: LogStream,
        bytes: Vec<u8>,
    ) -> std::io::Result<()> {
        let is_wanted = if stream == LogStream::Output { self.output } else { self.errors };
        if !is_wanted {
            return Ok(());
        }
        shown.write_all(&self.shape.encode(relay::channel(stream), bytes)).await
    }
}

/// Copies the streams until the container exits, or the client disconnects or detaches.
async fn run_session(
    mut conversation: AttachStream,
    wanted: AttachOptions,
    typed: (ReadHalf<Line>, Option<DetachDetector>),
    shown: &mut WriteHalf<Line>,
) {
    let mut typed = Some(typed);
    let mut typing = None;
    loop {
        let next = match &mut typing {
            None => conversation.attachment.next().await,
            Some(task) => tokio::select! {
                next = conversation.attachment.next() => next,
                has_detached = task => {
                    if has_detached {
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
                if wanted.show(shown, stream, bytes).await.is_err() {
                    break;
                }
            }
            Ok(Some(Attached::Input(input))) if wanted.input => {
                let typed = typed.take();
                typing = typed.map(|(typed, keys)| Box::pin(copy_input(typed, input, keys)));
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

/// `POST /containers/{id}/resize?h=…&w=…`
pub(super) async fn resize(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let run = Subject::find(&control, &name)?.running()?;
    let [rows, columns] = parameters.terminal_size()?;
    let resized = control.engine.supervisor().resize(run, rows, columns).await;
    resized.map_err(|error| {
        ControlError::Conflict(format!("cannot resize container {name}: {error}"))
    })?;
    Ok(StatusCode::OK)
}
