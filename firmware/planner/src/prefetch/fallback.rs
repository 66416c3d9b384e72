//! Keeps a slot on its previous spec until the new image has arrived.
//!
//! The gate keeps a running task. If that task is lost meanwhile, a successor with the new spec
//! could not start, although the old image is still there.

use bramble_cluster::{
    ClusterState, ContainerNetwork, DesiredState, Feature, ImageReference, Service, Slot, Task,
    TaskSpec, UpdateState,
};

use super::siblings;
use crate::rollout::{is_equivalent, is_paused};

/// The task whose spec the next one in a slot gets; `None` for the service's own.
pub(crate) fn model<'a>(
    state: &'a ClusterState,
    service: &Service,
    slot: Slot,
) -> Option<&'a Task> {
    let status = service.update_status.as_ref()?;
    let new = &service.spec.task.container.image;
    let is_complete =
        matches!(status.state, UpdateState::Completed | UpdateState::RollbackCompleted);
    if is_complete || service.is_gated || service.spec.mode.is_job() {
        return None;
    }
    let tasks = || state.tasks_in(service.id, slot);
    let latest = tasks().max_by_key(|task| task.created)?;
    let last_started =
        tasks().filter(|task| task.started_at.is_some()).max_by_key(|task| task.created)?;
    let lacks_image = state.image(new).is_none() && latest.spec.container.image != *new;
    // After a stop or an operation, the data may no longer suit the previous version.
    let was_serving = latest.created > service.resumed
        && (latest.desired == DesiredState::Running || latest.updated_at >= status.started_at);
    let is_usable = was_serving
        && last_started.spec_version == latest.spec_version
        && latest.spec_version != service.spec_version
        && (lacks_image
            || (is_paused(service) && siblings::has_failed_to_pull(service))
            || siblings::obstacle(state, service).is_some())
        && !siblings::may_be_migrated(state, service, latest)
        && can_start(state, &latest.spec)
        && state.supports(Feature::AwaitedImages);
    is_usable.then_some(&**latest)
}

/// Whether a task is the [`model`] of its slot.
pub(crate) fn is_model(state: &ClusterState, service: &Service, task: &Task) -> bool {
    model(state, service, task.slot).is_some_and(|model| model.id == task.id)
}

/// Whether a spec is that of an earlier version which has run. An outdated task that never had a
/// node may have the new image.
pub(crate) fn is_previous(state: &ClusterState, service: &Service, spec: &TaskSpec) -> bool {
    !is_equivalent(spec, &service.spec.task)
        && state.tasks_of(service.id).any(|task| task.started_at.is_some() && *task.spec == *spec)
}

/// The previous image of a service, if its tasks keep that until the new images have arrived.
pub fn kept_image<'a>(state: &'a ClusterState, service: &Service) -> Option<&'a ImageReference> {
    let mut models = state.tasks_of(service.id).filter(|task| is_model(state, service, task));
    let kept =
        models.find(|task| task.spec.container.image != service.spec.task.container.image)?;
    Some(&kept.spec.container.image)
}

/// Whether the cluster still has the image, networks, secrets and configs of a spec.
fn can_start(state: &ClusterState, spec: &TaskSpec) -> bool {
    let has_networks = spec.network() != ContainerNetwork::Own
        || spec.networks.iter().all(|attachment| {
            attachment.target == "bridge" || state.network(&attachment.target).is_some()
        });
    let mut files = spec.container.secrets_and_configs.iter();
    state.image(&spec.container.image).is_some()
        && has_networks
        && files.all(|file| state.secrets_and_configs().contains_key(&file.id))
}
