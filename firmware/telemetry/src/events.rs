//! What happened between two states of the cluster, in words worth telling.

use bramble_cluster::{
    Change, Changes, ClusterState, DesiredState, Node, NodeId, NodeState, Slot, Task, TaskState,
};
use serde_json::{Value, json};

/// Something that happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A board is lost.
    BoardDown {
        /// Its host name.
        board: String,
        /// Why the leader thinks so.
        reason: String,
    },
    /// A board is there, for the first time or again.
    BoardReady {
        /// Its host name.
        board: String,
    },
    /// Another board leads.
    LeaderChanged {
        /// The new leader's host name.
        board: String,
    },
    /// A task took over from one on another board.
    TaskMoved {
        /// Of which service.
        service: String,
        /// Which replica; none for global services.
        slot: Option<u32>,
        /// From which board.
        from: String,
        /// To which board.
        to: String,
    },
    /// A task ended otherwise than it should.
    TaskFailed {
        /// Of which service.
        service: String,
        /// On which board.
        board: String,
        /// Why.
        error: String,
    },
}

impl Event {
    /// What they are called in their payloads.
    pub(crate) const NAMES: [&str; 5] =
        ["board_down", "board_ready", "leader_changed", "task_moved", "task_failed"];

    /// The payload of `bramble/cluster/<id>/event`.
    pub fn payload(&self) -> Value {
        match self {
            Self::BoardDown { board, reason } => {
                json!({"event": "board_down", "board": board, "reason": reason})
            }
            Self::BoardReady { board } => json!({"event": "board_ready", "board": board}),
            Self::LeaderChanged { board } => json!({"event": "leader_changed", "board": board}),
            Self::TaskMoved { service, slot, from, to } => {
                json!({"event": "task_moved", "service": service, "slot": slot, "from": from, "to": to})
            }
            Self::TaskFailed { service, board, error } => {
                json!({"event": "task_failed", "service": service, "board": board, "error": error})
            }
        }
    }
}

/// What happened on the way from `before` to `after`, boards first.
pub fn events_between(before: &ClusterState, after: &ClusterState) -> Vec<Event> {
    let changes = Changes::between(before, after);
    let boards = changes.nodes.iter().filter_map(of_board);
    boards.chain(changes.tasks.iter().filter_map(|change| of_task(after, change))).collect()
}

fn of_board(change: &Change<'_, Node>) -> Option<Event> {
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
    let board = board_name(state, task.node);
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
            let from = board_name(state, predecessor.node);
            Some(Event::TaskMoved { service, slot, from, to: board })
        }
        _ => None,
    }
}

/// The task that filled the slot before `task`: the youngest other one that should not run any more.
fn predecessor<'state>(state: &'state ClusterState, task: &Task) -> Option<&'state Task> {
    let others = state.tasks_in(task.service, task.slot).map(AsRef::as_ref);
    let is_earlier = |other: &&Task| {
        other.id != task.id && other.desired > DesiredState::Running && other.node.is_some()
    };
    others.filter(is_earlier).max_by_key(|other| other.created_at)
}

pub(crate) fn board_name(state: &ClusterState, node: Option<NodeId>) -> String {
    match node.map(|id| (id, state.nodes().get(&id))) {
        Some((_, Some(node))) => node.description.hostname.clone(),
        Some((id, None)) => id.to_string(),
        None => String::new(),
    }
}
