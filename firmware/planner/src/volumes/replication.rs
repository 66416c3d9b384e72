//! The leader's side of replicated volumes: conversion, failover and handover.
//!
//! These decisions affect only availability. `apply` and the nodes keep the data safe, however late
//! or wrong a plan is.

mod placement;
pub(crate) mod requests;

use std::collections::BTreeSet;

use bramble_cluster::{
    ClusterState, Command, Feature, Handover, NodeId, NodeState, Replication, ReplicationPhase,
    ReplicationStep as Step, Service, Task, Volume,
};

use self::placement::Placement;
use crate::{draft::Draft, plan::Subject, timing::VERIFY_INTERVAL, view::View};

/// Takes each replicated volume one step further.
pub(super) fn reconcile(view: &View<'_>, draft: &mut Draft<'_>) {
    // The next plan follows at once, and finds the new verdicts in the state.
    if view.nodes.iter().any(|node| node.state != node.node.status.state) {
        return;
    }
    let mut requested = requests::commands(view.state);
    for (volume, replication) in view.state.volumes().replicated() {
        let Some(step) = next_step(view, volume, replication, draft) else { continue };
        if let Step::Nominate(Some(node)) | Step::Place(node) = step
            && let Some(host) = view.node(node)
        {
            let action = if step == Step::Place(node) { "gets a copy of" } else { "takes over" };
            draft.reason(
                Subject::Node(node),
                format!("{} {action} volume {}", host.name(), volume.copy.name),
            );
        }
        requested.remove(&volume.copy.id);
        draft.last_command(Command::Volume(step.at(volume.copy.id, replication.epoch)));
    }
    // Before this plan's bindings, which change the versions of volumes.
    requested.into_values().for_each(|command| draft.command(command.into()));
}

/// Whether a task stays on a drained node, because no other node has its data yet.
pub(crate) fn delays_drain(state: &ClusterState, task: &Task) -> bool {
    let mut volumes = state.volumes().of_task(task).filter_map(|(_, volume)| volume);
    volumes.any(|it| it.replication.is_some() && state.failover_node(it).is_none())
}

/// The nodes with the second copies of a service's volumes.
pub(crate) fn secondaries(state: &ClusterState, service: &Service) -> BTreeSet<NodeId> {
    let used = state.volumes().replicated().filter(|(volume, _)| {
        state.services_using(volume).iter().any(|user| user.id == service.id)
    });
    used.filter_map(|(volume, it)| Some(it.peer_of(volume.node)?.0)).collect()
}

fn next_step(
    view: &View<'_>,
    volume: &Volume,
    replication: &Replication,
    draft: &mut Draft<'_>,
) -> Option<Step> {
    let state = view.state;
    let is_stopping = matches!(
        replication.phase,
        ReplicationPhase::StoppingForImport | ReplicationPhase::StoppingForExport
    );
    if !replication.is_imported() && state.member(volume.node).is_none() {
        return Some(Step::Abort("its node left the cluster".to_owned()));
    }
    if is_stopping && !state.is_volume_open(volume) {
        return Some(Step::Convert);
    }
    if !replication.is_imported() {
        return None;
    }
    let placement = Placement::new(view, volume, replication);
    if let Some(reason) = placement.move_obstacle() {
        return Some(Step::CancelMove(reason));
    }
    if state.volume_outage(volume).is_some() {
        if placement.can_revert() {
            return Some(Step::Revert);
        }
        let is_up = |node: &NodeId| view.node(*node).is_some_and(|it| it.state != NodeState::Down);
        let forced =
            replication.nominee.filter(|node| replication.forced == Some(*node) && is_up(node));
        let nominee = forced.or_else(|| placement.successor());
        return (nominee != replication.nominee).then_some(Step::Nominate(nominee));
    }
    if replication.kept() == Some(volume.node)
        && replication.is_serving()
        && replication.nominee.is_none()
    {
        return Some(Step::Discard);
    }
    let home = placement.home().filter(|node| *node != volume.node);
    let target = home.filter(|node| placement.can_hand_over(*node));
    match (replication.handover, target) {
        (None, Some(_)) => Some(Step::HandOver(Some(Handover::Stopping))),
        (Some(Handover::Stopping), Some(_)) => {
            (!state.is_volume_open(volume)).then_some(Step::HandOver(Some(Handover::Releasing)))
        }
        (Some(Handover::Releasing), Some(_)) => (!replication.is_mounted
            && replication.nominee != target)
            .then_some(Step::Nominate(target)),
        (Some(_), None) => Some(Step::HandOver(None)),
        // The primary has returned before the nominee claimed.
        (None, None) if replication.nominee.is_some() => Some(Step::Nominate(None)),
        (None, None) => {
            let placed = placement.new_secondary(home, draft).map(Step::Place);
            placed
                .or_else(|| is_verification_due(state, replication, draft).then_some(Step::Verify))
        }
    }
}

fn is_verification_due(
    state: &ClusterState,
    replication: &Replication,
    draft: &mut Draft<'_>,
) -> bool {
    if !(replication.is_serving() && replication.is_redundant()) {
        return false;
    }
    let Some(integrity) = &replication.integrity else {
        return state.supports(Feature::Verification);
    };
    integrity.requested.is_none()
        && integrity.verified_at.is_none_or(|at| draft.is_due(at + VERIFY_INTERVAL))
}
