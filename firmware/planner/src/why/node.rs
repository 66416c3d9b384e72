//! Explains a node's state and its tasks.

use std::collections::BTreeMap;

use bramble_cluster::{
    Availability, ClusterState, DRAINED_LABEL, DesiredState, Node, NodeState, Role, Timestamp,
    counted,
};

use super::{
    Explanation, display_name, fact,
    task::status_summary,
    text::{cause_suffix, format_duration},
};
use crate::{health, session_view::SessionView, timing::REBALANCE_AFTER, view::View};

/// Explains whether a node accepts tasks, and the effect on its current ones.
pub fn why_node(state: &ClusterState, now: Timestamp, node: &Node) -> Explanation {
    let sessions = SessionView::default();
    let view = View::new(state, &sessions, &BTreeMap::new(), now);
    let name = node.description.hostname.clone();
    let elapsed = format_duration(now.since(node.status.since));
    let message = cause_suffix(&node.status.message);
    let running = state.running_on(node.id);
    let tasks = counted(running, "task");
    let (is_fine, answer) = match (node.status.state, node.spec.availability) {
        _ if node.has_left => {
            (false, format!("{name} has left the cluster; remove it with `docker node rm {name}`."))
        }
        (NodeState::Down, _) => (false, format!("{name} has been down for {elapsed}{message}.")),
        (NodeState::Unknown, _) => {
            (false, format!("{name} has joined but has not sent a heartbeat yet."))
        }
        _ if node.description.is_witness => (
            true,
            format!(
                "{name} is a witness: it runs no tasks, and votes when two or more nodes need another voter."
            ),
        ),
        (_, Availability::Drain) if node.spec.labels.contains_key(DRAINED_LABEL) => {
            (true, format!("{name} is drained for an OS update and runs {tasks}."))
        }
        (_, Availability::Drain) => {
            (true, format!("{name} is drained: its tasks move to other nodes. It runs {tasks}."))
        }
        (_, Availability::Pause) => {
            (true, format!("{name} is paused: it accepts no new tasks. It runs {tasks}."))
        }
        (_, Availability::Active) => (true, format!("{name} is active and runs {tasks}.")),
    };
    let mut facts = Vec::new();
    let problems = health::warnings(node);
    let has_problems = problems.is_some();
    facts.extend(problems.map(|problems| fact(&name, problems)));
    let is_new = node.status.state == NodeState::Ready && now < node.status.since + REBALANCE_AFTER;
    if is_new && node.spec.availability == Availability::Active {
        let text = "became ready recently: tasks will be rebalanced to it one at a time";
        facts.push(fact(&name, text));
    }
    facts.push(fact(&name, describe_role(state, node)));
    let claims = state.tasks_on(node.id).filter(|task| task.desired == DesiredState::Running);
    for task in claims {
        let status_summary = status_summary(&view, task);
        if !status_summary.is_fine {
            facts.push(fact(display_name(task), status_summary.text));
        }
    }
    Explanation { name, answer, is_fine: is_fine && !has_problems, facts }
}

/// Explains why a node is or is not a voter.
fn describe_role(state: &ClusterState, node: &Node) -> String {
    let managers = state.nodes().values().filter(|node| node.role == Role::Manager).count();
    let suffix = if node.spec.role.is_some() { " (set manually)" } else { "" };
    let nodes = counted(state.nodes().len(), "node");
    match node.role {
        Role::Manager => {
            format!("is a manager{suffix}: the voters are {managers} of {nodes}")
        }
        Role::Worker => format!("is a worker{suffix}: the voters are {managers} of {nodes}"),
    }
}
