//! Decisions about volumes: where a task finds its data, how a migration proceeds, and what a node
//! does with its disk.

pub mod changes;
pub mod choice;
pub mod edits;
pub mod handover;
pub mod initial_node;
pub mod inputs;
pub(crate) mod location;
mod migration;
pub mod mirror;
mod node;
pub mod options;
pub(crate) mod replication;
pub(crate) mod wait;

use bramble_cluster::{
    ClusterState, Command, Entry, Feature, NodeState, Task, Timestamp, VolumeCommand, VolumeState,
};

pub(crate) use self::migration::companions;
pub use self::{
    migration::{MoveError, best_node_for, plan_move},
    node::{LocalCopy, ReportBasis, StorageStep, paths_to_probe, plan_storage},
};
use crate::{draft::Draft, view::View};

/// Starts tracking, advances migrations, and forgets new volumes that their node cannot create.
pub(crate) fn reconcile(view: &View<'_>, draft: &mut Draft<'_>) {
    let state = view.state;
    if let Some(command) = inputs::survey_command(state) {
        draft.last_command(Command::Volume(command));
    }
    if !state.volumes().is_tracked() {
        let has_data = state.services().values().any(|service| service.spec.task.writes_data());
        if has_data && state.supports(Feature::Volumes) {
            draft.last_command(Command::Volume(VolumeCommand::Track));
        }
        return;
    }
    if state.services().values().any(|service| location::awaits_tracking(state, &service.spec.task))
    {
        draft.last_command(Command::Volume(VolumeCommand::TrackInstalledData));
    }
    for volume in state.volumes().unsettled().filter(|volume| volume.is_new()) {
        if state.member(volume.node).is_none_or(|node| node.status.state == NodeState::Down) {
            let (id, version) = (volume.copy.id, volume.version);
            draft.last_command(Command::Volume(VolumeCommand::Remove { id, version }));
        }
    }
    migration::advance(state, draft);
    replication::reconcile(view, draft);
}

/// Completes the preview of a deployment with the tracking that the leader will then start, so that
/// a restore into a new cluster finds the users of installed data.
pub fn with_tracking(mut state: ClusterState) -> ClusterState {
    if state
        .services()
        .values()
        .any(|service| location::awaits_tracking(&state, &service.spec.task))
    {
        let commands = vec![Command::Volume(VolumeCommand::TrackInstalledData)];
        state.apply(&Entry { at: Timestamp::default(), commands });
    }
    state
}

/// Whether a task must stop because its node does not, or soon will not, hold its volumes.
pub(crate) fn must_stop(view: &View<'_>, task: &Task) -> bool {
    let volumes = view.state.volumes();
    if !volumes.is_tracked() || !task.is_alive() {
        return false;
    }
    let is_misplaced = view.state.abandoned_path(&task.spec).is_some()
        || volumes.of_task(task).any(|(source, volume)| {
            volume.is_none_or(|it| {
                Some(it.node) != task.node
                    || it.state == VolumeState::Missing
                    || it.migration.is_some()
                    || replication::requests::blockage(view.state, &source, it).is_some()
            })
        });
    // A task on a node that is down is either lost or waits for that node.
    is_misplaced && view.node_of(task).is_some_and(|node_info| node_info.state != NodeState::Down)
}

/// The name of a task's first volume or bind mount that holds node-local data.
pub(crate) fn data_name(state: &ClusterState, task: &Task) -> Option<String> {
    let mut sources = state.volumes().of_task(task);
    sources.find(|(_, volume)| volume.is_none_or(|it| !it.copy.is_shared)).map(|(it, _)| it.name)
}

#[cfg(test)]
mod tests;
