//! Keeps a slot on its previous spec until the new image has arrived.
//!
//! The gate keeps a running task. If that task is lost meanwhile, a successor with the new spec
//! could not start, although the old image is still there.
//!
//! The services of a stack wait for each other's images, as Compose pulls them all first. Otherwise
//! a new version could migrate the data of an old one that is still running.

use bramble_cluster::{
    ClusterState, ContainerNetwork, DesiredState, Feature, Service, Slot, Task, TaskSpec,
    UpdateState,
};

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
        && (lacks_image || awaited_by_task(state, service, latest).is_some())
        && can_start(state, &latest.spec)
        && state.supports(Feature::AwaitedImages);
    is_usable.then_some(&**latest)
}

/// Whether a task is the [`model`] of its slot.
pub(crate) fn is_model(state: &ClusterState, service: &Service, task: &Task) -> bool {
    model(state, service, task.slot).is_some_and(|model| model.id == task.id)
}

/// The service of the same stack whose image a task's successor waits for. A later restart or edit of
/// one service does not wait, unless it changes the image.
pub(crate) fn awaited_by_task<'a>(
    state: &'a ClusterState,
    service: &'a Service,
    task: &Task,
) -> Option<&'a Service> {
    let changes_image = task.spec.container.image != service.spec.task.container.image;
    awaited(state, service, |other| changes_image || other.spec_version >= service.spec_version)
}

/// The service whose image a job waits for, because one deployment has changed both.
pub(crate) fn awaited_by_job<'a>(state: &'a ClusterState, job: &'a Service) -> Option<&'a Service> {
    job.spec
        .mode
        .is_job()
        .then(|| awaited(state, job, |other| other.spec_version == job.spec_version))?
}

fn awaited<'a>(
    state: &'a ClusterState,
    service: &'a Service,
    is_related: impl Fn(&Service) -> bool,
) -> Option<&'a Service> {
    let stack = service.spec.stack().filter(|_| !service.is_gated)?;
    let follows_compose = state.follows_compose(&service.spec);
    let other = state.services_of(stack).map(AsRef::as_ref).find(|other| {
        // Swarm's clients update one service at a time, and Bramble a release in one log entry.
        let is_tied = follows_compose || other.spec_version == service.spec_version;
        other.id != service.id && is_tied && is_related(other) && is_pulling(state, other)
    })?;
    state.supports(Feature::AwaitedImages).then_some(other)
}

/// Whether a service keeps a task of its previous version, because no node has its new image.
fn is_pulling(state: &ClusterState, service: &Service) -> bool {
    let new = &service.spec.task.container.image;
    // A rollback must not wait for the image whose failure it undoes.
    let is_updating = service
        .update_status
        .as_ref()
        .is_some_and(|status| matches!(status.state, UpdateState::Updating | UpdateState::Paused));
    is_updating
        && state.image(new).is_none()
        && state.tasks_of(service.id).any(|task| {
            let old = &task.spec.container.image;
            task.desired == DesiredState::Running && old != new && state.image(old).is_some()
        })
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
