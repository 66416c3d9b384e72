//! Container lifecycle endpoints. The containers of a stack start, stop and restart as in Compose.
//! Any other task's container may be stopped or killed, and its restart policy then applies.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::Response,
};
use bramble_containers::{now, signal_number};
use bramble_control::{
    Control, ControlError,
    containers::{
        Kind, Subject, compose,
        stack_action::{self, Action, Request},
    },
};
use bramble_engine::{Change, Condition, Container};
use bramble_workload::{HostConfig, RestartPolicy};
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};

use crate::{
    body,
    error::ApiError,
    parameters::Parameters,
    streams::{self, JSON},
    view::View,
};

/// 204 if the state changed, otherwise 304.
fn status(change: Change) -> StatusCode {
    match change {
        Change::Done => StatusCode::NO_CONTENT,
        Change::None => StatusCode::NOT_MODIFIED,
    }
}

/// The requested signal; `None` selects the default.
fn signal(parameters: &Parameters) -> Result<Option<i32>, ControlError> {
    let text = parameters.non_empty("signal");
    let number = |text| {
        let invalid = || ControlError::BadRequest(format!("invalid signal: {text}"));
        signal_number(text).ok_or_else(invalid)
    };
    text.map(number).transpose()
}

fn seconds(parameters: &Parameters) -> Option<i64> {
    parameters.get("t").and_then(|text| text.parse().ok())
}

/// Fails if Docker Compose is about to end a container of a stack.
fn protect_from_compose(
    control: &Control,
    name: &str,
    headers: &HeaderMap,
) -> Result<(), ControlError> {
    if View::of(headers) != View::Compose {
        return Ok(());
    }
    let identity = Subject::find(control, name)?.compose_identity(control);
    identity.map_or(Ok(()), |identity| Err(compose::refuse_ending(&identity)))
}

pub(super) async fn start(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<StatusCode, ApiError> {
    let request = Request { action: Action::Start, signal: None, seconds: None };
    if let Some(change) = stack_action::perform(&control, &name, request).await? {
        return Ok(status(change));
    }
    // Like `bramble stack start`, Compose repeats no finished job.
    if View::of(&headers) == View::Compose
        && Subject::find(&control, &name)?.compose_identity(&control).is_some()
    {
        return Ok(status(Change::None));
    }
    let container = Subject::find_standalone(&control, &name, "scale")?;
    compose::refuse_leftover(&control, &container)?;
    Ok(status(control.engine.start(container.id).await?))
}

pub(super) async fn stop(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    protect_from_compose(&control, &name, &headers)?;
    let (signal, seconds) = (signal(&parameters)?, seconds(&parameters));
    let request = Request { action: Action::Stop, signal, seconds };
    if let Some(change) = stack_action::perform(&control, &name, request).await? {
        return Ok(status(change));
    }
    Ok(status(Subject::find(&control, &name)?.stop(&control, signal, seconds).await?))
}

pub(super) async fn restart(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let (signal, seconds) = (signal(&parameters)?, seconds(&parameters));
    let request = Request { action: Action::Restart, signal, seconds };
    if stack_action::perform(&control, &name, request).await?.is_some() {
        return Ok(StatusCode::NO_CONTENT);
    }
    let subject = Subject::find(&control, &name)?;
    match &subject.kind {
        Kind::Standalone(container) => {
            compose::refuse_leftover(&control, container)?;
            control.engine.restart(container.id, signal, seconds).await?;
        }
        // As in Swarm, the restart policy decides whether the task is replaced.
        Kind::Task(_) => drop(subject.stop(&control, signal, seconds).await?),
    }
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn kill(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    protect_from_compose(&control, &name, &headers)?;
    let signal = signal(&parameters)?;
    Subject::find(&control, &name)?.kill(&control, signal).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn set_paused<const IS_PAUSED: bool>(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let container = Subject::find_standalone(&control, &name, "scale")?;
    control.engine.pause(container.id, IS_PAUSED).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn rename(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let container = Subject::find_standalone(&control, &name, "rename")?;
    let new_name = parameters.text("name");
    control.engine.rename(container.id, new_name).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn update(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Value>, ApiError> {
    let container = Subject::find_standalone(&control, &name, "update")?;
    let requested = body::json(&headers, body).await?;
    let policy = requested.get("RestartPolicy").cloned();
    let policy: Option<RestartPolicy> = policy.map(body::read).transpose()?;
    let host: HostConfig = body::read(requested)?;
    let mut warnings = super::create::ignored_setting_warnings("", &host.rest);
    warnings.extend(super::create::memory_warning(host.memory.max(host.memory_reservation)));
    control.engine.update(container.id, &host, policy).await?;
    Ok(Json(json!({ "Warnings": warnings })))
}

/// Sends the headers immediately, because clients wait for them before starting the container.
pub(super) async fn wait(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let condition = match parameters.text("condition") {
        "" | "not-running" => Condition::NotRunning,
        "next-exit" => Condition::NextExit,
        "removed" => Condition::Removed,
        other => {
            return Err(ControlError::BadRequest(format!("invalid condition: \"{other}\"")).into());
        }
    };
    let exit = stream::once(Subject::find(&control, &name)?.wait(&control, condition)?);
    // A failure to start is reported to the client that started the container.
    let line = |code| streams::line(&json!({ "Error": null, "StatusCode": code }));
    Ok(streams::respond(JSON, exit.map(line)))
}

pub(super) async fn remove(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    protect_from_compose(&control, &name, &headers)?;
    let (is_forced, with_volumes) = (parameters.flag("force"), parameters.flag("v"));
    if parameters.flag("link") {
        let reason = format!("invalid link `{name}`: expected CONTAINER/ALIAS");
        return Err(ControlError::BadRequest(reason).into());
    }
    let subject = Subject::find(&control, &name)?;
    if stays_listed(&control, &subject, View::of(&headers))
        && let Some(identity) = subject.compose_identity(&control)
    {
        return Err(compose::refuse_removal(&identity).into());
    }
    subject.remove(&control, is_forced, with_volumes).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Whether a removal would change nothing that the client sees. A node's own view has no stand-ins.
fn stays_listed(control: &Control, subject: &Subject, view: View) -> bool {
    let Kind::Task(container) = &subject.kind else { return false };
    let exists = control.containers.list().iter().any(|listed| listed.id == container.id);
    let awaits_start = container.task.as_ref().is_some_and(|task| task.awaits_start);
    awaits_start && (view != View::Node || !exists)
}

/// `docker rm --link CONTAINER/ALIAS`
pub(super) async fn remove_link(
    State(control): State<Arc<Control>>,
    Path((name, alias)): Path<(String, String)>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    if !parameters.flag("link") {
        return Err(ControlError::NoSuchContainer { name: format!("{name}/{alias}") }.into());
    }
    let container = Subject::find_standalone(&control, &name, "update")?;
    control.engine.remove_link(container.id, &alias).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /containers/prune`
pub(super) async fn prune(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let filters = parameters.filters(&["until", "label", "label!"])?;
    let until = filters.until(now())?;
    let is_selected = |container: &Container| {
        until.is_none_or(|until| container.created_at < until)
            && filters.selects_labels(&container.config.labels)
    };
    let (removed, bytes) = control.engine.prune(is_selected).await;
    let removed: Vec<_> = removed.iter().map(ToString::to_string).collect();
    let removed = (!removed.is_empty()).then_some(removed);
    Ok(Json(json!({ "ContainersDeleted": removed, "SpaceReclaimed": bytes })))
}
