//! `/exec`: further programs in containers that run.
//!
//! The id of an exec begins with that of its board, so that any board can pass on what is about it.

mod conversation;

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{FromRequestParts, Path, Request, State},
    http::{HeaderMap, StatusCode},
    middleware::Next,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use bramble_api_types::frames::{Channel, frame};
use bramble_cluster::{ContainerId, chain};
use bramble_containers::{CallError, ExecRequest, Refusal};
use bramble_control::{
    Control, ControlError,
    exec::{
        record::{self, Exec, Progress},
        request::{Create, Start},
    },
    peer::FORWARDED,
};
use bramble_engine::{Engine, Event};
use serde_json::{Value, json};
use tokio::io::{AsyncWriteExt, duplex};

use self::conversation::{Streams, converse};
use crate::{
    body,
    containers::subject::Subject,
    detach::Detaching,
    error::ApiError,
    forward,
    hijack::{Line, Shape, hijack, join},
    parameters::{Parameters, parameter},
    routes::{Answerer, Routes},
    websocket,
};

/// Bytes that wait between an exec and its client.
const WAITING: usize = 64 * 1_024;
/// The exit codes of what never ran, as shells have them.
const NOT_FOUND: i32 = 127;
const NOT_EXECUTABLE: i32 = 126;

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::Container)
        .change("/containers/{id}/exec", post(create))
        .and_by(Answerer::Exec)
        .change("/exec/{id}/start", post(start))
        .change("/bramble/exec/{id}/ws", get(start_by_websocket))
        .change("/exec/{id}/resize", post(resize))
        .read("/exec/{id}/json", get(inspect))
}

/// Has the board answer that has the exec in the request's path.
pub(crate) async fn answer(control: &Control, request: Request, next: Next) -> Response {
    let (mut parts, body) = request.into_parts();
    let id = Path::<String>::from_request_parts(&mut parts, &()).await;
    let request = Request::from_parts(parts, body);
    let node = id.ok().and_then(|Path(id)| record::node(&id));
    match node {
        Some(node)
            if node != control.cluster.node && !request.headers().contains_key(FORWARDED) =>
        {
            forward::to(control, node, request).await.map_err(ApiError).into_response()
        }
        _ => next.run(request).await,
    }
}

/// `POST /containers/{id}/exec`
async fn create(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    headers: HeaderMap,
    request: Request,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let asked: Create = body::read(body::json(&headers, request.into_body()).await?)?;
    if asked.cmd.is_empty() {
        return Err(ControlError::BadRequest("No exec command specified".to_owned()).into());
    }
    Detaching::parse(&asked.detach_keys)?;
    let container = Subject::find(&control, &id)?;
    container.running()?;
    let id = control.execs.create(control.cluster.node, container.id, asked)?;
    let exec = control.execs.find(&id)?;
    tell(&control.engine, &exec, &format!("exec_create: {}", exec.asked.cmd.join(" ")), None);
    Ok((StatusCode::CREATED, Json(json!({"Id": id}))))
}

/// Tells those who follow this board's events, if the container is its own.
fn tell(engine: &Engine, exec: &Exec, action: &str, code: Option<i32>) {
    let Ok(container) = engine.find(&exec.container) else { return };
    let event = Event::of(&container, action).with("execID", &exec.id);
    engine.tell(match code {
        Some(code) => event.with("exitCode", code),
        None => event,
    });
}

/// `POST /exec/{id}/start`
async fn start(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let asked: Start = body::read(body::json(&parts.headers, body).await?)?;
    let exec = control.execs.find(&id)?;
    let run = Subject::find(&control, &exec.container)?.running()?;
    exec.begin()?;
    exec.set_size(asked.console_size);
    if asked.detach {
        let streams = launch(&control, &exec, run).await.map_err(ControlError::BadRequest)?;
        bramble_threads::spawn(async move { converse(streams, None, false, &exec).await });
        return Ok(StatusCode::OK.into_response());
    }
    // The exec goes on when its client has gone.
    let (near, far) = duplex(WAITING);
    bramble_threads::spawn(async move {
        attend(launch(&control, &exec, run).await, exec, Box::new(near), !asked.tty).await
    });
    let request = Request::from_parts(parts, Body::empty());
    Ok(hijack(request, Shape::of(asked.tty), |line| join(line, far)))
}

/// `GET /bramble/exec/{id}/ws`: the same for browsers. When the client goes, the terminal is hung up: nobody
/// types `exit` before he closes a tab.
async fn start_by_websocket(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let exec = control.execs.find(&id)?;
    let run = Subject::find(&control, &exec.container)?.running()?;
    exec.begin()?;
    websocket::answer(request, move |line| async move {
        // A start is not broken off half-way.
        let launching =
            bramble_threads::spawn(async move { (launch(&control, &exec, run).await, exec) });
        if let Ok((launched, exec)) = launching.await {
            attend(launched, exec, line, false).await;
        }
    })
    .map_err(ApiError)
}

/// Joins an exec and its client, who also hears why it cannot run.
async fn attend(
    launched: Result<Streams, String>,
    exec: Arc<Exec>,
    mut client: Line,
    is_framed: bool,
) {
    match launched {
        Ok(streams) => converse(streams, Some(client), is_framed, &exec).await,
        Err(reason) => {
            let line = format!("{reason}\r\n").into_bytes();
            let line = if is_framed { frame(Channel::Stdout, &line) } else { line };
            // Whoever does not listen is not told.
            let _ = client.write_all(&line).await;
        }
    }
}

/// Starts the program.
///
/// # Errors
/// In words for a person.
async fn launch(control: &Control, exec: &Arc<Exec>, run: ContainerId) -> Result<Streams, String> {
    let asked = &exec.asked;
    let request = ExecRequest {
        command: asked.cmd.clone(),
        environment: asked.env.clone(),
        directory: asked.working_dir.clone(),
        user: asked.user.clone(),
        has_terminal: asked.tty,
        terminal_size: exec.size(),
        is_privileged: asked.privileged,
    };
    let failed = |error: &(dyn std::error::Error + 'static)| {
        exec.advance(Progress::Ended { code: NOT_EXECUTABLE });
        chain(error)
    };
    let (io, preparation) = conversation::prepare(asked).map_err(|error| failed(&error))?;
    let started = match control.containers.exec(run, request, io).await {
        Ok(started) => started,
        Err(CallError::Refused(Refusal::NotStarted { reason })) => {
            let is_missing =
                ["not found in $PATH", "no such file"].iter().any(|it| reason.contains(it));
            let code = if is_missing { NOT_FOUND } else { NOT_EXECUTABLE };
            exec.advance(Progress::Ended { code });
            // In Docker's words, without ours before them.
            let said = reason.find("exec: \"").map_or(reason.as_str(), |at| &reason[at..]);
            return Err(format!(
                "OCI runtime exec failed: exec failed: unable to start container process: {said}: \
                 unknown"
            ));
        }
        Err(error) => return Err(failed(&error)),
    };
    exec.advance(Progress::Running { pid: started.pid });
    tell(&control.engine, exec, &format!("exec_start: {}", asked.cmd.join(" ")), None);
    let (ending, engine) = (Arc::clone(exec), control.engine.clone());
    bramble_threads::spawn(async move {
        let code = started.exit.await;
        ending.advance(Progress::Ended { code });
        tell(&engine, &ending, "exec_die", Some(code));
    });
    preparation.finish().map_err(|error| chain(&error))
}

/// `POST /exec/{id}/resize`
async fn resize(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let side = |name| {
        let text = parameter(&parameters, name).unwrap_or_default();
        let message = || format!("invalid {name} `{text}`: expected a number");
        text.parse::<u16>().map_err(|_| ControlError::BadRequest(message()))
    };
    control.execs.find(&id)?.set_size(Some([side("h")?, side("w")?]));
    Ok(StatusCode::OK)
}

/// `GET /exec/{id}/json`
async fn inspect(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<Value>, ApiError> {
    Ok(Json(control.execs.find(&id)?.to_json()))
}

#[cfg(test)]
mod tests;
