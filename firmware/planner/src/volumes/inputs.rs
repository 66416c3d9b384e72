//! Which read-only bind sources the nodes look for, and what a node reports about one.

use std::collections::BTreeSet;

use bramble_cluster::{
    ClusterState, FILE_LABEL, Feature, InputReports, InputState, MountClass, TaskSpec,
    VolumeCommand, VolumeCopy,
};

/// What a node reports about a path, given its last report and what it finds there now.
pub fn observe(previous: InputState, found: Option<&VolumeCopy>) -> InputState {
    if let Some(copy) = found.filter(|copy| !copy.is_empty) {
        // Saving a file often replaces its inode, which must not cost a log entry.
        let is_file = copy.labels.contains_key(FILE_LABEL);
        return InputState::Present(if is_file { 0 } else { copy.fingerprint });
    }
    match previous {
        InputState::Present(fingerprint) | InputState::Lost(fingerprint)
            if found.is_none_or(|copy| copy.fingerprint != fingerprint) =>
        {
            InputState::Lost(fingerprint)
        }
        _ => InputState::Empty,
    }
}

/// A task's inputs. The catalog places paths that a service writes to, and disks place their own.
pub(crate) fn paths(state: &ClusterState, spec: &TaskSpec) -> Vec<String> {
    let survey = state.volumes().survey();
    let mounts = spec.container.mounts.iter().filter(|mount| mount.is_read_only);
    let inputs = mounts.filter_map(|mount| {
        mount.bound_path().filter(|path| {
            survey.class_of(mount, path) == MountClass::Input
                && !path.contains("{{")
                && !survey.caches.contains(path)
                && !state.disks().values().any(|disk| disk.overlaps(path))
        })
    });
    inputs.collect()
}

/// The reports about each surveyed input of a task, by path.
pub(crate) fn reports<'a>(
    state: &'a ClusterState,
    spec: &TaskSpec,
) -> impl Iterator<Item = (&'a String, &'a InputReports)> + use<'a> {
    let inputs = &state.volumes().survey().inputs;
    let own = if inputs.is_empty() { Vec::new() } else { paths(state, spec) };
    own.into_iter().filter_map(move |path| inputs.get_key_value(&path))
}

/// The command that makes the survey list the inputs of all services; `None` if it does.
pub(super) fn survey_command(state: &ClusterState) -> Option<VolumeCommand> {
    let wanted: BTreeSet<String> =
        state.services().values().flat_map(|service| paths(state, &service.spec.task)).collect();
    let is_current = wanted.iter().eq(state.volumes().survey().inputs.keys());
    (!is_current && state.supports(Feature::Trash)).then_some(VolumeCommand::SurveyInputs(wanted))
}
