//! Renders the live view.

use std::collections::{BTreeMap, BTreeSet};

use bramble_api_types::{
    live::{self as json, Port, Update},
    node::NodeRole,
    problem::ProblemKind,
    service::STACK_LABEL,
};
use bramble_cluster::{
    ClusterState, Node, NodeId, PROBLEMS_LABEL, PublishMode, SCHEDULE_LABEL, Service, Slot, Task,
    shared_folder::SHARED_FOLDER_LABEL,
};
use bramble_planner::{
    node::is_plain_exit,
    problems::{failed_update_task, is_failover},
    waits::{self, TaskWait},
};
use serde::Serialize;

use crate::{
    Control, health,
    live_view::View,
    nodes::{self, readings},
};

/// The current view. Unchanged objects share their text with `before`.
pub(super) fn render(before: &View, control: &Control) -> View {
    let state = control.cluster.state();
    let leader = control.cluster.leadership.borrow().leader;
    let mut objects = BTreeMap::new();
    let mut put = |key: String, text: String| {
        let known = before.objects.get(&key).filter(|known| ***known == *text);
        let text = known.cloned().unwrap_or_else(|| text.into());
        objects.insert(key, text);
    };
    let now = (control.cluster.now)();
    let (mut problems, conditions) =
        (health::problems(&state, now), health::conditions(control, &state));
    let affected =
        BTreeSet::from_iter(conditions.iter().flat_map(|it| it.subjects()).map(|it| &it.id));
    for problem in problems.iter_mut().filter(|problem| problem.kind == ProblemKind::Degraded) {
        problem.is_starting = !affected.contains(&problem.id);
    }
    let (problems, conditions) = (Some(problems), Some(conditions));
    let time_zone = state.settings().get(bramble_cluster::settings::TIME_ZONE).map(str::to_owned);
    put(
        "cluster ".to_owned(),
        text(&json::Cluster { has_quorum: leader.is_some(), problems, conditions, time_zone }),
    );
    for node in state.nodes().values() {
        put(format!("board {}", node.id), text(&of_node(node, leader)));
    }
    for pending in nodes::pending::list(control) {
        put(format!("applicant {}", pending.id), text(&pending));
    }
    for (node, sensor_readings) in (control.cluster.sensor_readings)() {
        put(format!("readings {node}"), text(&readings(&sensor_readings)));
    }
    let mut urls = bramble_planner::ingress::urls(&state);
    for service in state.services().values() {
        let urls = urls.remove(&service.id).unwrap_or_default();
        put(format!("service {}", service.id), text(&of_service(&state, service, urls)));
    }
    let waits = waits::of_cluster(&state, now);
    for task in state.tasks().values() {
        put(format!("task {}", task.id), text(&of_task(&state, task, waits.get(&task.id))));
    }
    View { at: now.as_millis(), objects }
}

fn text(object: &impl Serialize) -> String {
    serde_json::json!(object).to_string()
}

fn of_node(node: &Node, leader: Option<NodeId>) -> json::Node {
    let description = &node.description;
    json::Node {
        id: node.id.to_string(),
        name: description.hostname.clone(),
        role: NodeRole::of(node, leader),
        availability: node.spec.availability.into(),
        state: node.status.state.into(),
        since: node.status.since.as_millis(),
        message: node.status.message.clone(),
        has_left: node.has_left,
        addresses: description.addresses.iter().map(|it| it.ip().to_string()).collect(),
        architecture: description.platform.architecture.clone(),
        version: description.engine_version.clone(),
        problems: description.engine_labels.get(PROBLEMS_LABEL).cloned(),
    }
}

fn of_service(state: &ClusterState, service: &Service, urls: Vec<String>) -> json::Service {
    let (spec, replicas) = (&service.spec, state.replicas(service));
    let ports = service.endpoint.ports.iter().map(|port| Port {
        published: port.published,
        target: port.target,
        protocol: port.protocol.into(),
    });
    let host_ports = service.endpoint.ports.iter().filter(|port| port.mode == PublishMode::Host);
    let stack = spec.stack().and_then(|name| state.stacks().get(name));
    json::Service {
        id: service.id.to_string(),
        name: spec.name.clone(),
        stack: spec.labels.get(STACK_LABEL).cloned(),
        image: spec.task.container.image.name.clone(),
        mode: spec.mode.name().into(),
        running: replicas.running,
        desired: replicas.desired,
        completed: replicas.completed,
        ports: ports.collect(),
        update: service.update_status.as_ref().map(|update| Update {
            state: update.state.into(),
            message: update.message.clone(),
            failed_task: failed_update_task(state, service).map(|task| task.id.to_string()),
        }),
        can_roll_back: service.previous_spec.is_some(),
        version: service.version.0,
        stack_revision: stack.and_then(|stack| stack.revisions.last()).map(|it| it.number),
        is_stopped: service.is_stopped,
        schedule: spec.labels.get(SCHEDULE_LABEL).cloned(),
        host_ports: host_ports.map(|port| port.published).collect(),
        urls,
        is_proxy: service.id == bramble_cluster::ingress::PROXY_SERVICE,
        shared_folder: service.spec.labels.get(SHARED_FOLDER_LABEL).cloned(),
    }
}

fn of_task(state: &ClusterState, task: &Task, wait: Option<&TaskWait>) -> json::Task {
    json::Task {
        id: task.id.to_string(),
        service: task.service.to_string(),
        name: task.service_name.clone(),
        slot: match task.slot {
            Slot::Replica(number) => number.to_string(),
            Slot::Node(node) => node.to_string(),
        },
        board: task.node.map(|node| node.to_string()),
        state: task.status.state.into(),
        desired: task.desired.into(),
        since: task.status.since.as_millis(),
        message: task.status.message.to_string(),
        error: task.status.error.to_string(),
        exit_code: task.status.exit_code,
        wait: wait.copied().map(health::present_wait),
        is_plain_exit: is_plain_exit(&task.status),
        is_failover: is_failover(state, task),
        created: task.created.0,
        created_at: task.created_at.as_millis(),
        cause: task.cause.into(),
    }
}
