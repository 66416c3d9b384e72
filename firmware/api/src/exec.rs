//! `/exec`: additional processes in running containers.
//!
//! An exec ID starts with its node's ID, so any node can forward requests for it.

mod session;

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, Request, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use bramble_api_types::{
    exec::{Create, Created, Start},
    frames::{Channel, frame},
};
use bramble_cluster::{ContainerId, chain};
use bramble_control::{
    Control, ControlError,
    containers::exec,
    exec::record::{Exec, Progress},
};
use serde_json::{Value, json};
use tokio::io::{AsyncWriteExt, duplex};

use self::session::{Streams, run_session};
use crate::{
    body::{self, JsonBody},
    detach::DetachDetector,
    error::ApiError,
    hijack::{ClientStream, OutputFormat, hijack, join},
    parameters::Parameters,
    routes::{Routes, Target},
    websocket,
};

/// The buffer size between an exec and its client.
const BUFFER_BYTES: usize = 64 * 1_024;

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Container)
        .change("/containers/{id}/exec", post(create))
        .and_on(Target::Exec)
        .change("/exec/{id}/start", post(start))
        .change("/bramble/exec/{id}/ws", get(start_by_websocket))
        .change("/exec/{id}/resize", post(resize))
        .read("/exec/{id}/json", get(inspect))
}

/// `POST /containers/{id}/exec`
async fn create(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    JsonBody(request): JsonBody<Create>,
) -> Result<(StatusCode, Json<Created>), ApiError> {
    if request.cmd.is_empty() {
        return Err(ControlError::BadRequest("No exec command specified".to_owned()).into());
    }
    DetachDetector::parse(&request.detach_keys)?;
    Ok((
        StatusCode::CREATED,
        Json(Created { id: exec::create(&control, &id, request)?.id.clone() }),
    ))
}

/// `POST /exec/{id}/start`
async fn start(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let requested: Start = body::read(body::json(&parts.headers, body).await?)?;
    let (exec, run) = exec::claim(&control, &id)?;
    exec.set_size(requested.console_size);
    if requested.detach {
        let streams = launch(&control, &exec, run).await.map_err(ControlError::BadRequest)?;
        bramble_threads::spawn(async move { run_session(streams, None, false, &exec).await });
        return Ok(StatusCode::OK.into_response());
    }
    // The exec keeps running after its client disconnects.
    let (near, far) = duplex(BUFFER_BYTES);
    bramble_threads::spawn(async move {
        handle_client(launch(&control, &exec, run).await, exec, Box::new(near), !requested.tty)
            .await
    });
    let request = Request::from_parts(parts, Body::empty());
    Ok(hijack(request, OutputFormat::of(requested.tty), |client| join(client, far)))
}

/// `GET /bramble/exec/{id}/ws`: starts an exec for a browser. A disconnect hangs up the terminal,
/// because users close tabs without typing `exit`.
async fn start_by_websocket(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (exec, run) = exec::claim(&control, &id)?;
    websocket::accept(request, move |client| async move {
        // Spawned so that a disconnect cannot cancel the start halfway.
        let launching =
            bramble_threads::spawn(async move { (launch(&control, &exec, run).await, exec) });
        if let Ok((launched, exec)) = launching.await {
            handle_client(launched, exec, client, false).await;
        }
    })
    .map_err(ApiError)
}

/// Connects an exec to its client, or sends the start error.
async fn handle_client(
    launched: Result<Streams, String>,
    exec: Arc<Exec>,
    mut client: ClientStream,
    is_framed: bool,
) {
    match launched {
        Ok(streams) => run_session(streams, Some(client), is_framed, &exec).await,
        Err(reason) => {
            let line = format!("{reason}\r\n").into_bytes();
            let line = if is_framed { frame(Channel::Stdout, &line) } else { line };
            // Best effort.
            let _ = client.write_all(&line).await;
        }
    }
}

/// Starts the process. The error is a message for the user.
async fn launch(control: &Control, exec: &Arc<Exec>, run: ContainerId) -> Result<Streams, String> {
    let preparation = exec::launch(control, exec, run, session::prepare).await?;
    preparation.finish().map_err(|error| chain(&error))
}

/// `POST /exec/{id}/resize`
async fn resize(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    control.execs.find(&id)?.set_size(Some(parameters.terminal_size()?));
    Ok(StatusCode::OK)
}

/// `GET /exec/{id}/json`
async fn inspect(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<Value>, ApiError> {
    let exec = control.execs.find(&id)?;
    let request = &exec.request;
    let (pid, code) = match exec.progress() {
        Progress::Created | Progress::Starting => (0, None),
        Progress::Running { pid } => (pid, None),
        Progress::Ended { code } => (0, Some(code)),
    };
    let mut process = json!({
        "tty": request.tty,
        "entrypoint": request.cmd.first(),
        "arguments": request.cmd.get(1..).unwrap_or_default(),
        "privileged": request.privileged,
    });
    if !request.user.is_empty() {
        process["user"] = json!(request.user);
    }
    Ok(Json(json!({
        "ID": exec.id,
        "Running": pid != 0,
        "ExitCode": code,
        "ProcessConfig": process,
        "OpenStdin": request.attach_stdin,
        "OpenStderr": request.attach_stderr,
        "OpenStdout": request.attach_stdout,
        "CanRemove": false,
        "ContainerID": exec.container,
        "DetachKeys": "",
        "Pid": pid,
    })))
}

#[cfg(test)]
mod tests;
