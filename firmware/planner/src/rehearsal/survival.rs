//! Whether each service would survive the loss of any one node.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    ClusterState, DesiredState, NodeId, NodeState, Service, ServiceId, Timestamp,
};

use super::{Rehearsal, is_current, left_behind, rehearse};
use crate::data::loss::Files;

/// The effect of a node's loss on a service, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// It keeps running, or restarts elsewhere with its data.
    Survives,
    /// It restarts elsewhere only if its image can be pulled.
    NeedsImage,
    /// It, or a part of its data, is unavailable until the node returns.
    Stops,
    /// It restarts elsewhere without its data.
    LosesData,
}

/// The worst effect that the loss of one node has on a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survival {
    /// The effect.
    pub verdict: Verdict,
    /// A sentence that names the node and the cause.
    pub reason: String,
}

/// Rehearses the loss of each node in turn. Jobs and services with no task on a live node are left out.
pub fn survival(
    state: &ClusterState,
    voters: &BTreeSet<NodeId>,
    leader: NodeId,
    now: Timestamp,
) -> BTreeMap<ServiceId, Survival> {
    let mut worst = BTreeMap::<ServiceId, Survival>::new();
    let files = Files::recorded(state);
    for node in state.task_nodes().filter(|node| node.status.state != NodeState::Down) {
        let rehearsal = rehearse(state, voters, leader, now, &BTreeSet::from([node.id]));
        let services = state.services().values();
        for service in services.filter(|it| !it.is_stopped && !it.spec.mode.is_job()) {
            let effects = [
                effect_on_tasks(state, &rehearsal, service, node.id),
                effect_on_replicated_volumes(state, &rehearsal, service),
                effect_on_inputs(state, &files, service, node.id),
            ];
            for (verdict, text) in effects.into_iter().flatten() {
                if worst.get(&service.id).is_none_or(|known| known.verdict < verdict) {
                    let reason = format!("Without {}, {text}.", node.description.hostname);
                    worst.insert(service.id, Survival { verdict, reason });
                }
            }
        }
    }
    worst
}

/// The only copy of an input can be on a node that runs none of the service's tasks.
fn effect_on_inputs(
    state: &ClusterState,
    files: &Files,
    service: &Service,
    lost: NodeId,
) -> Option<(Verdict, String)> {
    let path = files.lost_paths(state, service, &BTreeSet::from([lost])).pop()?;
    Some((Verdict::Stops, format!("the only copy of {path} is unavailable")))
}

/// The loss of the second copy can block writes, although no task runs on its node.
fn effect_on_replicated_volumes(
    state: &ClusterState,
    rehearsal: &Rehearsal,
    service: &Service,
) -> Option<(Verdict, String)> {
    rehearsal.replicated.iter().filter(|(_, it)| !it.is_available).find_map(|(id, outcome)| {
        let volume = state.volumes().get(*id)?;
        let is_used = state.services_using(volume).iter().any(|it| it.id == service.id);
        is_used.then(|| (Verdict::Stops, format!("volume {} {}", volume.copy.name, outcome.text)))
    })
}

fn effect_on_tasks(
    state: &ClusterState,
    rehearsal: &Rehearsal,
    service: &Service,
    lost: NodeId,
) -> Option<(Verdict, String)> {
    let tasks = || state.tasks_of(service.id).filter(|task| task.desired == DesiredState::Running);
    let task = tasks().find(|task| task.node == Some(lost))?;
    let moved = rehearsal.moves.iter().find(|it| it.origin.service == service.id);
    let waiting = rehearsal.waits.iter().find(|it| it.origin.service == service.id);
    if state.task_nodes().count() == 1 {
        return Some((Verdict::Stops, "no node is left to run it".to_owned()));
    }
    if let Some(volume) = moved.and_then(|it| it.without.as_ref()) {
        return Some((Verdict::LosesData, format!("it restarts without the data in {volume}")));
    }
    if let Some(volume) = left_behind(state, task) {
        return Some((Verdict::Stops, format!("the only copy of {volume} is unavailable")));
    }
    // A task between two restarts is bound to its data, but the rehearsal does not move it.
    if !is_current(task) {
        return None;
    }
    if tasks().any(|task| task.node != Some(lost) && state.runs(task)) {
        return Some((Verdict::Survives, "it keeps running on other nodes".to_owned()));
    }
    let image = &task.spec.container.image.name;
    Some(match (moved, waiting) {
        (Some(_), _) if rehearsal.images.contains(image) => {
            (Verdict::NeedsImage, format!("it must pull {image}, which no other node has"))
        }
        (Some(moved), _) => {
            let target = &state.node(moved.to)?.description.hostname;
            (Verdict::Survives, format!("it restarts on {target}"))
        }
        (None, Some(waiting)) => (Verdict::Stops, format!("it stops: {}", waiting.reason)),
        (None, None) => (Verdict::Stops, "it stops: no other node runs it".to_owned()),
    })
}
