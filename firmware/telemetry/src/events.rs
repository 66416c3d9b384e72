//! Derives events from the difference between two cluster states.

use std::collections::VecDeque;

use bramble_api_types::json::rfc3339;
use bramble_cluster::{
    Change, Changes, ClusterState, Node, NodeId, NodeState, Slot, Task, TaskState, Timestamp,
};
use serde::Serialize;

/// How many events the retained list keeps.
const RECENT_MAX: usize = 50;

/// The payload of `bramble/cluster/<id>/event`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Occurrence {
    #[serde(flatten)]
    event: Event,
    /// The same for every report of one event, whichever leader makes it.
    id: String,
    time: String,
    /// The ID of `board`, or of `to`.
    #[serde(rename = "board_id")]
    node_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_id: Option<String>,
}

/// The payload of `bramble/cluster/<id>/events`, oldest first. It is retained, for subscribers that
/// were not connected, as when the lost node ran the broker.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Recent {
    events: VecDeque<Occurrence>,
}

impl Recent {
    /// The list with which a leader begins. The state remembers only the losses that still last.
    pub(crate) fn at_election(state: &ClusterState) -> Self {
        let down = state.nodes().values().filter(|node| node.status.state == NodeState::Down);
        let mut events = Vec::from_iter(down.filter_map(|node| of_node(node)));
        events.sort_by(|one, other| one.time.cmp(&other.time));
        Self { events: events.into() }
    }

    /// Adds an event. A crash loop must not push out the loss of a node, so tasks' events go first.
    pub(crate) fn push(&mut self, occurrence: Occurrence) {
        self.events.push_back(occurrence);
        if self.events.len() > RECENT_MAX {
            let oldest = self.events.iter().position(|old| old.service_id.is_some());
            self.events.remove(oldest.unwrap_or(0));
        }
    }
}

impl Occurrence {
    fn at_node(event: Event, node: NodeId, at: Timestamp) -> Self {
        let id = format!("{node}-{}", at.as_millis());
        Self { event, id, time: rfc3339(at), node_id: Some(node.to_string()), service_id: None }
    }

    /// The election of this node.
    pub(crate) fn of_election(state: &ClusterState, leader: NodeId, now: Timestamp) -> Self {
        let event = Event::LeaderChanged { board: node_name(state, Some(leader)) };
        let occurrence = Self::at_node(event, leader, now);
        Self { id: format!("{}-leader", occurrence.id), ..occurrence }
    }
}

/// What has happened. Nodes are given by hostname.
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
pub(crate) fn events_between(before: &ClusterState, after: &ClusterState) -> Vec<Occurrence> {
    let changes = Changes::between(before, after);
    let nodes =
        changes.nodes.iter().filter(|change| change.became(|node| node.status.state).is_some());
    let nodes = nodes.filter_map(|change| of_node(change.object()));
    nodes.chain(changes.tasks.iter().filter_map(|change| of_task(after, change))).collect()
}

/// The event that brought a node into its state.
fn of_node(node: &Node) -> Option<Occurrence> {
    let board = node.description.hostname.clone();
    let event = match node.status.state {
        NodeState::Down => Event::BoardDown { board, reason: node.status.message.clone() },
        NodeState::Ready => Event::BoardReady { board },
        NodeState::Unknown => return None,
    };
    Some(Occurrence::at_node(event, node.id, node.status.since))
}

fn of_task(state: &ClusterState, change: &Change<'_, Task>) -> Option<Occurrence> {
    let task = change.object();
    let service = task.service_name.clone();
    let board = node_name(state, task.node);
    let event = match change.became(|task| task.status.state)? {
        TaskState::Failed | TaskState::Rejected => {
            Event::TaskFailed { service, board, error: task.status.error.to_string() }
        }
        TaskState::Running => {
            let predecessor = predecessor(state, task).filter(|other| other.node != task.node)?;
            let slot = match task.slot {
                Slot::Replica(number) => Some(number),
                Slot::Node(_) => None,
            };
            let from = node_name(state, predecessor.node);
            Event::TaskMoved { service, slot, from, to: board }
        }
        _ => return None,
    };
    Some(Occurrence {
        event,
        id: format!("{}-{}", task.id, task.status.since.as_millis()),
        time: rfc3339(task.status.since),
        node_id: task.node.map(|node| node.to_string()),
        service_id: Some(task.service.to_string()),
    })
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
    use crate::sample::{applied, lost_node, node, sample_state};

    #[test]
    fn a_loss_outlasts_an_election_and_a_crash_loop() {
        let lost = applied(sample_state(), lost_node(2));
        let loss = events_between(&sample_state(), &lost).remove(0);
        assert_eq!(json!(loss)["event"], "board_down");
        assert_eq!(json!(loss)["board_id"], node(2).to_string());
        let mut recent = Recent::at_election(&lost);
        let failure = Occurrence { service_id: Some(String::new()), ..loss.clone() };
        (0..2 * RECENT_MAX).for_each(|_| recent.push(failure.clone()));
        assert_eq!((recent.events.len(), &recent.events[0]), (RECENT_MAX, &loss));
    }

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
