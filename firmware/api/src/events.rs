//! `/events`: the events of the cluster and of this node, in Docker's format.

mod remote;

use std::{
    future::ready,
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{body::Bytes, extract::State, http::HeaderMap, response::Response, routing::get};
use bramble_containers::{Health, SupervisorEvent};
use bramble_control::{
    Control,
    events::event::{Event, now},
    peer::{self, Call},
    transfers::async_reader,
};
use futures_util::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use hyper::body::Incoming;
use serde_json::{Value, json};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio_util::codec::{FramedRead, LinesCodec};

use crate::{
    containers,
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
    streams::{self, JSON},
    view::View,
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
/// The size limit of an event from another node.
const LINE_BYTES: usize = 1 << 20;
/// The cluster's events, for workers, which have no copy of the state.
const OF_CLUSTER: &str = "/bramble/cluster-events";

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Local)
        .read("/events", get(events))
        .and_on(Target::Leader)
        .read(OF_CLUSTER, get(of_cluster))
}

/// Streams events until the requested time. The history has only recent events, and none of tasks.
async fn events(
    State(control): State<Arc<Control>>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let view = View::of(&headers);
    let filters = parameters.filters(&FILTERS)?;
    let (until, since) = (parameters.instant("until")?, parameters.instant("since")?);
    let (mut past, standalone) = control.engine.events();
    past.retain(|event| since.is_some_and(|since| event.at_nanoseconds >= since));
    let local =
        stream::select(received(standalone).map(Event::of_engine), task_events(&control, view));
    let local = stream::select(local, health_events(&control, view));
    let mut past = Vec::from_iter(past.into_iter().map(Event::of_engine).map(Arc::new));
    let mut cluster = cluster_events(&control).await;
    if view.spans_nodes(&control, &headers, &filters) {
        let connected_at = now();
        cluster = stream::select(cluster, remote::follow(Arc::clone(&control), view).await).boxed();
        if let Some(since) = since {
            past.extend(remote::past(&control, view, since, connected_at).await);
            past.sort_by_key(|event| event.at);
        }
    }
    let remaining = until.map(|until| Duration::from_nanos(until.saturating_sub(now())));
    let deadline = async move {
        match remaining {
            Some(remaining) => tokio::time::sleep(remaining).await,
            None => std::future::pending().await,
        }
    };
    // Past events are sent even if `until` has passed.
    let live = stream::select(local.map(Arc::new), cluster).take_until(deadline);
    let events = stream::iter(past).chain(live);
    let selected = events.filter(move |event| {
        ready(event.matches(&filters) && until.is_none_or(|until| event.at < until))
    });
    Ok(streams::respond(JSON, selected.map(encode)))
}

async fn of_cluster(State(control): State<Arc<Control>>) -> Response {
    streams::respond(JSON, control.cluster.feed.listen(&control.cluster.states).map(encode))
}

/// The items of a channel. A slow client misses some.
fn received<T: Clone>(receiver: broadcast::Receiver<T>) -> impl Stream<Item = T> {
    stream::unfold(receiver, |mut receiver| async move {
        loop {
            match receiver.recv().await {
                Ok(item) => return Some((item, receiver)),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    })
}

/// The starts and exits of this node's tasks.
fn task_events(control: &Arc<Control>, view: View) -> impl Stream<Item = Event> + use<> {
    let control = Arc::clone(control);
    received(control.engine.supervisor().events()).filter_map(move |event| {
        let SupervisorEvent::Container(status) = event else { return ready(None) };
        ready(Event::of_task(&status, |task| containers::attributes(&control, task, view)))
    })
}

/// The health changes of this node's tasks. Traefik adds a backend only after such an event.
fn health_events(control: &Arc<Control>, view: View) -> impl Stream<Item = Event> + use<> {
    let (control, mut health_statuses) =
        (Arc::clone(control), control.engine.supervisor().health_statuses());
    let first = Arc::clone(&health_statuses.borrow_and_update());
    let changes =
        stream::unfold((health_statuses, first), |(mut health_statuses, before)| async move {
            health_statuses.changed().await.ok()?;
            let after = Arc::clone(&health_statuses.borrow_and_update());
            let mut changed = Vec::from_iter(after.iter().map(|(id, it)| (*id, it.health)));
            changed.retain(|(id, health)| before.get(id).is_none_or(|it| it.health != *health));
            Some((stream::iter(changed), (health_statuses, after)))
        });
    let event = move |(id, health)| {
        let action = match health {
            Health::Healthy => "health_status: healthy",
            Health::Unhealthy => "health_status: unhealthy",
            Health::Untested | Health::Starting => return None,
        };
        let task = control.engine.supervisor().containers().borrow().get(&id)?.owner.task()?;
        let attributes = containers::attributes(&control, task, view);
        Some(Event::of_engine(bramble_engine::Event::new("container", action, task, attributes)))
    };
    changes.flatten().map(event).filter_map(ready)
}

/// The cluster's events, from this node's state if it has one, and otherwise from the leader.
async fn cluster_events(control: &Control) -> BoxStream<'static, Arc<Event>> {
    if !control.cluster.state().nodes().is_empty() {
        return control.cluster.feed.listen(&control.cluster.states).boxed();
    }
    let Some(leader) = (control.cluster.leader)() else { return stream::pending().boxed() };
    match peer::open(control, leader, &Call::get(OF_CLUSTER)).await {
        Ok(response) if response.status().is_success() => {
            // This node's events continue after the leader's have ended.
            read_events(response.into_body()).chain(stream::pending()).boxed()
        }
        _ => stream::pending().boxed(),
    }
}

/// The events in another node's response.
fn read_events(body: Incoming) -> impl Stream<Item = Arc<Event>> + use<> {
    let lines = FramedRead::new(async_reader(body), LinesCodec::new_with_max_length(LINE_BYTES));
    lines.filter_map(|line| ready(line.ok().as_deref().and_then(decode)))
}

fn encode(event: Arc<Event>) -> Bytes {
    event.encoded.get_or_init(|| streams::line(&to_json(&event)).into()).clone()
}

fn to_json(event: &Event) -> Value {
    let mut json = json!({
        "Type": event.kind,
        "Action": event.action,
        "Actor": {"ID": event.id, "Attributes": event.attributes},
        "scope": event.scope,
        "time": event.at / 1_000_000_000,
        "timeNano": event.at,
    });
    if event.kind == "container" {
        // Older clients read these fields.
        json["status"] = json!(event.action);
        json["id"] = json!(event.id);
        json["from"] = json!(event.attributes.get("image"));
    }
    json
}

/// Parses an event that another node sent.
fn decode(line: &str) -> Option<Arc<Event>> {
    let event: Value = serde_json::from_str(line).ok()?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    Some(Arc::new(Event {
        at: event["timeNano"].as_u64().unwrap_or_else(now),
        scope: text(&event["scope"]),
        kind: text(&event["Type"]),
        action: text(&event["Action"]),
        id: text(&event["Actor"]["ID"]),
        attributes: serde_json::from_value(event["Actor"]["Attributes"].clone())
            .unwrap_or_default(),
        encoded: OnceLock::new(),
    }))
}

#[cfg(test)]
mod tests;
