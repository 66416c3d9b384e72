//! The next step of a retirement.

use bramble_cluster::{Availability, ClusterState, Command, Digest, Node, NodeId, Role, Volume};

use super::{Retirement, holdings, update};
use crate::volumes::plan_move;

/// What the leader does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Wait for this.
    Wait(String),
    /// End the retirement for this reason.
    Stop(String),
    /// Move the volume of this name, and those that belong with it, to a node.
    Move(String, NodeId),
    /// Restore the node's volumes from their backups.
    Restore,
    /// Drain the node, and take its vote.
    Release(Vec<Command>),
    /// Copy an image to the successor.
    CopyImage(Digest),
    /// Copy the backups in a location to the successor.
    CopyBackups(String),
    /// Have the node leave the cluster.
    Leave,
    /// Remove the node.
    Remove,
}

impl Step {
    /// What is happening, for the administrator.
    pub fn describe(&self, state: &ClusterState) -> String {
        match self {
            Self::Wait(condition) => format!("waiting for {condition}"),
            Self::Stop(reason) => format!("stopping: {reason}"),
            Self::Move(name, to) => format!("moving volume {name} to {}", state.hostname(*to)),
            Self::Restore => "restoring volumes".to_owned(),
            Self::Release(_) => "draining the node".to_owned(),
            Self::CopyImage(_) => "copying images".to_owned(),
            Self::CopyBackups(location) => format!("copying the backups in {location}"),
            Self::Leave | Self::Remove => "removing the node".to_owned(),
        }
    }
}

/// Decides what to do next for a retiring node.
pub fn next_step(state: &ClusterState, node: &Node, retirement: &Retirement) -> Step {
    let host = &node.description.hostname;
    let Some(successor) = state.member(retirement.successor) else {
        return Step::Stop("its successor has left the cluster".to_owned());
    };
    let is_up = holdings::is_ready(state, node.id);
    if retirement.is_dead && is_up {
        return Step::Stop(format!("{host} has returned, so its data can be moved instead"));
    }
    if !retirement.is_dead && !is_up && !node.has_left {
        return Step::Wait(format!("{host}, which is down"));
    }
    if !holdings::is_ready(state, successor.id) {
        return Step::Wait(format!("{}, which is down", successor.description.hostname));
    }
    let data = match retirement.is_dead {
        true => recover_volumes(state, node, retirement),
        false => move_volumes(state, node, retirement, successor),
    };
    let step = data.or_else(|| await_copies(state, node, retirement));
    step.or_else(|| release(state, node, successor)).unwrap_or_else(|| {
        let image = holdings::images(state, node.id).first().map(|image| image.digest);
        match (image.filter(|_| is_up), retirement.backups.first()) {
            (Some(digest), _) => Step::CopyImage(digest),
            (None, Some(location)) => Step::CopyBackups(location.clone()),
            (None, None) if is_up => Step::Leave,
            (None, None) => Step::Remove,
        }
    })
}

fn move_volumes(
    state: &ClusterState,
    node: &Node,
    retirement: &Retirement,
    successor: &Node,
) -> Option<Step> {
    let volumes = remaining(state, node, retirement);
    if let Some(step) = await_others(state, &volumes) {
        return Some(step);
    }
    for volume in volumes {
        let name = &volume.copy.name;
        match holdings::destination(state, volume, retirement, successor) {
            Ok(Some(to)) => return Some(Step::Move(name.clone(), to)),
            Ok(None) => {}
            Err(reason) => return Some(Step::Stop(format!("{name} cannot move: {reason}"))),
        }
    }
    let mut shares = holdings::shares(state, node.id).filter(|_| !node.has_left);
    let share = shares.find(|share| plan_move(state, share, successor).is_ok())?;
    await_others(state, &[share])
        .or_else(|| Some(Step::Move(share.copy.name.clone(), successor.id)))
}

fn recover_volumes(state: &ClusterState, node: &Node, retirement: &Retirement) -> Option<Step> {
    let mut volumes = remaining(state, node, retirement);
    // The second copy takes over at the latest when the node is removed.
    volumes.retain(|volume| !volume.is_superseded && state.failover_node(volume).is_none());
    if retirement.needs_restore {
        return Some(await_operations(state).unwrap_or(Step::Restore));
    }
    let lost = volumes.into_iter().find(|volume| !state.services_using(volume).is_empty())?;
    Some(Step::Stop(format!("{} has not been restored", lost.copy.name)))
}

fn remaining<'a>(state: &'a ClusterState, node: &Node, retirement: &Retirement) -> Vec<&'a Volume> {
    let all = holdings::volumes(state, node.id);
    all.filter(|volume| !retirement.abandoned.contains(&volume.copy.name)).collect()
}

/// One move runs at a time, and none beside work that would refuse it.
fn await_others(state: &ClusterState, volumes: &[&Volume]) -> Option<Step> {
    let busy = volumes.iter().find(|volume| {
        let replication = volume.replication.as_ref();
        volume.migration.is_some()
            || replication.is_some_and(|state| state.move_to.is_some() || !state.is_serving())
    });
    let wait =
        busy.map(|volume| Step::Wait(format!("volume {}, which is moving", volume.copy.name)));
    wait.or_else(|| await_operations(state).filter(|_| !volumes.is_empty()))
}

fn await_operations(state: &ClusterState) -> Option<Step> {
    let operation = state.locking_operations().next()?;
    Some(Step::Wait(format!("{} {}", operation.kind(), operation.batch)))
}

/// The planner of replication replaces the second copies on a retiring node.
fn await_copies(state: &ClusterState, node: &Node, retirement: &Retirement) -> Option<Step> {
    let mut copies = holdings::second_copies(state, node.id);
    let volume = copies.find(|volume| {
        !retirement.abandoned.contains(&volume.copy.name)
            && holdings::can_rebuild(state, volume, node.id, volume.node)
    })?;
    Some(Step::Wait(format!("a new second copy of volume {}", volume.copy.name)))
}

fn release(state: &ClusterState, node: &Node, successor: &Node) -> Option<Step> {
    if node.has_left {
        return None;
    }
    if state.os_rollout().is_some_and(|rollout| rollout.state.is_active()) {
        return Some(Step::Wait("the OS update".to_owned()));
    }
    let mut spec = node.spec.clone();
    spec.availability = Availability::Drain;
    spec.role = Some(Role::Worker);
    let mut commands = Vec::new();
    let mut others = holdings::active_nodes(state).filter(|other| other.id != node.id);
    if node.role == Role::Manager && others.all(|other| other.spec.role == Some(Role::Worker)) {
        let mut promoted = successor.spec.clone();
        promoted.role = None;
        commands.extend((promoted != successor.spec).then(|| update(successor, promoted)));
    }
    commands.extend((spec != node.spec).then(|| update(node, spec)));
    if !commands.is_empty() {
        return Some(Step::Release(commands));
    }
    if node.role == Role::Manager {
        return Some(Step::Wait("another node to take over the vote".to_owned()));
    }
    let mut tasks = state.tasks_on(node.id).filter(|_| holdings::is_ready(state, node.id));
    let task = tasks.find(|task| task.is_alive())?;
    Some(Step::Wait(format!("the task of {} to move", task.service_name)))
}
