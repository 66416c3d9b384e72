//! `docker swarm leave`.

use std::{sync::Arc, time::Duration};

use bramble_api_types::node::{Node, Reachability};
use bramble_cluster::{Command, NodeState, Role};
use tokio::time::{Instant, sleep};

use crate::{Control, ControlError, membership::MembershipState, nodes};

/// How long a manager waits to be replaced as a voter.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Takes this node out of its cluster. The daemon then restarts.
pub async fn leave(control: &Control, is_forced: bool) -> Result<(), ControlError> {
    if control.membership.state() != MembershipState::Member {
        return Err(ControlError::Unavailable("This node is not part of a swarm".to_owned()));
    }
    if control.membership.is_locked() && !is_forced {
        return Err(ControlError::Unavailable(
            "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this \
             message."
                .to_owned(),
        ));
    }
    let known = nodes::list_all(control).await;
    if !is_forced {
        check(control, known.as_deref().unwrap_or_default())?;
    }
    let is_alone = known.as_ref().is_ok_and(|nodes| nodes.len() == 1);
    if !is_alone {
        notify(control).await;
    }
    Ok(control.membership.leave().await?)
}

/// Refuses to remove a manager, with Docker's message.
fn check(control: &Control, nodes: &[Node]) -> Result<(), ControlError> {
    let own = nodes.iter().find(|node| node.id == control.cluster.node.to_string());
    let is_manager = match own {
        Some(own) => own.manager_status.is_some(),
        // Without a node list, fall back to Raft membership.
        None => control.cluster.leadership.borrow().is_voter(control.cluster.node),
    };
    if !is_manager {
        return Ok(());
    }
    let managers = nodes.iter().filter_map(|node| node.manager_status.as_ref());
    let reachable =
        managers.clone().filter(|manager| manager.reachability == Reachability::Reachable).count();
    let unreachable = managers.count() - reachable;
    let mut message = "You are attempting to leave the swarm on a node that is participating as a \
                       manager. "
        .to_owned();
    if (reachable, unreachable) == (1, 0) {
        message += "Removing the last manager erases all current state of the swarm. Use `--force` to \
                    ignore this message. ";
        return Err(ControlError::Unavailable(message));
    }
    if reachable <= unreachable + 2 {
        message += &format!(
            "Removing this node leaves {} managers out of {}. Without a Raft quorum your swarm will be \
             inaccessible. ",
            reachable.saturating_sub(1),
            reachable + unreachable
        );
    }
    message += "The only way to restore a swarm that has lost consensus is to reinitialize it with \
                `--force-new-cluster`. Use `--force` to suppress this message.";
    Err(ControlError::Unavailable(message))
}

/// Notifies the cluster and waits for the handover. The node leaves even if that fails.
pub(crate) async fn notify(control: &Control) {
    let node = control.cluster.node;
    if let Err(error) = control.cluster.change(Command::MarkNodeLeft { id: node }).await {
        tracing::warn!(%error, "failed to notify the cluster that this node is leaving");
        return;
    }
    let state = control.cluster.state();
    let can_vote = |other: &&Arc<bramble_cluster::Node>| {
        let is_ready = other.status.state == NodeState::Ready;
        other.id != node && is_ready && other.spec.role != Some(Role::Worker)
    };
    if !state.task_nodes().any(|other| can_vote(&other)) {
        return;
    }
    let started = Instant::now();
    let is_voter = || control.cluster.leadership.borrow().voters.contains(&node);
    while is_voter() && started.elapsed() < HANDOVER_TIMEOUT {
        sleep(POLL_INTERVAL).await;
    }
}
