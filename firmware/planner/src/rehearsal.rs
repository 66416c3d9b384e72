//! Simulates node failures by planning on a copy of the state, with surviving nodes that act
//! instantly.

pub mod drain;
mod replicated;
pub(crate) mod sandbox;
pub mod survival;

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    ClusterState, DesiredState, NodeId, NodeState, ServiceId, Slot, Task, TaskCause, Timestamp,
    VolumeId,
};

pub use self::replicated::VolumeOutcome;
use self::sandbox::Sandbox;
use crate::{
    data::{loss::Files, of_volume},
    prefetch::{has_source_for, sources},
    scheduler::filter::inputs::absent_input,
    volumes::data_name,
};

/// The simulated outcome of losing some nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rehearsal {
    /// The total number of managers.
    pub managers: usize,
    /// The number of surviving managers.
    pub managers_left: usize,
    /// Whether they form a quorum. If not, running tasks continue but none is rescheduled.
    pub has_quorum: bool,
    /// The number of further managers that can then fail, one at a time.
    pub spare_managers: usize,
    /// The tasks that move to another node.
    pub moves: Vec<Move>,
    /// The tasks that cannot be rescheduled.
    pub waits: Vec<Wait>,
    /// Global tasks, which end with their node.
    pub ends: Vec<TaskLocation>,
    /// The services' local volumes that become unavailable.
    pub volumes: Vec<LostVolume>,
    /// The images of moved tasks that no surviving node has, as named in their specs.
    pub images: Vec<String>,
    /// The replicated volumes that lose a copy.
    pub replicated: BTreeMap<VolumeId, VolumeOutcome>,
}

/// A task and its original node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskLocation {
    /// The service's ID.
    pub service: ServiceId,
    /// The task's display name, such as `web.2`.
    pub task: String,
    /// Its original node.
    pub node: NodeId,
}

/// A task that moves to another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The task and its previous node.
    pub origin: TaskLocation,
    /// Its new node.
    pub to: NodeId,
    /// The volume whose data it leaves behind.
    pub without: Option<String>,
}

/// A task that cannot be rescheduled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wait {
    /// The task and its previous node.
    pub origin: TaskLocation,
    /// A human-readable reason.
    pub reason: String,
}

/// A service's volume that becomes unavailable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LostVolume {
    /// Its node.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// The service that uses it.
    pub service: String,
}

/// Simulates the simultaneous failure of `lost`, given the current `voters` and `leader`.
pub fn rehearse(
    state: &ClusterState,
    voters: &BTreeSet<NodeId>,
    leader: NodeId,
    now: Timestamp,
    lost: &BTreeSet<NodeId>,
) -> Rehearsal {
    // Nodes that are already down do not count either.
    let survives = |id: &NodeId| {
        !lost.contains(id) && state.node(*id).is_some_and(|it| it.status.state != NodeState::Down)
    };
    let survivors: BTreeSet<NodeId> = voters.iter().copied().filter(survives).collect();
    let mut rehearsal = Rehearsal {
        managers: voters.len(),
        managers_left: survivors.len(),
        has_quorum: survivors.len() > voters.len() / 2,
        volumes: lost_volumes(state, lost),
        ..Rehearsal::default()
    };
    rehearsal.add_lost_paths(state, &Files::recorded(state), lost);
    let leader =
        if survivors.contains(&leader) { Some(leader) } else { survivors.first().copied() };
    let Some(leader) = leader.filter(|_| rehearsal.has_quorum) else {
        let affected = state.tasks().values().filter(|task| is_on(task, lost));
        let reason = "it cannot be rescheduled without a quorum";
        let wait = |task: &std::sync::Arc<Task>| {
            Some(Wait { origin: task_location(state, task)?, reason: reason.to_owned() })
        };
        rehearsal.waits = affected.filter_map(wait).collect();
        rehearsal.replicated = replicated::outcomes(state, None, lost);
        return rehearsal;
    };
    let mut sandbox = Sandbox::new(state, voters, leader, now, lost);
    sandbox.converge();
    let voters = sandbox.sessions.voters.len();
    rehearsal.spare_managers = voters.saturating_sub(1) / 2;
    rehearsal.compare(state, &sandbox.state, lost);
    rehearsal.replicated = replicated::outcomes(state, Some(&sandbox.state), lost);
    rehearsal
}

impl Rehearsal {
    /// Adds the read-only bind sources that only the lost nodes have.
    pub fn add_lost_paths(&mut self, state: &ClusterState, files: &Files, lost: &BTreeSet<NodeId>) {
        for service in state.services().values() {
            for name in files.lost_paths(state, service, lost) {
                for node in files.holders(&name) {
                    let service = service.spec.name.clone();
                    self.volumes.push(LostVolume { node, name: name.clone(), service });
                }
            }
        }
        self.volumes.sort();
        self.volumes.dedup();
    }

    /// Records the outcome of each previously running task.
    fn compare(&mut self, before: &ClusterState, after: &ClusterState, lost: &BTreeSet<NodeId>) {
        let (newest, claims) = (claims(before), claims(after));
        let current = before.tasks().values().filter(|task| is_current(task));
        // A task that is already failing over is represented by its replacement.
        let current =
            current.filter(|it| before.runs(it) || newest[&(it.service, it.slot)].id == it.id);
        for (task, origin) in current.filter_map(|task| Some((task, task_location(before, task)?)))
        {
            let claim = claims.get(&(task.service, task.slot)).copied();
            let was_lost = lost.contains(&origin.node);
            match (claim.and_then(|claim| claim.node), claim) {
                (Some(node), _) if node == origin.node && !was_lost => {}
                (Some(node), Some(_)) if node == origin.node => match task.slot {
                    Slot::Node(_) => self.ends.push(origin),
                    Slot::Replica(_) => {
                        let mut volumes = after.volumes().of_task(task).filter_map(|(_, it)| it);
                        let reason =
                            volumes.find_map(|it| after.volume_outage(it)).unwrap_or_else(|| {
                                let volume = data_name(before, task).unwrap_or_default();
                                format!("volume {volume} exists only on its node")
                            });
                        self.waits.push(Wait { origin, reason });
                    }
                },
                (Some(to), Some(claim)) if was_lost || claim.cause != TaskCause::Balanced => {
                    let without = left_behind(before, task)
                        .or_else(|| absent_input(before, &task.spec, to).map(str::to_owned));
                    self.moves.push(Move { origin, to, without });
                    self.images.extend(missing_image(after, task, claim));
                }
                (None, Some(claim)) => {
                    let reason = claim.status.error.to_string();
                    self.waits.push(Wait { origin, reason });
                }
                (_, None) if was_lost => self.ends.push(origin),
                _ => {}
            }
        }
        self.moves.sort_by(|one, other| one.origin.task.cmp(&other.origin.task));
        self.waits.sort_by(|one, other| one.origin.task.cmp(&other.origin.task));
        self.ends.sort_by(|one, other| one.task.cmp(&other.task));
        self.images.sort();
        self.images.dedup();
    }
}

/// The data that a task leaves behind when it moves.
fn left_behind(state: &ClusterState, task: &Task) -> Option<String> {
    let (replicated, plain): (Vec<_>, Vec<_>) = state
        .volumes()
        .of_task(task)
        .filter_map(|(_, it)| it)
        .partition(|it| it.replication.is_some());
    if replicated.is_empty() {
        return data_name(state, task);
    }
    plain.iter().find(|it| !it.copy.is_shared).map(|it| it.copy.name.clone())
}

/// The newest task that claims each slot.
fn claims(state: &ClusterState) -> BTreeMap<(ServiceId, Slot), &Task> {
    let mut claims: BTreeMap<_, &Task> = BTreeMap::new();
    for task in state.tasks().values().filter(|task| task.desired == DesiredState::Running) {
        let newest = claims.entry((task.service, task.slot)).or_insert(task);
        if newest.created < task.created {
            *newest = task;
        }
    }
    claims
}

/// Whether a task should be running and is not terminal.
fn is_current(task: &Task) -> bool {
    task.desired == DesiredState::Running && !task.status.state.is_terminal()
}

fn is_on(task: &Task, lost: &BTreeSet<NodeId>) -> bool {
    is_current(task) && task.node.is_some_and(|node| lost.contains(&node))
}

fn task_location(state: &ClusterState, task: &Task) -> Option<TaskLocation> {
    let node = task.node?;
    let name = match task.slot {
        Slot::Replica(number) => format!("{}.{number}", task.service_name),
        Slot::Node(slot) => match state.node(slot) {
            Some(node_info) => {
                format!("{} on {}", task.service_name, node_info.description.hostname)
            }
            None => task.service_name.clone(),
        },
    };
    Some(TaskLocation { service: task.service, task: name, node })
}

/// The services' local volumes on the lost nodes.
fn lost_volumes(state: &ClusterState, lost: &BTreeSet<NodeId>) -> Vec<LostVolume> {
    let mut volumes = BTreeSet::new();
    let on_lost = lost.iter().flat_map(|node| state.volumes().on_node(*node));
    for volume in
        on_lost.filter(|volume| volume.replication.as_ref().is_none_or(|it| !it.is_imported()))
    {
        volumes.extend(of_volume(state, volume).map(|data| LostVolume {
            node: volume.node,
            name: volume.copy.name.clone(),
            service: data.service.spec.name.clone(),
        }));
    }
    for service in state.services().values().filter(|_| !state.volumes().is_tracked()) {
        let replicas = service.volumes.values().map(|location| location.node);
        let global = state.tasks_of(service.id).filter(|task| matches!(task.slot, Slot::Node(_)));
        let nodes = replicas.chain(global.filter_map(|task| task.node));
        for node in nodes.filter(|node| lost.contains(node)) {
            volumes.extend(service.spec.task.local_volumes().map(|name| LostVolume {
                node,
                name: name.to_owned(),
                service: service.spec.name.clone(),
            }));
        }
    }
    volumes.into_iter().collect()
}

/// The image of a task that replaces `old`, if its node cannot get it from the remaining nodes.
fn missing_image(state: &ClusterState, old: &Task, task: &Task) -> Option<String> {
    let (reference, node) = (&task.spec.container.image, state.node(task.node?)?);
    let is_missing = match state.image(reference) {
        // A user can load an image on a node of any platform.
        Some(image) if image.named_at != Timestamp::default() => {
            sources(state, image).next().is_none()
        }
        Some(image) => !has_source_for(state, image, node),
        None => old.started_at.is_none() || old.spec.container.image != *reference,
    };
    is_missing.then(|| reference.name.clone())
}

#[cfg(test)]
mod tests;
