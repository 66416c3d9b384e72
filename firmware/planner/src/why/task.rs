//! Explains a task's state.

use std::collections::BTreeMap;

use bramble_cluster::{
    Availability, ClusterState, DesiredState, NodeState, Service, Slot, Task, TaskCause, TaskState,
    Timestamp,
};

use super::{
    Explanation, Fact, before, display_name, fact,
    text::{cause_suffix, format_duration},
};
use crate::{
    health::{CrashLoop, crash_loop},
    orchestrator::restart,
    scheduler::{colocation::Links, filter::Demand, task_counts::TaskCounts},
    session_view::SessionView,
    view::{NodeInfo, View},
    volumes::{data_name, handover, location::Locator},
};

/// Explains a task's placement, wait or failure.
pub fn why_task(state: &ClusterState, now: Timestamp, task: &Task) -> Explanation {
    let sessions = SessionView::default();
    let view = View::new(state, &sessions, &BTreeMap::new(), now);
    let name = display_name(task);
    let status_summary = status_summary(&view, task);
    let mut facts = Vec::new();
    facts.extend(origin(&view, task).map(|text| fact(&name, text)));
    let is_current = task.desired == DesiredState::Running && !task.status.state.is_terminal();
    if let Some(service) = state.service(task.service).filter(|_| is_current) {
        facts.extend(placement_facts(&view, service, task));
    }
    let answer = format!("{name} {}.", status_summary.text);
    Explanation { name, answer, is_fine: status_summary.is_fine, facts }
}

/// A task's status summary.
pub(super) struct StatusSummary {
    pub(super) is_fine: bool,
    /// The description, such as `runs on pi-1 for 4 min`.
    pub(super) text: String,
}

/// Describes a task's status and what it waits for.
pub(super) fn status_summary(view: &View<'_>, task: &Task) -> StatusSummary {
    let status = &task.status;
    let node_info = view.node_of(task);
    let host = node_info.map_or("a removed node", NodeInfo::name);
    let (elapsed, error) =
        (format_duration(view.now.since(status.since)), cause_suffix(&status.error));
    let is_desired = task.desired == DesiredState::Running;
    let is_down = node_info.is_some_and(|node_info| node_info.state == NodeState::Down);
    let (is_fine, text) = match status.state {
        state if state.is_terminal() => return describe_exit(view, task, host),
        _ if is_down && !is_desired => (true, format!("was on {host}, which is down")),
        _ if is_down => (false, describe_unreplaced(view, task, host)),
        _ if !is_desired => (true, format!("is about to stop on {host}")),
        TaskState::Running => match crash_loop(view.state, view.now, task) {
            Some(CrashLoop { text, .. }) => {
                (false, format!("restarted on {host} {elapsed} ago and {text}"))
            }
            None => (true, format!("has been running on {host} for {elapsed}")),
        },
        TaskState::New | TaskState::Pending if status.error.is_empty() => {
            (false, "is waiting to be scheduled".to_owned())
        }
        TaskState::New | TaskState::Pending => (false, format!("is pending{error}")),
        _ => {
            let verb = match status.message.as_str() {
                "" => "has been waiting to start",
                "preparing" => "has been preparing",
                "starting" => "has been starting",
                _ => "has not been ready",
            };
            let mut volumes = view.state.volumes().of_task(task).filter_map(|(_, volume)| volume);
            let wait = volumes.find_map(|volume| view.state.replication_wait(volume));
            let wait = wait.or_else(|| handover::explain_wait(view.state, task));
            (false, wait.unwrap_or_else(|| format!("{verb} on {host} for {elapsed}{error}")))
        }
    };
    StatusSummary { is_fine, text }
}

/// Why a task on a lost node was not replaced.
fn describe_unreplaced(view: &View<'_>, task: &Task, host: &str) -> String {
    let mut volumes = view.state.volumes().of_task(task).filter_map(|(_, volume)| volume);
    let outage = volumes.find_map(|volume| view.state.volume_outage(volume));
    if let Some(outage) = outage.filter(|_| view.state.is_kept_by_volume(task)) {
        return outage;
    }
    let volume = data_name(view.state, task).filter(|_| view.state.is_kept_by_volume(task));
    match (volume, task.slot) {
        (Some(volume), _) => format!("waits for {host}, which is down and has its volume {volume}"),
        (None, Slot::Node(_)) => {
            format!("is on {host}, which is down, and resumes when that node returns")
        }
        (None, Slot::Replica(_)) => {
            format!("is on {host}, which is down: another task will replace it")
        }
    }
}

/// Describes how a task ended, and whether it will be replaced.
fn describe_exit(view: &View<'_>, task: &Task, host: &str) -> StatusSummary {
    let status = &task.status;
    let is_success = matches!(status.state, TaskState::Complete | TaskState::Shutdown);
    let verb = match status.state {
        TaskState::Complete => "completed on",
        TaskState::Shutdown => "was stopped on",
        TaskState::Rejected => "was rejected by",
        TaskState::Orphaned => "was orphaned on",
        _ => "failed on",
    };
    let error = cause_suffix(&status.error);
    let next = if task.desired != DesiredState::Running {
        String::new()
    } else if let Some(at) = restart::next_at(task) {
        let wait = at.since(view.now);
        let delay =
            if wait.is_zero() { "now".to_owned() } else { format!("in {}", format_duration(wait)) };
        format!("; a replacement starts {delay}")
    } else if is_success {
        String::new()
    } else {
        "; its restart policy allows no restart".to_owned()
    };
    if let Some(CrashLoop { text, .. }) = crash_loop(view.state, view.now, task) {
        return StatusSummary {
            is_fine: false,
            text: format!("exited on {host} and {text}{next}"),
        };
    }
    StatusSummary { is_fine: is_success, text: format!("{verb} {host}{error}{next}") }
}

/// Why the task was created, unless its slot was new.
fn origin(view: &View<'_>, task: &Task) -> Option<String> {
    let before = before(view.state, task);
    let from = before.and_then(|before| view.node_of(before));
    let name = from.map_or("another node", NodeInfo::name);
    Some(match task.cause {
        TaskCause::Created => return None,
        TaskCause::Updated => format!("was recreated because {} was updated", task.service_name),
        TaskCause::Balanced => format!("moved from {name} to rebalance the cluster"),
        TaskCause::Moved => {
            format!("moved from {name}{}", from.map(eviction_reason).unwrap_or_default())
        }
        TaskCause::Restarted => {
            let error = before.map(|before| cause_suffix(&before.status.error)).unwrap_or_default();
            let in_a_row = match task.restarts.in_a_row {
                0 | 1 => String::new(),
                number => format!(" ({number} in a row)"),
            };
            format!("replaces a task that exited on {name}{in_a_row}{error}")
        }
    })
}

/// Why tasks leave a node, if the state still shows it.
fn eviction_reason(node_info: &NodeInfo<'_>) -> String {
    let node = node_info.node;
    match (node_info.state, node.spec.availability) {
        _ if node.has_left => ", which left the cluster".to_owned(),
        (NodeState::Down, _) => format!(", which is down{}", cause_suffix(&node.status.message)),
        (_, Availability::Drain) => ", which is drained".to_owned(),
        _ => ", which was unavailable at the time".to_owned(),
    }
}

/// Why a task is on its node, and whether the other nodes could run it.
fn placement_facts(view: &View<'_>, service: &Service, task: &Task) -> Vec<Fact> {
    let own = view.node_of(task);
    if let (Slot::Node(_), Some(node_info)) = (task.slot, own) {
        let text = format!("runs one task of {}, like every eligible node", service.spec.name);
        return vec![fact(node_info.name(), text)];
    }
    let (state, spec, slot) = (view.state, &*task.spec, task.slot);
    let locator = Locator { state, volumes: state.volumes(), service, spec, slot };
    if own.is_none() && locator.locate(view.now).is_err() {
        // No node can take it, and its error already gives the reason.
        return Vec::new();
    }
    let mut facts = Vec::new();
    let mut eligible = 0;
    // A slot that is pinned by a volume or is global has only one candidate.
    let pinned_node = match task.slot {
        Slot::Node(node) => Some(node),
        Slot::Replica(_) => view.state.required_node(service, task.slot).map(|node| node.id),
    };
    let others = rejection_reasons(view, service, task.slot).filter(|(node_info, _)| {
        Some(node_info.node.id) != task.node
            && pinned_node.is_none_or(|pinned_node| pinned_node == node_info.node.id)
    });
    for (node_info, rejection) in others {
        eligible += usize::from(rejection.is_none());
        let text = rejection.unwrap_or_else(|| "is also eligible".to_owned());
        facts.push(fact(node_info.name(), text));
    }
    let Some(node_info) = own else { return facts };
    let volume = data_name(view.state, task);
    let preferences = &service.spec.task.placement.preferences;
    let is_replicated =
        state.volumes().of_task(task).all(|(_, it)| it.is_some_and(|it| it.replication.is_some()));
    let text = match (volume, preferences.first()) {
        (Some(volume), _) if is_replicated => {
            format!("has the primary copy of its volume {volume}")
        }
        (Some(volume), _) if view.state.is_kept_by_volume(task) => {
            format!("has its volume {volume}, so the task stays there")
        }
        _ if eligible == 0 && view.nodes.len() > 1 => {
            "is currently the only eligible node".to_owned()
        }
        _ if Links::of(state).members().contains_key(&service.id) => {
            "was best for it and its colocated services".to_owned()
        }
        (_, Some(preference)) => format!(
            "was best for spreading {} by {}, and then by the number of tasks",
            service.spec.name, preference.attribute
        ),
        _ => "was the least loaded eligible node at the time".to_owned(),
    };
    facts.insert(0, fact(node_info.name(), text));
    facts
}

/// Each node's reason to reject another task for a slot; `None` if it fits.
pub(super) fn rejection_reasons<'v, 'a>(
    view: &'v View<'a>,
    service: &'v Service,
    slot: Slot,
) -> impl Iterator<Item = (&'v NodeInfo<'a>, Option<String>)> {
    let counts = TaskCounts::of(view, service);
    let demand = Demand::new(view, service, &service.spec.task, slot, &counts);
    let nodes = view.nodes.iter().enumerate();
    nodes.map(move |(index, node_info)| {
        (node_info, demand.rejection_reason(&view.nodes, index, &counts))
    })
}
