//! Logs of services and tasks, gathered from the boards that run them.
//!
//! A board hands out the logs of its own containers (`/bramble/log`); whoever answers the request for
//! a service's log reads from every board that has a part of it, over one connection each, and
//! merges the lines: by their time as far as they are there, as they come when they are followed.

mod gather;
mod line;
mod merge;
mod relay;
mod source;

use std::{convert::Infallible, sync::Arc};

use axum::{
    body::{Body, Bytes},
    extract::{Path, State},
    http::header,
    response::{IntoResponse, Response},
    routing::get,
};
use bramble_api_types::frames::{Channel, frame};
use bramble_cluster::TaskId;
use bramble_containers::LogQuery;
use bramble_control::{Control, ControlError, lookup};
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;

use self::source::Subject;
use crate::{
    error::ApiError,
    parameters::{Parameters, flag, instant, parameter},
    routes::{Answerer, Routes},
};

pub(crate) use self::line::Style;

/// Frames that may wait for a slow client.
const FRAMES: usize = 256;

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::Leader)
        .read("/services/{id}/logs", get(of_service))
        .read("/tasks/{id}/logs", get(of_task))
        .and_by(Answerer::ThisBoard)
        .read("/bramble/log", get(of_this_board))
}

/// `GET /services/{id}/logs`
async fn of_service(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let state = control.cluster.state();
    let service = lookup::service(&state, &id)?;
    let style = Style::parse(&parameters, service.spec.task.container.has_terminal)?;
    Ok(answer(&control, Subject::Service(service.id), style, query(&parameters)?))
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
    Ok(answer(&control, Subject::Task(task.id), style, query(&parameters)?))
}

fn answer(control: &Arc<Control>, subject: Subject, style: Style, query: LogQuery) -> Response {
    let (frames, mut written) = mpsc::channel(FRAMES);
    let control = Arc::clone(control);
    bramble_threads::spawn(async move {
        if query.follow {
            gather::follow(&control, subject, style, query, frames).await;
        } else {
            gather::once(&control, subject, style, query, frames).await;
        }
    });
    let frames = stream::poll_fn(move |context| written.poll_recv(context));
    let body = Body::from_stream(frames.map(Ok::<Bytes, Infallible>));
    ([(header::CONTENT_TYPE, style.content_type())], body).into_response()
}

/// `GET /bramble/log?tasks=…`: the logs of containers of this board, those that it has. Frames as
/// Docker's, each line behind its task and its time.
async fn of_this_board(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let tasks = parameter(&parameters, "tasks").unwrap_or_default();
    let tasks: Result<Vec<TaskId>, _> = tasks.split(',').map(str::parse).collect();
    let tasks = tasks.map_err(|error| ControlError::BadRequest(error.to_string()))?;
    let entries = gather::of_this_board(&control, &tasks, query(&parameters)?)?;
    let frames = entries.map(|entry| {
        let bytes = match entry {
            Ok((task, line)) => line::passed_on(task, &line),
            Err(error) => frame(Channel::Engine, error.to_string().as_bytes()),
        };
        Ok::<_, Infallible>(Bytes::from(bytes))
    });
    Ok(Body::from_stream(frames).into_response())
}

/// Which part of a log a request wants.
pub(crate) fn query(parameters: &Parameters) -> Result<LogQuery, ControlError> {
    let tail = parameter(parameters, "tail").filter(|tail| !matches!(*tail, "" | "all"));
    let tail = tail.map(|tail| {
        tail.parse().map_err(|_| {
            ControlError::BadRequest(format!("invalid tail `{tail}`: expected a number or `all`"))
        })
    });
    Ok(LogQuery {
        follow: flag(parameters, "follow"),
        tail: tail.transpose()?,
        since_nanoseconds: instant(parameters, "since")?,
        until_nanoseconds: instant(parameters, "until")?,
    })
}

#[cfg(test)]
mod tests;
