//! `/events`: what happens to services and nodes, and to what is the asked board's own, in Docker's
//! words.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::{Request, State},
    http::header,
    response::{IntoResponse, Response},
    routing::get,
};
use bramble_containers::KeeperEvent;
use bramble_control::{
    Control,
    events::event::{Event, Written, now},
    filters::Filters,
};
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use tokio::sync::broadcast::error::RecvError;
use tokio_util::{
    codec::{FramedRead, LinesCodec},
    io::StreamReader,
};

use crate::{
    containers,
    error::ApiError,
    forward,
    parameters::{Parameters, instant, parameter},
    routes::{Answerer, Routes},
};

const FILTERS: [&str; 14] = [
    "type",
    "event",
    "scope",
    "service",
    "node",
    "container",
    "image",
    "volume",
    "network",
    "label",
    "daemon",
    "plugin",
    "config",
    "secret",
];
/// Bytes of an event that another board tells.
const LINE_BYTES: usize = 1 << 20;
/// The leader's part of the events, for boards that have no state of the cluster.
const OF_CLUSTER: &str = "/bramble/cluster-events";

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::ThisBoard)
        .read("/events", get(events))
        .and_by(Answerer::Leader)
        .read(OF_CLUSTER, get(of_cluster))
}

/// What happens from now on, until the time that the request gives. Of the past, the last things that
/// happened on this board are known.
async fn events(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let filters = Filters::parse(parameter(&parameters, "filters"), &FILTERS)?;
    let until = instant(&parameters, "until")?;
    let (past, own) = own_events(&control, instant(&parameters, "since")?);
    let cluster = cluster_events(&control).await;
    let left = until.map(|until| Duration::from_nanos(until.saturating_sub(now())));
    let over = async move {
        match left {
            Some(left) => tokio::time::sleep(left).await,
            None => std::future::pending().await,
        }
    };
    // What has happened is told even if that time is over.
    let news = stream::select(own.map(Event::written), cluster).take_until(over);
    let events = stream::iter(past).map(Event::written).chain(news);
    Ok(answer(events.filter(move |written| {
        let event = &written.event;
        let passes = event.passes(&filters) && until.is_none_or(|until| event.at < until);
        std::future::ready(passes)
    })))
}

/// `GET /bramble/cluster-events`: what happens to what all boards share.
async fn of_cluster(State(control): State<Arc<Control>>) -> Response {
    answer(state_events(&control))
}

fn answer(events: impl stream::Stream<Item = Arc<Written>> + Send + 'static) -> Response {
    let lines = events.map(|event| Ok::<_, Infallible>(event.line.clone()));
    ([(header::CONTENT_TYPE, "application/json")], Body::from_stream(lines)).into_response()
}

/// What happened on this board since a time, and what happens from now on.
fn own_events(
    control: &Arc<Control>,
    since: Option<u64>,
) -> (Vec<Event>, BoxStream<'static, Event>) {
    let (past, receiver) = control.engine.events();
    let past = past.into_iter().filter(move |it| since.is_some_and(|at| it.at_nanoseconds >= at));
    let past = past.map(Event::of_engine).collect();
    let news = stream::unfold(receiver, |mut receiver| async move {
        loop {
            match receiver.recv().await {
                Ok(event) => return Some((Event::of_engine(event), receiver)),
                // A client that reads slowly misses some.
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    });
    (past, stream::select(news, task_events(control)).boxed())
}

/// What happens to the containers of this board's tasks.
fn task_events(control: &Arc<Control>) -> BoxStream<'static, Event> {
    let runs = control.engine.keeper().events();
    let events = stream::unfold((Arc::clone(control), runs), |(control, mut runs)| async move {
        loop {
            match runs.recv().await {
                Ok(KeeperEvent::Container(status)) => {
                    if let Some(event) =
                        Event::of_task(&status, |task| containers::attributes(&control, task))
                    {
                        return Some((event, (control, runs)));
                    }
                }
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    });
    events.boxed()
}

/// What happens in the cluster: by this board's own state if it has one, or else as the leader says.
async fn cluster_events(control: &Arc<Control>) -> BoxStream<'static, Arc<Written>> {
    if !control.cluster.state().nodes().is_empty() {
        return state_events(control);
    }
    let Some(leader) = (control.cluster.leader)() else { return stream::pending().boxed() };
    let request = Request::builder().uri(OF_CLUSTER).body(Body::empty()).unwrap_or_default();
    match forward::to(control, leader, request).await {
        Ok(response) if response.status().is_success() => {
            let body = response.into_body().into_data_stream().map_err(std::io::Error::other);
            let codec = LinesCodec::new_with_max_length(LINE_BYTES);
            let lines = FramedRead::new(StreamReader::new(body), codec);
            let events = lines.filter_map(|line| {
                let told = line.ok().and_then(|line| serde_json::from_str(&line).ok());
                std::future::ready(told.map(Event::from_json).map(Event::written))
            });
            // This board's own go on when the leader's end.
            events.chain(stream::pending()).boxed()
        }
        _ => stream::pending().boxed(),
    }
}

fn state_events(control: &Control) -> BoxStream<'static, Arc<Written>> {
    control.cluster.feed.listen(&control.cluster.states).boxed()
}

#[cfg(test)]
mod tests;
