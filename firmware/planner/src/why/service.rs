//! Explains a service's state.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    ClusterState, DesiredState, Replicas, Schedule, Service, ServiceMode, Slot, Task, TaskState,
    Timestamp, UpdateState, counted,
};

use super::{
    Explanation, Fact, before, display_name, fact,
    task::{rejection_reasons, status_summary},
    text::{cause_suffix, format_duration},
};
use crate::{
    health::{self, Kind},
    ingress::{self, RouteState},
    session_view::SessionView,
    view::{Group, NodeInfo, View},
};

/// The maximum number of tasks that are listed by name for each node.
const MAX_LISTED_TASKS: usize = 4;

/// Explains why a service is or is not running.
pub fn why_service(state: &ClusterState, now: Timestamp, service: &Service) -> Explanation {
    let sessions = SessionView::default();
    let view = View::new(state, &sessions, &BTreeMap::new(), now);
    let name = service.spec.name.clone();
    let mut slots = Slots::of(&view, service);
    let replicas = state.replicas(service);
    let is_running = replicas.running >= replicas.desired && slots.issues.is_empty();
    let problems = health::of_service(state, now, service);
    let crash =
        problems.iter().find(|it| matches!(it.kind, Kind::CrashLoop | Kind::RestartsExhausted));
    let persistent =
        problems.iter().find(|problem| matches!(problem.kind, Kind::TaskFailed | Kind::DataAtRisk));
    let stopped = service
        .update_status
        .as_ref()
        .filter(|status| matches!(status.state, UpdateState::Paused | UpdateState::RollbackPaused));
    let (is_fine, answer) = if let Some(stack) = service.spec.stack().filter(|_| service.is_stopped)
    {
        (true, format!("{name} is stopped: start it with `bramble stack start {stack}`."))
    } else if service.is_held || (service.is_gated && crash.is_none()) {
        let condition = match service.is_held {
            true => "stopped while its data is restored or copied",
            false => "closed to clients while its update is tried",
        };
        (true, format!("{name} is {condition}: see `bramble operation ls`."))
    } else if let Some(status) = stopped {
        let (message, summary) = (cause_suffix(&status.message), replica_summary(replicas, &name));
        (false, format!("The update of {name} is paused{message}. {summary}"))
    } else if let Some(problem) = crash {
        (false, format!("{name} {}.", problem.text))
    } else if let Some(problem) = persistent.filter(|_| slots.issues.is_empty()) {
        (false, format!("{name} {}.", problem.text))
    } else if service.spec.mode.is_job() {
        (slots.issues.is_empty(), job(&view, service, replicas.completed, replicas.running))
    } else if let Some(stack) =
        service.spec.stack().filter(|_| is_running && service.has_stopped_slot())
    {
        let stopped = counted(service.stopped_slots.len(), "stopped replica");
        (true, format!("{name} has {stopped}: start it with `bramble stack start {stack}`."))
    } else if replicas.desired == 0 {
        let is_global = service.spec.mode.is_global();
        let why = if is_global { "no node is eligible" } else { "it is scaled to 0" };
        (!is_global, format!("{name} has no tasks: {why}."))
    } else if is_running {
        let tasks = counted(replicas.desired, "task");
        (true, format!("{name} is running normally: {} of {tasks}.", replicas.running))
    } else if problems.is_empty() && slots.issues.is_empty() {
        let completed = counted(replicas.desired - replicas.running, "task");
        let cause = "Its restart policy does not restart a task that exits with status 0";
        (true, format!("{} {completed} completed. {cause}.", replica_summary(replicas, &name)))
    } else {
        let issue = (!slots.issues.is_empty()).then(|| slots.issues.remove(0));
        let why = issue.map(|fact| format!(" {} {}.", fact.about, fact.text));
        (false, format!("{}{}", replica_summary(replicas, &name), why.unwrap_or_default()))
    };
    let mut facts = slots.issues;
    facts.extend(slots.running.into_iter().map(|(node_info, tasks)| {
        let text = match tasks.len() {
            ..=MAX_LISTED_TASKS => format!("runs {}", tasks.join(", ")),
            number => format!("runs {number} tasks"),
        };
        fact(node_info, text)
    }));
    if facts.is_empty() && replicas.desired == 0 && service.spec.mode.is_global() {
        facts = refusals(&view, service);
    }
    facts.extend(node_warnings(state, service));
    let explanation = Explanation { name, answer, is_fine: is_fine && problems.is_empty(), facts };
    with_routes(state, service, explanation)
}

/// Adds the service's ingress routes.
fn with_routes(state: &ClusterState, service: &Service, mut why: Explanation) -> Explanation {
    let routes = if service.spec.has_route_labels() { state.routes() } else { Vec::new() };
    for route in routes.iter().filter(|route| route.service == service.id) {
        let (condition, reason) = ingress::route_state(state, route);
        why.is_fine &= !matches!(condition, RouteState::Blocked | RouteState::Unavailable);
        let text = match condition {
            RouteState::Ready => format!("is routed to port {}", route.port),
            _ => format!("is {}: {reason}", condition.name()),
        };
        why.facts.push(fact(ingress::url(state, route), text));
    }
    why
}

/// The warnings of the nodes that run a service, such as a failed backup of its volume.
fn node_warnings(state: &ClusterState, service: &Service) -> Vec<Fact> {
    let tasks = state.tasks_of(service.id).filter(|task| task.desired == DesiredState::Running);
    let nodes: BTreeSet<_> = tasks.filter_map(|task| task.node).collect();
    let problems = nodes.into_iter().filter_map(|node| health::of_node(state.node(node)?));
    problems.filter(|it| it.kind == Kind::NodeWarning).map(|it| fact(it.name, it.text)).collect()
}

/// The status of a service's slots.
#[derive(Default)]
struct Slots {
    issues: Vec<Fact>,
    /// The running tasks, by node name.
    running: BTreeMap<String, Vec<String>>,
}

impl Slots {
    fn of(view: &View<'_>, service: &Service) -> Self {
        let mut slots = Self::default();
        for tasks in Group::of_service(view.state, service.id).active_slots() {
            let claim = tasks.iter().rev().find(|task| task.desired == DesiredState::Running);
            let Some(task) = claim else { continue };
            let name = display_name(task);
            let status_summary = status_summary(view, task);
            if status_summary.is_fine && task.status.state == TaskState::Running {
                let node_info = view.node_of(task).map_or("", NodeInfo::name);
                slots.running.entry(node_info.to_owned()).or_default().push(name);
            } else if !status_summary.is_fine {
                let text = format!("{}{}", status_summary.text, last_failure(view, task));
                slots.issues.push(fact(name, text));
            }
        }
        slots
    }
}

/// The predecessor's error, for a task that is not running yet.
fn last_failure(view: &View<'_>, task: &Task) -> String {
    let is_unexplained = task.status.error.is_empty() && task.status.state != TaskState::Running;
    let before = before(view.state, task).filter(|_| is_unexplained);
    let error = before.map(|before| cause_suffix(&before.status.error)).unwrap_or_default();
    if error.is_empty() { error } else { format!("; the previous task exited{error}") }
}

fn replica_summary(replicas: Replicas, name: &str) -> String {
    format!("{name} has {} of {} running.", replicas.running, counted(replicas.desired, "task"))
}

/// Describes a job's status.
fn job(view: &View<'_>, service: &Service, completed: usize, running: usize) -> String {
    let (name, next) =
        (&service.spec.name, Schedule::of_job(&service.spec.labels, view.state.settings()));
    let next =
        next.and_then(|schedule| schedule.next(service.updated_at).max(schedule.next(view.now)));
    let next = next.map(|at| format!(" It runs again in {}.", format_duration(at.since(view.now))));
    let desired = match service.spec.mode {
        ServiceMode::ReplicatedJob { completions, .. } => format!(" of {completions}"),
        _ => String::new(),
    };
    let next = next.unwrap_or_default();
    format!("{name} is a job: {completed}{desired} completed, {running} running.{next}")
}

/// Why no node has a task of a global service.
fn refusals(view: &View<'_>, service: &Service) -> Vec<Fact> {
    let refused = view.nodes.iter().filter_map(|node_info| {
        let slot = Slot::Node(node_info.node.id);
        let mut found = rejection_reasons(view, service, slot);
        let (_, rejection) = found.find(|(candidate, _)| candidate.node.id == node_info.node.id)?;
        Some(fact(node_info.name(), rejection?))
    });
    refused.collect()
}
