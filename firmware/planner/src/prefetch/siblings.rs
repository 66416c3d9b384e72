//! The services of a stack wait for each other's new images, as Compose pulls them all first.
//! Otherwise a new version could migrate the data of an old one that is still running.

use bramble_cluster::{
    ClusterState, Feature, ImageReference, SCHEDULE_LABEL, Service, ServiceMode, StatusReason,
    Task, TaskSpec, TaskState, UpdateState,
};

use crate::{
    references::revision::deployed_image,
    rollout::{is_equivalent, is_paused},
    updates::release::Release,
};

/// Another service that keeps one from starting its new version.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Obstacle<'a> {
    /// Its new image has not arrived.
    Pulling(&'a Service),
    /// It has returned to its previous version, without having run the new one.
    RolledBack(&'a Service),
}

impl Obstacle<'_> {
    pub(crate) fn describe(self) -> String {
        match self {
            Self::Pulling(other) => format!("waits for the new image of {}", other.spec.name),
            Self::RolledBack(other) => {
                format!(
                    "{} was rolled back before it ran its new image: roll the stack back, or deploy it again",
                    other.spec.name
                )
            }
        }
    }
}

/// Why a service must not start the first task of its current spec.
pub(crate) fn obstacle<'a>(state: &'a ClusterState, service: &'a Service) -> Option<Obstacle<'a>> {
    let stack = service.spec.stack().filter(|_| !service.is_gated)?;
    let others = || state.services_of(stack).filter(|other| other.id != service.id);
    // A job that a deployment adds may be the migration.
    let is_moving = changes_image(state, service)
        || (service.spec.mode.is_job() && last_started(state, service).is_none());
    let rolled_back = others().find(|other| is_moving && has_given_up(state, service, other));
    let found = rolled_back.map(|other| Obstacle::RolledBack(other)).or_else(|| {
        let pulling =
            others().find(|other| is_pulling(state, other) && is_tied(state, service, other));
        pulling.map(|other| Obstacle::Pulling(other))
    })?;
    let has_started = last_started(state, service)
        .is_some_and(|task| is_equivalent(&task.spec, &service.spec.task));
    (!has_started && state.supports(Feature::AwaitedImages)).then_some(found)
}

/// Whether a service could still run its previous version, and does not have its new image.
pub(crate) fn is_pulling(state: &ClusterState, service: &Service) -> bool {
    let is_updating = match &service.update_status {
        Some(status) => {
            status.state != UpdateState::Completed
                && service.spec.mode != (ServiceMode::Replicated { replicas: 0 })
        }
        None => service.spec.mode.is_job() && !service.spec.labels.contains_key(SCHEDULE_LABEL),
    };
    let new = &service.spec.task.container.image;
    let is_previous = |spec: &TaskSpec| {
        spec.container.image != *new && state.image(&spec.container.image).is_some()
    };
    is_updating
        // After an operation, no task gets the previous version.
        && service.resumed < service.spec_version
        && (state.image(new).is_none() || (is_paused(service) && has_failed_to_pull(service)))
        && last_spec(state, service).is_some_and(is_previous)
}

/// Whether a missing image has stopped or undone a service's update.
pub(crate) fn has_failed_to_pull(service: &Service) -> bool {
    let reason = service.update_status.as_ref().and_then(|status| status.reason());
    reason == Some(StatusReason::PullFailed)
}

/// Whether a job has run a new image since `task` got its spec. Only Swarm's clients cause that,
/// because they update a stack's services one at a time.
pub(super) fn may_be_migrated(state: &ClusterState, service: &Service, task: &Task) -> bool {
    let stack = service.spec.stack().filter(|_| !state.follows_compose(&service.spec));
    stack.into_iter().flat_map(|stack| state.services_of(stack)).any(|job| {
        let new = &job.spec.task.container.image;
        let is_new_run = |run: &Task| run.spec_version == job.spec_version && run.node.is_some();
        job.spec.mode.is_job()
            && job.spec_version > task.spec_version
            && job.previous_spec.as_ref().is_some_and(|old| old.task.container.image != *new)
            && state.image(new).is_some()
            && state.tasks_of(job.id).any(|run| is_new_run(run))
    })
}

/// The spec of a service's latest start, or else the one before its latest change.
fn last_spec<'a>(state: &'a ClusterState, service: &'a Service) -> Option<&'a TaskSpec> {
    let previous = || service.previous_spec.as_ref().map(|spec| &*spec.task);
    last_started(state, service).map(|task| &*task.spec).or_else(previous)
}

fn last_started<'a>(state: &'a ClusterState, service: &Service) -> Option<&'a Task> {
    let started = state.tasks_of(service.id).filter(|task| has_run(task));
    started.max_by_key(|task| task.created).map(AsRef::as_ref)
}

/// A short job can exit before its node has reported that it runs.
fn has_run(task: &Task) -> bool {
    task.started_at.is_some() || task.status.state == TaskState::Complete
}

/// Whether the latest task that a service has started has another image than its spec.
pub(crate) fn changes_image(state: &ClusterState, service: &Service) -> bool {
    last_started(state, service)
        .is_some_and(|task| task.spec.container.image != service.spec.task.container.image)
}

/// Whether a service's change belongs with that of `other`. A later restart or edit of one service
/// does not, unless it changes the image.
fn is_tied(state: &ClusterState, service: &Service, other: &Service) -> bool {
    let is_pending =
        || other.spec_version > service.spec_version && last_started(state, service).is_some();
    other.spec_version == service.spec_version
        || (state.follows_compose(&service.spec) && (is_pending() || changes_image(state, service)))
}

/// Whether `other` has returned to the image that it had before a service's change, without having
/// run the one that it got together with that change.
fn has_given_up(state: &ClusterState, service: &Service, other: &Service) -> bool {
    let current = &other.spec.task.container.image;
    let Some(abandoned) = abandoned_image(state, service, other) else { return false };
    let runs = || state.tasks_of(other.id).filter(|task| has_run(task));
    let was_deployed = || {
        let stack = service.spec.stack().and_then(|stack| state.stacks().get(stack));
        let earlier = stack.and_then(|stack| stack.revisions.iter().nth_back(1));
        earlier.and_then(|earlier| deployed_image(&earlier.content, &other.spec.name))
            == Some(current.clone())
    };
    let has_run_before = runs().any(|task| {
        task.spec.container.image == *current && task.spec_version < service.spec_version
    });
    abandoned != *current
        && runs().all(|task| task.spec.container.image != abandoned)
        && state.image(current).is_some()
        // The history may have lost the earlier tasks of a service that restarts often.
        && (has_run_before || was_deployed())
}

/// The image that `other` got together with a service's own, if `other` was changed again since.
fn abandoned_image(
    state: &ClusterState,
    service: &Service,
    other: &Service,
) -> Option<ImageReference> {
    let own = &service.spec.task.container.image;
    if let Some(stack) = state.stacks().get(service.spec.stack()?) {
        let content =
            &stack.revisions.last().filter(|_| other.spec_version > stack.version)?.content;
        // Unlike the previous spec, the revision outlasts restarts and scaling.
        if let Some(deployed) = deployed_image(content, &service.spec.name) {
            return deployed_image(content, &other.spec.name).filter(|_| deployed.name == own.name);
        }
    }
    let previous = &other.previous_spec.as_ref()?.task.container.image;
    let is_related = other.spec_version > service.spec_version
        && Release::of(&previous.name) == Release::of(&own.name);
    is_related.then(|| previous.clone())
}
