//! `/bramble/board` and `/bramble/cluster`: node and cluster overviews.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Json,
    extract::State,
    response::{IntoResponse, Response},
    routing::get,
};
use bramble_api_types::{
    image::ImageSummary,
    json::rfc3339,
    live::Readings,
    node::NodeRole,
    overview::{ClusterOverview, Consensus, NodeOverview, NodeReport, ServiceOverview},
    service::{Service, ServiceStatus},
    swarm::Swarm,
    task::Task,
};
use bramble_cluster::NodeId;
use bramble_control::{Control, membership::MembershipState, nodes::readings};
use futures_util::stream;
use serde_json::{Value, json};

use crate::{
    containers,
    routes::{Routes, Target},
    streams::{self, NDJSON},
};

/// The minimum interval between messages; faster updates are not perceptible.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum interval between messages, which keeps ages current.
const MAX_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Local)
        .read("/bramble/board", get(node))
        .and_on(Target::Leader)
        .read("/bramble/cluster", get(cluster))
        .read("/bramble/events", get(events))
        .read("/bramble/state", get(state))
        .read("/bramble/vitals", get(sensor_readings))
}

/// `GET /bramble/board`: this node and its local view of the cluster.
async fn node(State(control): State<Arc<Control>>) -> Json<NodeReport> {
    let (running, paused, stopped) = containers::count(&control);
    let containers = running + paused + stopped;
    let facts = control.node.facts();
    Json(NodeReport {
        node: control.cluster.node.to_string(),
        hostname: facts.description.hostname.clone(),
        address: facts.address(),
        firmware_version: facts.description.engine_version.clone(),
        is_member: control.membership.state() == MembershipState::Member,
        standing: control.membership.state().into(),
        leader: (control.cluster.leader)().map(|leader| leader.to_string()),
        consensus: consensus(&control),
        containers,
        problems: facts.problems,
        profile: facts.boot.as_ref().and_then(|boot| boot.board.clone()),
        boot: facts.boot,
    })
}

fn consensus(control: &Control) -> Consensus {
    let leadership = control.cluster.leadership.borrow();
    let names = |nodes: &BTreeSet<NodeId>| -> Vec<String> {
        nodes.iter().map(ToString::to_string).collect()
    };
    Consensus {
        leader: leadership.leader.map(|leader| leader.to_string()),
        is_leader_here: leadership.is_leader_here,
        former_leader: leadership.former_leader.map(|leader| leader.to_string()),
        term: leadership.term,
        voters: names(&leadership.voters),
        reachable: names(&leadership.reachable),
        has_quorum: leadership.quorum_lost.is_none(),
        state_age_seconds: leadership.state_age().as_secs_f64(),
    }
}

/// `GET /bramble/cluster`
async fn cluster(State(control): State<Arc<Control>>) -> Json<ClusterOverview> {
    Json(overview(&control))
}

/// Summarizes the leader, nodes and running tasks.
fn overview(control: &Control) -> ClusterOverview {
    let state = control.cluster.state();
    let sensor_readings = (control.cluster.sensor_readings)();
    let leader = control.cluster.leadership.borrow().leader;
    let nodes = state.nodes().values().map(|node| NodeOverview {
        id: node.id.to_string(),
        hostname: node.description.hostname.clone(),
        addresses: node.description.addresses.iter().map(ToString::to_string).collect(),
        role: NodeRole::of(node, leader),
        pinned_role: node.spec.role.map(Into::into),
        availability: node.spec.availability.into(),
        state: node.status.state.into(),
        message: node.status.message.clone(),
        tasks_running: state.running_on(node.id),
        sensor_readings: sensor_readings.get(&node.id).map(readings),
    });
    let services = state.services().values().map(|service| {
        let replicas = state.replicas(service);
        ServiceOverview {
            id: service.id.to_string(),
            name: service.spec.name.clone(),
            running: replicas.running,
            desired: replicas.desired,
        }
    });
    ClusterOverview {
        id: state.cluster().map(|cluster| cluster.id.to_string()),
        bootstrapped_at: state.cluster().map(|cluster| rfc3339(cluster.created_at)),
        version: state.version().0,
        holds_updates: state.cluster().is_some_and(|cluster| cluster.spec.holds_updates),
        consensus: consensus(control),
        nodes: nodes.collect(),
        services: services.collect(),
    }
}

/// `GET /bramble/state`: all objects in Docker's format.
async fn state(State(control): State<Arc<Control>>) -> Response {
    bramble_threads::blocking(move || all_objects(&control).into_response()).await
}

fn all_objects(control: &Control) -> Json<Value> {
    let state = control.cluster.state();
    let leadership = control.cluster.leadership.borrow().clone();
    let nodes = state
        .nodes()
        .values()
        .map(|node| bramble_control::nodes::describe(&state, node, &leadership));
    let services = state.services().values().map(|service| Service {
        service_status: Some(ServiceStatus::of(&state, service)),
        ..Service::from_cluster(&state, service)
    });
    let tasks = state.tasks().values().map(|task| Task::from_cluster(&state, task));
    let images = state.images().values().map(|image| ImageSummary::from_cluster(image));
    Json(json!({
        "version": state.version().0,
        "cluster": state.cluster().map(Swarm::from_cluster),
        "nodes": nodes.collect::<Vec<_>>(),
        "services": services.collect::<Vec<_>>(),
        "tasks": tasks.collect::<Vec<_>>(),
        "images": images.collect::<Vec<_>>(),
    }))
}

/// `GET /bramble/vitals`: sensor readings by node.
async fn sensor_readings(State(control): State<Arc<Control>>) -> Json<BTreeMap<String, Readings>> {
    let sensor_readings = (control.cluster.sensor_readings)();
    Json(
        sensor_readings
            .iter()
            .map(|(node, sensor_readings)| (node.to_string(), readings(sensor_readings)))
            .collect(),
    )
}

/// `GET /bramble/events`: streams the overview as JSON lines, on each change and every second.
async fn events(State(control): State<Arc<Control>>) -> Response {
    let states = control.cluster.states.clone();
    let lines = stream::unfold((control, states, None), |(control, mut states, last)| async move {
        if let Some(last) = last {
            let remaining = MAX_INTERVAL.saturating_sub(Instant::elapsed(&last));
            // Both a state change and a timeout trigger the next message.
            let _ = tokio::time::timeout(remaining, states.changed()).await;
            tokio::time::sleep(MIN_INTERVAL.saturating_sub(Instant::elapsed(&last))).await;
        }
        states.borrow_and_update();
        let line = streams::line(&json!(overview(&control)));
        Some((line, (control, states, Some(Instant::now()))))
    });
    streams::respond(NDJSON, lines)
}

#[cfg(test)]
mod tests;
