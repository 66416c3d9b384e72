//! Starts this node's self-test, and takes the node out of service for its reboots.

use bramble_cluster::{Command, NodeSpec};
use bramble_planner::self_test::{Quorum, Step, next_step, released};
use serde::{Deserialize, Serialize};

use crate::{Control, ControlError, leader, lookup, membership::MembershipState, peer::Call};

/// What a node asks of the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Request {
    /// Refuse if the cluster cannot spare the node, and change nothing.
    Check,
    /// Take the next step towards a reboot.
    Drain,
    /// Return the node to service.
    Release,
}

/// The leader's response.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Response {
    /// Why the node must not reboot yet.
    pub waiting: Option<String>,
    /// Why the cluster cannot spare the node.
    pub refusal: Option<String>,
}

/// Starts the self-test, unless the cluster cannot spare this node.
pub async fn start(control: &Control) -> Result<(), ControlError> {
    // A node without a self-test says so first.
    if !control.system.self_test().await?.is_running
        && let Some(reason) = ask(control, Request::Check).await?.refusal
    {
        return Err(ControlError::Conflict(reason));
    }
    Ok(control.system.start_self_test().await?)
}

/// Sends a request about this node to the leader. A node outside a cluster needs no consent.
pub async fn ask(control: &Control, request: Request) -> Result<Response, ControlError> {
    if control.membership.state() != MembershipState::Member {
        return Ok(Response::default());
    }
    let node = control.cluster.node.to_string();
    let call = Call::post(format!("/bramble/nodes/{node}/self-test-drain"), &request);
    leader::run_unlocked(control, call, answer(control, &node, request)).await
}

/// Carries out a node's request. Runs on the leader.
pub async fn answer(
    control: &Control,
    name: &str,
    request: Request,
) -> Result<Response, ControlError> {
    leader::require_quorum(control)?;
    let state = control.cluster.state();
    let node = lookup::node(&state, name)?;
    let update = async |spec: NodeSpec| {
        let command = Command::UpdateNode { id: node.id, version: node.version, spec };
        control.cluster.change(command).await
    };
    if request == Request::Release {
        if let Some(spec) = released(&node.spec) {
            update(spec).await?;
        }
        return Ok(Response::default());
    }
    let view = control.cluster.leadership.borrow().clone();
    let quorum = Quorum { voters: &view.voters, reachable: &view.reachable };
    let waiting = match next_step(&state, node, quorum) {
        Step::Refuse(reason) => {
            let name = &node.description.hostname;
            let refusal = Some(format!("{name} cannot reboot now: {reason}"));
            return Ok(Response { waiting: None, refusal });
        }
        Step::Drain(spec) => {
            if request == Request::Drain {
                update(spec).await?;
            }
            Some("it is not drained".to_owned())
        }
        Step::Wait(reason) => Some(reason),
        Step::Reboot => None,
    };
    Ok(Response { waiting, refusal: None })
}
