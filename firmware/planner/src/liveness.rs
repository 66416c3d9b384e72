//! Failure detection on the leader.
//!
//! A node is Ready on its first heartbeat and Down after [`DOWN_AFTER`] without one. A new leader
//! allows every node [`LEADER_GRACE`] to reconnect, but the previous leader only [`SUSPECT_AFTER`].
//! The leader's own node is never Down unless it has left the cluster; such a node stays Down.
//! `--dispatcher-heartbeat` extends all three timeouts.

use std::{collections::BTreeMap, time::Duration};

use bramble_cluster::{ClusterState, Command, Node, NodeId, NodeState, Timestamp};

use crate::{
    draft::Draft,
    plan::Subject,
    session_view::SessionView,
    timing::{DOWN_AFTER, LEADER_GRACE, SUSPECT_AFTER, extended_timeout},
};

/// Determines each node's state for the rest of the plan, and proposes the changes.
pub(crate) fn node_states(
    state: &ClusterState,
    sessions: &SessionView,
    draft: &mut Draft<'_>,
) -> BTreeMap<NodeId, NodeState> {
    let extended = extended_timeout(state).unwrap_or_default();
    let mut node_states = BTreeMap::new();
    for node in state.nodes().values() {
        let new_state = next_state(node, sessions, extended, draft);
        node_states.insert(node.id, new_state);
        if new_state == node.status.state {
            continue;
        }
        let message = match new_state {
            NodeState::Down => down_message(node, sessions, draft.now),
            NodeState::Ready | NodeState::Unknown => String::new(),
        };
        let name = &node.description.hostname;
        draft.reason(
            Subject::Node(node.id),
            match new_state {
                NodeState::Down => format!("{name} is down: {message}"),
                NodeState::Ready | NodeState::Unknown => format!("{name} is ready"),
            },
        );
        draft.command(Command::SetNodeState {
            id: node.id,
            version: node.version,
            state: new_state,
            message,
        });
    }
    node_states
}

fn next_state(
    node: &Node,
    sessions: &SessionView,
    extended: Duration,
    draft: &mut Draft<'_>,
) -> NodeState {
    if node.has_left {
        // Any remaining heartbeats are part of its departure.
        return NodeState::Down;
    }
    if let Some(last_heartbeat) = last_heartbeat(node.id, sessions) {
        if draft.now < last_heartbeat + DOWN_AFTER {
            draft.wake_at(last_heartbeat + DOWN_AFTER);
            return NodeState::Ready;
        }
        // A longer timeout neither revives a node nor waits for one that announced its shutdown.
        let is_leaving = sessions.contacts.get(&node.id).is_some_and(|contact| contact.is_leaving);
        if node.status.state == NodeState::Ready
            && !is_leaving
            && !draft.is_due(last_heartbeat + extended)
        {
            return NodeState::Ready;
        }
        return if node.id == sessions.leader { node.status.state } else { NodeState::Down };
    }
    if node.status.state != NodeState::Ready || node.id == sessions.leader {
        return node.status.state;
    }
    let grace = if sessions.former_leader == Some(node.id) { SUSPECT_AFTER } else { LEADER_GRACE };
    if draft.is_due(sessions.leading_since + grace.max(extended)) {
        NodeState::Down
    } else {
        NodeState::Ready
    }
}

/// The node's last heartbeat in this term.
fn last_heartbeat(node: NodeId, sessions: &SessionView) -> Option<Timestamp> {
    let last_heartbeat = sessions.contacts.get(&node)?.last_contact;
    (last_heartbeat >= sessions.leading_since).then_some(last_heartbeat)
}

fn down_message(node: &Node, sessions: &SessionView, now: Timestamp) -> String {
    let since = last_heartbeat(node.id, sessions).unwrap_or(sessions.leading_since);
    let tenths = now.since(since).as_millis() / 100;
    let suffix =
        if last_heartbeat(node.id, sessions).is_some() { "" } else { " by the new leader" };
    format!("no heartbeat received for {}.{} s{suffix}", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests;
