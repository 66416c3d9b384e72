//! Derives events from the difference between two cluster states.

use bramble_cluster::{
    Change, Changes, ClusterState, Node, NodeId, NodeState, Slot, Task, TaskState,
};
use serde::Serialize;

/// The payload of `bramble/cluster/<id>/event`. Nodes are given by hostname.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum Event {
    /// A node is down.
    BoardDown { board: String, reason: String },
    /// A node became Ready, for the first time or again.
    BoardReady { board: String },
    /// Another node is the leader.
    LeaderChanged { board: String },
    /// A task replaced one on another node. A global service has no `slot`.
    TaskMoved { service: String, slot: Option<u32>, from: String, to: String },
    /// A task failed or was rejected.
    TaskFailed { service: String, board: String, error: String },
}

impl Event {
    /// The event names used in payloads.
    pub(crate) const NAMES: [&str; 5] =
        ["board_down", "board_ready", "leader_changed", "task_moved", "task_failed"];
}

/// The events between `before` and `after`, node events first.
pub(crate) fn events_between(before: &ClusterState, after: &ClusterState) -> Vec<Event> {
    let changes = Changes::between(before, after);
    let nodes = changes.nodes.iter().filter_map(of_node);
    nodes.chain(changes.tasks.iter().filter_map(|change| of_task(after, change))).collect()
}

fn of_node(change: &Change<'_, Node>) -> Option<Event> {
    let node = change.object();
    let board = node.description.hostname.clone();
    match change.became(|node| node.status.state)? {
        NodeState::Down => Some(Event::BoardDown { board, reason: node.status.message.clone() }),
        NodeState::Ready => Some(Event::BoardReady { board }),
        NodeState::Unknown => None,
    }
}

fn of_task(state: &ClusterState, change: &Change<'_, Task>) -> Option<Event> {
    let task = change.object();
    let service = task.service_name.clone();
    let board = node_name(state, task.node);
    match change.became(|task| task.status.state)? {
        TaskState::Failed | TaskState::Rejected => {
            Some(Event::TaskFailed { service, board, error: task.status.error.to_string() })
        }
        TaskState::Running => {
            let predecessor = predecessor(state, task).filter(|other| other.node != task.node)?;
            let slot = match task.slot {
                Slot::Replica(number) => Some(number),
                Slot::Node(_) => None,
            };
            let from = node_name(state, predecessor.node);
            Some(Event::TaskMoved { service, slot, from, to: board })
        }
        _ => None,
    }
}

/// The task that filled the slot before `task`: the latest earlier one, preferring those that ran.
fn predecessor<'state>(state: &'state ClusterState, task: &Task) -> Option<&'state Task> {
    let others = state.tasks_in(task.service, task.slot).map(AsRef::as_ref);
    let is_earlier = |other: &&Task| {
        other.id != task.id && other.created <= task.created && other.node.is_some()
    };
    others.filter(is_earlier).max_by_key(|other| (other.started_at.is_some(), other.created))
}

pub(crate) fn node_name(state: &ClusterState, node: Option<NodeId>) -> String {
    match node.map(|id| (id, state.nodes().get(&id))) {
        Some((_, Some(node))) => node.description.hostname.clone(),
        Some((id, None)) => id.to_string(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn payloads_keep_their_released_form() {
        let text = str::to_owned;
        let events = [
            Event::BoardDown { board: text("a"), reason: text("r") },
            Event::BoardReady { board: text("a") },
            Event::LeaderChanged { board: text("a") },
            Event::TaskMoved { service: text("s"), slot: None, from: text("a"), to: text("b") },
            Event::TaskFailed { service: text("s"), board: text("a"), error: text("e") },
        ];
        let expected = [
            r#"{"board":"a","event":"board_down","reason":"r"}"#,
            r#"{"board":"a","event":"board_ready"}"#,
            r#"{"board":"a","event":"leader_changed"}"#,
            r#"{"event":"task_moved","from":"a","service":"s","slot":null,"to":"b"}"#,
            r#"{"board":"a","error":"e","event":"task_failed","service":"s"}"#,
        ];
        assert_eq!(events.each_ref().map(|event| json!(event).to_string()), expected);
        assert_eq!(events.map(|event| json!(event)["event"].clone()), Event::NAMES);
    }
}
