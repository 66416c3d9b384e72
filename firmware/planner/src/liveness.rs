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
    heard::SessionView,
    plan::Subject,
    timing::{DOWN_AFTER, LEADER_GRACE, SUSPECT_AFTER, extended_timeout},
};

/// Determines each node's state for the rest of the plan, and proposes the changes.
pub(crate) fn judge(
    state: &ClusterState,
    heard: &SessionView,
    draft: &mut Draft<'_>,
) -> BTreeMap<NodeId, NodeState> {
    let extended = extended_timeout(state).unwrap_or_default();
    let mut verdicts = BTreeMap::new();
    for node in state.nodes().values() {
        let verdict = verdict(node, heard, extended, draft);
        verdicts.insert(node.id, verdict);
        if verdict == node.status.state {
            continue;
        }
        let message = match verdict {
            NodeState::Down => silence(node, heard, draft.now),
            NodeState::Ready | NodeState::Unknown => String::new(),
        };
        let name = &node.description.hostname;
        draft.reason(
            Subject::Node(node.id),
            match verdict {
                NodeState::Down => format!("{name} is down: {message}"),
                NodeState::Ready | NodeState::Unknown => format!("{name} is ready"),
            },
        );
        draft.command(Command::SetNodeState {
            id: node.id,
            version: node.version,
            state: verdict,
            message,
        });
    }
    verdicts
}

fn verdict(
    node: &Node,
    heard: &SessionView,
    extended: Duration,
    draft: &mut Draft<'_>,
) -> NodeState {
    if node.has_left {
        // Any remaining heartbeats are part of its departure.
        return NodeState::Down;
    }
    if let Some(last_heard) = last_heard(node.id, heard) {
        if draft.now < last_heard + DOWN_AFTER {
            draft.wake_at(last_heard + DOWN_AFTER);
            return NodeState::Ready;
        }
        // A longer timeout neither revives a node nor waits for one that announced its shutdown.
        let is_leaving = heard.contacts.get(&node.id).is_some_and(|contact| contact.is_leaving);
        if node.status.state == NodeState::Ready
            && !is_leaving
            && !draft.is_due(last_heard + extended)
        {
            return NodeState::Ready;
        }
        return if node.id == heard.leader { node.status.state } else { NodeState::Down };
    }
    if node.status.state != NodeState::Ready || node.id == heard.leader {
        return node.status.state;
    }
    let grace = if heard.former_leader == Some(node.id) { SUSPECT_AFTER } else { LEADER_GRACE };
    if draft.is_due(heard.leading_since + grace.max(extended)) {
        NodeState::Down
    } else {
        NodeState::Ready
    }
}

/// The node's last heartbeat in this term.
fn last_heard(node: NodeId, heard: &SessionView) -> Option<Timestamp> {
    let last_heard = heard.contacts.get(&node)?.last_contact;
    (last_heard >= heard.leading_since).then_some(last_heard)
}

fn silence(node: &Node, heard: &SessionView, now: Timestamp) -> String {
    let since = last_heard(node.id, heard).unwrap_or(heard.leading_since);
    let tenths = now.since(since).as_millis() / 100;
    let whose = if last_heard(node.id, heard).is_some() { "" } else { " by the new leader" };
    format!("no heartbeat received for {}.{} s{whose}", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests;
