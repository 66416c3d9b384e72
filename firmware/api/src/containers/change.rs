//! What changes a container: start, stop, kill, … A task's container may be stopped and killed; the
//! cluster puts another in its place.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use bramble_cluster::ContainerId;
use bramble_containers::{ContainerState, now, signal_number};
use bramble_control::{
    Control, ControlError,
    filters::{Filters, moment},
};
use bramble_engine::{Change, Condition, Container};
use bramble_workload::{HostConfig, RestartPolicy};
use futures_util::stream;
use serde_json::{Value, json};

use super::{
    listed::has_labels,
    subject::{Kind, Subject},
};
use crate::{
    body,
    error::ApiError,
    parameters::{Parameters, flag, parameter},
};

/// How long a task's container has to end if nobody says otherwise.
const GRACE: Duration = Duration::from_secs(10);
/// How long this board may take to notice that a task's container has ended.
const REPORTING: Duration = Duration::from_millis(200);
const KILL: i32 = 9;
const TERMINATE: i32 = 15;

/// 204 if something was done, 304 if all was so already.
fn status(change: Change) -> StatusCode {
    match change {
        Change::Done => StatusCode::NO_CONTENT,
        Change::None => StatusCode::NOT_MODIFIED,
    }
}

/// The signal that a request names; none is the container's own.
fn signal(parameters: &Parameters) -> Result<Option<i32>, ControlError> {
    let text = parameter(parameters, "signal").filter(|text| !text.is_empty());
    let number = |text| {
        let invalid = || ControlError::BadRequest(format!("invalid signal: {text}"));
        signal_number(text).ok_or_else(invalid)
    };
    text.map(number).transpose()
}

fn seconds(parameters: &Parameters) -> Option<i64> {
    parameter(parameters, "t").and_then(|text| text.parse().ok())
}

pub(super) async fn start(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let container = Subject::own(&control, &name, "scale")?;
    Ok(status(control.engine.start(container.id).await?))
}

pub(super) async fn stop(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let (signal, seconds) = (signal(&parameters)?, seconds(&parameters));
    match Subject::find(&control, &name)?.kind {
        Kind::Standalone(container) => {
            Ok(status(control.engine.stop(container.id, signal, seconds).await?))
        }
        Kind::Task(task) => {
            end_task(&control, task.id.into(), signal, seconds).await.map_err(ApiError)
        }
    }
}

/// Ends what a task runs, and returns when it has ended.
async fn end_task(
    control: &Control,
    id: ContainerId,
    signal: Option<i32>,
    seconds: Option<i64>,
) -> Result<StatusCode, ControlError> {
    let keeper = control.engine.keeper();
    let grace = seconds.map(|it| u64::try_from(it).map_or(Duration::MAX, Duration::from_secs));
    let failed = |error: bramble_containers::CallError| ControlError::internal(&error);
    if let Some(signal) = signal {
        keeper.signal(id, signal).await.map_err(failed)?;
        let ended = tokio::time::timeout(grace.unwrap_or(GRACE), has_ended(control, id)).await;
        if ended.is_ok() {
            return Ok(StatusCode::NO_CONTENT);
        }
        keeper.signal(id, KILL).await.map_err(failed)?;
    } else {
        keeper.stop(id, grace).await.map_err(failed)?;
    }
    has_ended(control, id).await;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns when a run has ended, with its exit code.
async fn has_ended(control: &Control, id: ContainerId) -> i32 {
    match control.engine.keeper().wait(id).await {
        Some(ContainerState::Exited(exit)) => exit.code,
        Some(_) => 127,
        None => 0,
    }
}

pub(super) async fn restart(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let (signal, seconds) = (signal(&parameters)?, seconds(&parameters));
    match Subject::find(&control, &name)?.kind {
        Kind::Standalone(container) => {
            control.engine.restart(container.id, signal, seconds).await?
        }
        // Another starts in its place.
        Kind::Task(task) => drop(end_task(&control, task.id.into(), signal, seconds).await?),
    }
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn kill(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let signal = signal(&parameters)?.unwrap_or(KILL);
    match Subject::find(&control, &name)?.kind {
        Kind::Standalone(container) => control.engine.kill(container.id, signal).await?,
        Kind::Task(task) => {
            let killed = control.engine.keeper().signal(task.id, signal).await;
            killed.map_err(|_| {
                ControlError::Conflict(format!("cannot kill container: {name}: it is not running"))
            })?;
            if [KILL, TERMINATE].contains(&signal) {
                // Who lists containers next sees that it is gone.
                drop(tokio::time::timeout(GRACE, has_ended(&control, task.id.into())).await);
            }
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn pause(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    set_paused(&control, &name, true).await.map_err(ApiError)
}

pub(super) async fn unpause(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    set_paused(&control, &name, false).await.map_err(ApiError)
}

async fn set_paused(
    control: &Control,
    name: &str,
    is_paused: bool,
) -> Result<StatusCode, ControlError> {
    let container = Subject::own(control, name, "scale")?;
    control.engine.pause(container.id, is_paused).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn rename(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let container = Subject::own(&control, &name, "rename")?;
    let new = parameter(&parameters, "name").unwrap_or_default();
    control.engine.rename(container.id, new).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn update(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Value>, ApiError> {
    let container = Subject::own(&control, &name, "update")?;
    let asked = body::json(&headers, body).await?;
    let policy = asked.get("RestartPolicy").cloned();
    let policy: Option<RestartPolicy> = policy.map(body::read).transpose()?;
    let host: HostConfig = body::read(asked)?;
    let warnings = super::create::unused("", &host.rest);
    control.engine.update(container.id, &host, policy).await?;
    Ok(Json(json!({ "Warnings": warnings })))
}

/// The head comes at once: a client starts the container when it has that.
pub(super) async fn wait(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let condition = match parameter(&parameters, "condition").unwrap_or_default() {
        "" | "not-running" => Condition::NotRunning,
        "next-exit" => Condition::NextExit,
        "removed" => Condition::Removed,
        other => {
            return Err(ControlError::BadRequest(format!("invalid condition: \"{other}\"")).into());
        }
    };
    // Why one did not start is told to who started it.
    let answer = |code: i32| {
        let text = json!({ "Error": null, "StatusCode": code }).to_string() + "\n";
        Ok::<_, std::convert::Infallible>(text)
    };
    let body = match Subject::find(&control, &name)?.kind {
        Kind::Standalone(container) => {
            let ended = control.engine.wait(container.id, condition)?;
            Body::from_stream(stream::once(async move { answer(ended.await.code) }))
        }
        Kind::Task(task) => Body::from_stream(stream::once(async move {
            answer(has_ended(&control, task.id.into()).await)
        })),
    };
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

pub(super) async fn remove(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let (is_forced, with_volumes) = (flag(&parameters, "force"), flag(&parameters, "v"));
    if flag(&parameters, "link") {
        let reason = "links cannot be removed from a container";
        return Err(ControlError::Unsupported(reason.to_owned()).into());
    }
    match Subject::find(&control, &name)?.kind {
        Kind::Standalone(container) => {
            control.engine.remove(container.id, is_forced, with_volumes).await?;
        }
        Kind::Task(task) => {
            let is_running = matches!(task.status.state, ContainerState::Running { .. });
            if is_running && !is_forced {
                return Err(ControlError::Conflict(format!(
                    "cannot remove container \"{name}\": container is running: stop the container \
                     before removing or force remove"
                ))
                .into());
            }
            if is_running {
                end_task(&control, task.id.into(), Some(KILL), None).await?;
                // Before it is gone, the cluster is to hear how it ended.
                tokio::time::sleep(REPORTING).await;
            }
            let removed = control.engine.keeper().remove(task.id).await;
            removed.map_err(|error| ControlError::internal(&error))?;
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /containers/prune`
pub(super) async fn prune(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let filters = parameter(&parameters, "filters");
    let filters = Filters::parse(filters, &["until", "label", "label!"])?;
    let until = filters.values("until").next();
    let until = until.map(|text| moment("until", text, now())).transpose()?;
    let is_meant = |container: &Container| {
        until.is_none_or(|until| container.created_at < until)
            && has_labels(&filters, &container.config.labels)
    };
    let (gone, bytes) = control.engine.prune(is_meant).await;
    let gone: Vec<_> = gone.iter().map(ToString::to_string).collect();
    let gone = (!gone.is_empty()).then_some(gone);
    Ok(Json(json!({ "ContainersDeleted": gone, "SpaceReclaimed": bytes })))
}
