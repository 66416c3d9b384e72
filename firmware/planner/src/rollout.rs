//! The facts about a service's update that the orchestrator, the scheduler and prefetching share.

use bramble_cluster::{Service, TaskSpec, UpdateState};

/// Whether failures have stopped a rollout.
pub(crate) fn is_paused(service: &Service) -> bool {
    let state = service.update_status.as_ref().map(|status| status.state);
    matches!(state, Some(UpdateState::Paused | UpdateState::RollbackPaused))
}

/// Whether two specs differ only in ways that need no new task.
pub(crate) fn is_equivalent(one: &TaskSpec, other: &TaskSpec) -> bool {
    one.container == other.container
        && one.resources == other.resources
        && one.restart == other.restart
        && one.networks == other.networks
        && one.network_of == other.network_of
        && one.fixed_addresses == other.fixed_addresses
        && one.log_driver == other.log_driver
        && one.on_partition == other.on_partition
        && one.force_update == other.force_update
}
