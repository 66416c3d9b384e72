//! Checks that the service behind each route listens on the route's port.
//!
//! A task that has once listened is not checked again, so a working cluster sends no requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{ClusterState, ContainerId, Task, TaskId, ingress::Route};
use bramble_containers::{ContainerState, tcp_listeners};
use bramble_planner::problems::{About, ClosedRoute, Warning};
use futures_util::FutureExt;
use tokio::time::{sleep, timeout};

use crate::{Control, ControlError, leader_loop, peer};

/// The route of [`local`], below which the task's ID follows.
pub const ROUTE: &str = "/bramble/listeners";
/// How long a running task may take to open its port.
const START_TIME: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Leaves room for the leader's other warnings.
const WARNINGS_MAX: usize = 4;

/// The TCP ports on which a task of this node accepts other hosts; `None` unless it runs.
pub async fn local(control: &Control, task: TaskId) -> Option<BTreeSet<u16>> {
    let containers = Arc::clone(&control.engine.supervisor().containers().borrow());
    let ContainerState::Running { pid, .. } = containers.get(&ContainerId::from(task))?.state
    else {
        return None;
    };
    let listeners = bramble_threads::blocking(move || tcp_listeners(pid)).await.into_iter();
    let reachable = listeners.filter(|address| !address.ip().to_canonical().is_loopback());
    Some(reachable.map(|address| address.port()).collect())
}

/// Reports the routes to closed ports while this node leads.
///
/// # Errors
/// If the manager stops.
pub async fn run(
    control: Arc<Control>,
    warn: impl Fn(Vec<Warning>) + Sync,
) -> Result<!, ControlError> {
    let fail = |texts| warn(Warning::plain(texts));
    leader_loop::run(&control.cluster, "routes", &fail, || lead(&control, &warn).boxed()).await
}

async fn lead(control: &Control, warn: &(impl Fn(Vec<Warning>) + Sync)) -> Result<!, ControlError> {
    let mut states = control.cluster.states.clone();
    let mut open = BTreeMap::<TaskId, BTreeSet<u16>>::new();
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        open.retain(|id, _| state.task(*id).is_some_and(|task| state.runs(task)));
        let mut warnings = Vec::new();
        let mut is_settled = true;
        for route in state.routes() {
            let Some(task) = oldest_task(&state, &route) else { continue };
            if open.get(&task.id).is_some_and(|ports| ports.contains(&route.port)) {
                continue;
            }
            is_settled = false;
            if (control.cluster.now)().since(task.status.since) >= START_TIME {
                // Without an answer, the last one stands.
                open.extend(ask(control, task).await.map(|ports| (task.id, ports)));
                warnings.extend(open.get(&task.id).and_then(|ports| warning(&route, task, ports)));
            }
        }
        drop(state);
        warnings.truncate(WARNINGS_MAX);
        warn(warnings);
        sleep(POLL_INTERVAL).await;
        let pause = if is_settled { Duration::MAX } else { Duration::ZERO };
        timeout(pause, states.changed()).await.unwrap_or(Ok(()))?;
    }
}

fn oldest_task<'a>(state: &'a ClusterState, route: &Route) -> Option<&'a Task> {
    let running = state.tasks_of(route.service).filter(|task| state.runs(task));
    running.map(|task| &**task).min_by_key(|task| task.status.since)
}

async fn ask(control: &Control, task: &Task) -> Option<BTreeSet<u16>> {
    match task.node? {
        node if node == control.cluster.node => local(control, task.id).await,
        node => peer::query_one(control, node, &format!("{ROUTE}/{}", task.id)).await?,
    }
}

fn warning(route: &Route, task: &Task, ports: &BTreeSet<u16>) -> Option<Warning> {
    if ports.contains(&route.port) {
        return None;
    }
    let others = match Vec::from_iter(ports.iter().map(u16::to_string)).join(", ") {
        listed if listed.is_empty() => {
            "it may still be starting, or listen only on localhost".to_owned()
        }
        listed => format!("it listens on {listed}"),
    };
    let text =
        format!("service {} does not listen on port {}; {others}", task.service_name, route.port);
    let open_port = ports.first().copied().filter(|_| ports.len() == 1);
    Some(About::Route(ClosedRoute { host: route.host.clone(), open_port }).warning(text))
}
