//! The logs of services and tasks, and `/bramble/log`, through which nodes read each other's.

mod line;

use std::{collections::BTreeSet, sync::Arc};

use axum::{
    body::{Body, Bytes},
    extract::{Path, State},
    response::{IntoResponse, Response},
    routing::get,
};
use bramble_api_types::frames::{Channel, frame};
use bramble_cluster::TaskId;
use bramble_containers::LogQuery;
use bramble_control::{
    Control, ControlError,
    logs::{self, Item, Subject, relay},
    lookup,
};
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};

use crate::{
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
    streams,
};

pub(crate) use self::line::Style;

/// The maximum number of services in one request.
const MAX_SERVICES: usize = 64;

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/services/{id}/logs", get(of_service))
        .read("/tasks/{id}/logs", get(of_task))
        .read("/bramble/service-logs", get(of_services))
        .and_on(Target::Local)
        .read("/bramble/log", get(of_this_node))
}

/// `GET /services/{id}/logs`
async fn of_service(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let state = control.cluster.state();
    let service = match state.service_by_container_name(&id) {
        Some(service) => service,
        None => lookup::service(&state, &id)?,
    };
    let style = Style::parse(&parameters, service.spec.task.container.has_terminal)?;
    Ok(respond(&control, Subject::Service(service.id), style, query(&parameters)?))
}

/// `GET /bramble/service-logs?service=A&service=B`: several logs on one connection, because browsers
/// open only six. The client orders the lines.
async fn of_services(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let (state, names) = (control.cluster.state(), parameters.all("service"));
    if !(1..=MAX_SERVICES).contains(&names.len()) {
        let message =
            format!("invalid `service` parameters: expected 1 to {MAX_SERVICES} services");
        return Err(ControlError::BadRequest(message).into());
    }
    let (style, query) = (Style::parse(&parameters, false)?, query(&parameters)?);
    let mut ids = BTreeSet::new();
    for name in &names {
        ids.insert(lookup::service(&state, name)?.id);
    }
    let all = ids.into_iter().map(|id| encoded(&control, Subject::Service(id), style, query));
    Ok(streams::respond(style.format.content_type(), stream::select_all(all)))
}

/// `GET /tasks/{id}/logs`
async fn of_task(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let state = control.cluster.state();
    let task = lookup::task(&state, &id)?;
    let style = Style::parse(&parameters, task.spec.container.has_terminal)?;
    Ok(respond(&control, Subject::Task(task.id), style, query(&parameters)?))
}

fn respond(control: &Arc<Control>, subject: Subject, style: Style, query: LogQuery) -> Response {
    streams::respond(style.format.content_type(), encoded(control, subject, style, query))
}

fn encoded(
    control: &Arc<Control>,
    subject: Subject,
    style: Style,
    query: LogQuery,
) -> BoxStream<'static, Vec<u8>> {
    let frames = logs::read(Arc::clone(control), subject, query).filter_map(move |item| {
        std::future::ready(match item {
            Item::Line(source, line) => style.write(Some(&source), &line),
            Item::Incomplete(message) => Some(style.encode_error(&message)),
        })
    });
    frames.boxed()
}

/// `GET /bramble/log?tasks=…`: the logs of this node's tasks, in the [`relay`] format.
async fn of_this_node(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let tasks = parameters.text("tasks");
    let tasks: Result<Vec<TaskId>, _> = tasks.split(',').map(str::parse).collect();
    let tasks = tasks.map_err(|error| ControlError::BadRequest(error.to_string()))?;
    let entries = logs::local(&control, &tasks, query(&parameters)?)?;
    let frames = entries.map(|entry| {
        let bytes = match entry {
            Ok((task, line)) => relay::encode(task, &line),
            Err(error) => frame(Channel::Engine, error.to_string().as_bytes()),
        };
        Ok::<_, !>(Bytes::from(bytes))
    });
    Ok(Body::from_stream(frames).into_response())
}

/// Parses the parameters that select part of a log.
pub(crate) fn query(parameters: &Parameters) -> Result<LogQuery, ControlError> {
    let tail = parameters.get("tail").filter(|tail| !matches!(*tail, "" | "all"));
    let tail = tail.map(|tail| {
        tail.parse().map_err(|_| {
            ControlError::BadRequest(format!("invalid tail `{tail}`: expected a number or `all`"))
        })
    });
    Ok(LogQuery {
        follow: parameters.flag("follow"),
        tail: tail.transpose()?,
        since_nanoseconds: parameters.instant("since")?,
        until_nanoseconds: parameters.instant("until")?,
    })
}

#[cfg(test)]
mod tests;
