//! Resets a node: it leaves its cluster and starts as a new node. Its files stay on its disk.

use std::{sync::Arc, time::Duration};

use bramble_api_types::node::ResetPlan;
use bramble_cluster::Command;
use bramble_planner::node_changes::reset_obstacles;
use tokio::time::{sleep, timeout};

use crate::{
    Control, ControlError, leader, lookup, membership::MembershipState, peer::Call, swarm::leave,
};

/// Lets the response reach the client before the cluster disconnects this node.
const RESPONSE_DELAY: Duration = Duration::from_millis(300);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The obstacles to resetting a node. Runs on the leader.
pub fn plan(control: &Control, name: &str) -> Result<ResetPlan, ControlError> {
    leader::require_quorum(control)?;
    let state = control.cluster.state();
    let node = lookup::node(&state, name)?.id;
    let view = control.cluster.leadership.borrow().clone();
    Ok(ResetPlan { obstacles: reset_obstacles(&state, node, &view.voters, &view.reachable) })
}

/// [`plan`] for this node.
pub async fn own_plan(control: &Control) -> Result<ResetPlan, ControlError> {
    if control.membership.state() != MembershipState::Member {
        return Ok(ResetPlan::default());
    }
    let node = control.cluster.node.to_string();
    let call = Call::get(format!("/bramble/nodes/{node}/reset-plan"));
    leader::run_unlocked(control, call, async { plan(control, &node) }).await
}

/// Commits this node to a reset, which then completes without the client and despite a power cut.
pub async fn start(control: &Arc<Control>, is_forced: bool) -> Result<(), ControlError> {
    if !is_forced {
        let obstacles = match own_plan(control).await {
            Ok(plan) => plan.obstacles,
            Err(error) => vec![format!("failed to check its data and the quorum: {error}")],
        };
        if !obstacles.is_empty() {
            let message = format!("the node can only be reset by force: {}", obstacles.join("; "));
            return Err(ControlError::Conflict(message));
        }
    }
    control.membership.begin_reset()?;
    tracing::info!(is_forced, "resetting this node");
    let control = Arc::clone(control);
    bramble_threads::spawn(async move {
        sleep(RESPONSE_DELAY).await;
        let is_alone = control.cluster.state().nodes().len() == 1;
        if control.membership.state() == MembershipState::Member && !is_alone {
            withdraw(&control).await;
        }
        if let Err(error) = control.membership.leave().await {
            tracing::error!(%error, "failed to complete the reset: reboot the node");
        }
    });
    Ok(())
}

/// Hands over this node's vote and removes it from the member list. The removal disconnects the
/// node, so the confirmation may never arrive.
async fn withdraw(control: &Control) {
    leave::notify(control).await;
    let removal = Command::RemoveNode { id: control.cluster.node, is_forced: true };
    let remove = async {
        while control.cluster.change(removal.clone()).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
    };
    if timeout(REMOVAL_TIMEOUT, remove).await.is_err() {
        tracing::info!("the cluster did not confirm the removal of this node");
    }
}
