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
    hijack::{ClientStream, OutputFormat, hijack},
    parameters::Parameters,
    websocket,
};

/// The requested streams.
#[derive(Debug, Clone, Copy)]
struct AttachOptions {
    output: bool,
    errors: bool,
    input: bool,
    format: OutputFormat,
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
    let session = AttachSession::open(&control, &name, &parameters).await?;
    Ok(hijack(request, session.options.format, |connection| session.write_to(connection)))
}

/// `GET /containers/{id}/attach/ws`
pub(super) async fn attach_by_websocket(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
    request: Request,
) -> Result<Response, ApiError> {
    let mut session = AttachSession::open(&control, &name, &parameters).await?;
    // WebSocket messages need no further framing.
    session.options.format = OutputFormat::Raw;
    websocket::accept(request, |connection| session.write_to(connection)).map_err(ApiError)
}

/// An attachment to a container.
struct AttachSession {
    options: AttachOptions,
    /// Past output.
    history: Option<LogReader>,
    /// The live streams.
    streams: Option<AttachStream>,
    /// The detach keys, if there is a terminal.
    detach_keys: Option<DetachDetector>,
}

impl AttachSession {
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
        let flag = |name: &str| parameters.flag(name);
        let history = if flag("logs") {
            let log = control.engine.logs(container.id, LogQuery::default());
            Some(log.map_err(|error| ControlError::internal(&error))?)
        } else {
            None
        };
        let streams = match flag("stream") {
            true => Some(control.engine.attach(container.id).await?),
            false => None,
        };
        let options = AttachOptions {
            output: flag("stdout"),
            errors: flag("stderr"),
            input: flag("stdin") && container.config.open_stdin,
            format: OutputFormat::of(container.config.tty),
        };
        let keys = DetachDetector::parse(parameters.text("detachKeys"))?;
        let detach_keys = container.config.tty.then_some(keys);
        Ok(Self { options, history, streams, detach_keys })
    }

    async fn write_to(self, connection: ClientStream) {
        let Self { options, history, streams, detach_keys } = self;
        let (reader, mut writer) = split(connection);
        if let Some(mut log) = history {
            tokio::time::sleep(REPLAY_DELAY).await;
            while let Ok(Some(entry)) = log.next_now() {
                if options.write_to(&mut writer, entry.stream, relay::text(&entry)).await.is_err() {
                    return;
                }
            }
        }
        if let Some(streams) = streams {
            run_session(streams, options, (reader, detach_keys), &mut writer).await;
        }
        // The client may have disconnected.
        drop(writer.shutdown().await);
    }
}

impl AttachOptions {
    async fn write_to(
        &self,
        writer: &mut WriteHalf<ClientStream>,
        stream: LogStream,
        bytes: Vec<u8>,
    ) -> std::io::Result<()> {
        let is_wanted = if stream == LogStream::Output { self.output } else { self.errors };
        if !is_wanted {
            return Ok(());
        }
        writer.write_all(&self.format.encode(relay::channel(stream), bytes)).await
    }
}

/// Copies the streams until the container exits, or the client disconnects or detaches.
async fn run_session(
    mut streams: AttachStream,
    options: AttachOptions,
    reader: (ReadHalf<ClientStream>, Option<DetachDetector>),
    writer: &mut WriteHalf<ClientStream>,
) {
    let mut reader = Some(reader);
    let mut input_task = None;
    loop {
        let next = match &mut input_task {
            None => streams.attachment.next().await,
            Some(task) => tokio::select! {
                next = streams.attachment.next() => next,
                has_detached = task => {
                    if has_detached {
                        return;
                    }
                    input_task = None;
                    streams.close_input().await;
                    continue;
                }
            },
        };
        match next {
            Ok(Some(Attached::Output(stream, bytes))) => {
                if options.write_to(writer, stream, bytes).await.is_err() {
                    break;
                }
            }
            Ok(Some(Attached::Input(input))) if options.input => {
                let reader = reader.take();
                input_task = reader.map(|(reader, keys)| Box::pin(copy_input(reader, input, keys)));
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
