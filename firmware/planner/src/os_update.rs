//! Decides the steps of an OS rollout: drain a node, reboot it, wait for the commit, restore it.
//!
//! Each step follows from the rollout and the nodes' current status, so any [`Driver`] can continue
//! where another stopped. That includes the CLI of an older release, which marks the node that it
//! drained only with a label.

mod driver;

use std::time::Duration;

use bramble_cluster::{
    Activity, ActivityScope, ClusterState, NodeId, OsRollout, OsRolloutState, OsStep,
};

pub use self::driver::Driver;

/// How long a drained node's tasks may take to stop.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a node may be unreachable or on trial: two boots and the trial period.
const REBOOT_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// A node as the driver observes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    /// Its ID.
    pub id: NodeId,
    /// Its host name.
    pub name: String,
    /// Whether the cluster lists it as ready.
    pub is_ready: bool,
    /// Whether it is a voter.
    pub is_voter: bool,
    /// Whether it is the leader.
    pub is_leader: bool,
    /// Whether the driver depends on it. Such a node is updated last.
    pub is_driver: bool,
    /// Whether its availability is `pause`.
    pub is_paused: bool,
    /// Whether it has the label of a node that was drained for an update.
    pub has_drained_label: bool,
    /// Whether tasks run on it.
    pub has_tasks: bool,
    /// A replicated volume with a copy on it that lacks redundancy or is changing its primary.
    pub degraded_volume: Option<String>,
    /// The result of [`conflict`].
    pub conflict: Option<String>,
    /// Its OS status; `None` while it does not respond.
    pub system: Option<System>,
    /// How long the other fields have been unchanged. The [`Driver`] sets this.
    pub unchanged_for: Duration,
}

/// A node's OS status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct System {
    /// The running version.
    pub version: String,
    /// The running slot. An update may have the same version as the OS that it replaces.
    pub slot: String,
    /// Whether this is a trial boot.
    pub is_trial: bool,
    /// The version that is staged in the other slot.
    pub staged: Option<String>,
    /// The version of the last update that was rolled back, and the reason.
    pub failure: Option<(String, String)>,
}

/// A step and its reason.
pub type Decision = (OsStep, String);

/// Describes the activity that a drain or reboot of a node would disturb.
pub fn conflict(state: &ClusterState, node: NodeId) -> Option<String> {
    let checked = state.check_start(Activity::OsUpdate, &ActivityScope::of_node(node));
    let self_test = || crate::self_test::running(state, None);
    checked.err().map(|conflict| conflict.to_string()).or_else(self_test)
}

/// The next step of an active rollout. `nodes` are all members, not only those to be updated.
/// While updates are held, the current node is completed and no other is started.
pub fn next_step(rollout: &OsRollout, nodes: &[Node], is_held: bool) -> Decision {
    let target = &rollout.target;
    if rollout.state == OsRolloutState::Cancelling
        && !rollout.current.is_some_and(|current| current.is_rebooting)
    {
        return (OsStep::Stop, format!("the rollout of {target} was cancelled"));
    }
    let in_progress = match rollout.current {
        Some(current) => match nodes.iter().find(|node| node.id == current.id) {
            None => return (OsStep::Stop, format!("node {} has left the cluster", current.id)),
            found => found,
        },
        None => nodes.iter().find(|node| node.is_updating()),
    };
    if let Some(node) = in_progress {
        return continue_with(rollout, nodes, node);
    }
    let targets = || nodes.iter().filter(|node| rollout.nodes.contains(&node.id));
    if let Some((node, reason)) = targets().find_map(|node| Some((node, node.failure(target)?))) {
        return (OsStep::Stop, format!("{} rolled back from {target}: {reason}", node.name));
    }
    let Some(node) = targets()
        .filter(|node| !node.has_committed(target))
        .min_by_key(|node| (node.is_driver, node.is_leader, node.is_voter, &node.name, node.id))
    else {
        return (OsStep::Finish, format!("all nodes run {target}"));
    };
    let name = &node.name;
    if is_held {
        return (OsStep::Wait, "updates are on hold".to_owned());
    }
    if let Some(away) = nodes.iter().find(|node| node.is_unreachable()) {
        return away.wait(REBOOT_TIMEOUT, "is unreachable: no node is updated until it returns");
    }
    if !node.has_staged(target) {
        return (OsStep::Stop, format!("{name} does not have {target} staged: upload it again"));
    }
    if let Some(reason) = quorum_loss(nodes, node) {
        return (OsStep::Stop, reason);
    }
    if let Some(conflict) = &node.conflict {
        return (OsStep::Wait, format!("the rollout waits while {conflict}"));
    }
    if nodes.len() == 1 {
        let reason = format!("{name} is the only node: its tasks stop while it reboots");
        return (OsStep::Try(node.id), reason);
    }
    if let Some(wait) = node.wait_for_redundancy() {
        return wait;
    }
    let step = OsStep::Drain { node: node.id, is_paused: node.is_paused };
    (step, format!("{name} is next: moving its tasks to other nodes"))
}

/// The next step for the node whose update has begun.
fn continue_with(rollout: &OsRollout, nodes: &[Node], node: &Node) -> Decision {
    let (name, target, restore) = (&node.name, &rollout.target, OsStep::Restore(node.id));
    let Some(System { version, slot, is_trial, .. }) =
        node.system.as_ref().filter(|_| node.is_ready)
    else {
        return node.wait(REBOOT_TIMEOUT, "reboots");
    };
    if *is_trial {
        return node
            .wait(REBOOT_TIMEOUT, "is in a trial boot, which is committed if it stays healthy");
    }
    // Checked first, because the previous OS may have the target version.
    if node.failure(target).is_some() {
        let rest = format!("to its previous OS in slot {slot} and accepts tasks again");
        return (restore, format!("{name} rolled back {rest}"));
    }
    if !rollout.nodes.contains(&node.id) || node.has_committed(target) {
        return (restore, format!("{name} runs {version} from slot {slot}"));
    }
    if !node.has_staged(target) {
        return (restore, format!("{name} does not have {target} staged and accepts tasks again"));
    }
    if let Some(conflict) = &node.conflict {
        // The activity may need tasks on this node, so the node does not stay drained for it.
        return match rollout.current.is_some_and(|current| current.is_rebooting) {
            true => (OsStep::Wait, format!("the rollout waits while {conflict}")),
            false => (restore, format!("{name} accepts tasks again while {conflict}")),
        };
    }
    if let Some(wait) = node.wait_for_redundancy().filter(|_| nodes.len() > 1) {
        // The drained node may now have the only copy on which a service can run.
        let is_rebooting = rollout.current.is_some_and(|current| current.is_rebooting);
        if let Some(away) = nodes.iter().find(|other| !other.is_ready && !is_rebooting) {
            return (restore, format!("{name} accepts tasks again while {} is down", away.name));
        }
        return wait;
    }
    if node.has_tasks && nodes.len() > 1 {
        return node.wait(DRAIN_TIMEOUT, "is draining");
    }
    // An operator or an older CLI may have started on another node.
    if let Some(other) = nodes.iter().find(|other| other.id != node.id && other.is_updating()) {
        return (OsStep::Stop, format!("{name} and {} are both being updated", other.name));
    }
    if let Some(away) = nodes.iter().find(|other| other.is_unreachable()) {
        return away.wait(REBOOT_TIMEOUT, "is unreachable: no node reboots until it returns");
    }
    match quorum_loss(nodes, node) {
        Some(reason) => (OsStep::Stop, reason),
        None => (OsStep::Try(node.id), format!("{name} reboots from slot {slot} into {target}")),
    }
}

/// Why rebooting `node` would cost the quorum, if it would. With a single voter that is
/// unavoidable, and therefore allowed.
fn quorum_loss(nodes: &[Node], node: &Node) -> Option<String> {
    let voters = || nodes.iter().filter(|node| node.is_voter);
    let total = voters().count();
    let left = voters().filter(|other| other.id != node.id && !other.is_unreachable()).count();
    (node.is_voter && total > 1 && left <= total / 2).then(|| {
        format!(
            "without {}, only {left} of {total} managers would be left and the cluster would lose \
             quorum",
            node.name
        )
    })
}

impl Node {
    fn is_updating(&self) -> bool {
        self.has_drained_label || self.system.as_ref().is_some_and(|system| system.is_trial)
    }

    fn is_unreachable(&self) -> bool {
        !self.is_ready || self.system.is_none()
    }

    fn has_staged(&self, target: &str) -> bool {
        self.system.as_ref().is_some_and(|system| system.staged.as_deref() == Some(target))
    }

    /// A staged update of the running version is a later build, which is still to be booted.
    fn has_committed(&self, target: &str) -> bool {
        let system = self.system.as_ref();
        system.is_some_and(|it| !it.is_trial && it.version == target && it.staged.is_none())
    }

    /// Why the node rolled back from `target`. Staging it again allows another attempt.
    fn failure(&self, target: &str) -> Option<&str> {
        let system = self.system.as_ref()?;
        let (version, reason) = system.failure.as_ref()?;
        (version == target && system.staged.is_none()).then_some(reason)
    }

    /// There is no timeout, because a resync can take hours.
    fn wait_for_redundancy(&self) -> Option<Decision> {
        let (name, volume) = (&self.name, self.degraded_volume.as_ref()?);
        Some((OsStep::Wait, format!("{name} waits until volume {volume} has two copies in sync")))
    }

    fn wait(&self, timeout: Duration, status: &str) -> Decision {
        if self.unchanged_for <= timeout {
            return (OsStep::Wait, format!("{} {status}", self.name));
        }
        let minutes = self.unchanged_for.as_secs() / 60;
        (OsStep::Stop, format!("{} {status} (waiting for {minutes} minutes)", self.name))
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
