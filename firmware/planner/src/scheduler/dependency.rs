//! Startup dependencies, set by a label such as `db=healthy setup=done`.
//!
//! They delay a service's first task and, in a stored stack, its first task after a deployment that
//! changes both services. Otherwise the service must tolerate the loss of a dependency, as it must a
//! node failure.

use std::collections::BTreeSet;

use bramble_cluster::{
    Change, ClusterState, DesiredState, SCHEDULE_LABEL, Service, ServiceMode, Task, TaskState,
};

use crate::{
    orchestrator::update::is_in_progress,
    prefetch::{
        self,
        siblings::{self, Obstacle},
    },
    rollout::is_equivalent,
    volumes::location::Wait,
};

/// The label that lists dependencies and their conditions: `started`, `healthy` or `done`.
const DEPENDS_LABEL: &str = "bramble.depends-on";

/// The services that a service depends on, or whose network it shares.
pub(crate) fn needed<'a>(
    state: &'a ClusterState,
    service: &'a Service,
) -> impl Iterator<Item = &'a Service> {
    let entries =
        service.spec.labels.get(DEPENDS_LABEL).into_iter().flat_map(|it| it.split_whitespace());
    let named = entries.filter_map(|entry| state.service_by_name(entry.split('=').next()?));
    named.chain(state.network_owner(&service.spec.task))
}

/// Describes a service's unmet dependency.
pub(super) fn missing(state: &ClusterState, service: &Service) -> Option<Wait> {
    let wait = match siblings::obstacle(state, service) {
        Some(obstacle @ Obstacle::Pulling(_)) => Wait::Step(obstacle.describe()),
        Some(obstacle @ Obstacle::RolledBack(_)) => Wait::Outage(obstacle.describe()),
        None => unmet_condition(state, service)?,
    };
    // The services that it waits for may be waiting for its image.
    let image = &service.spec.task.container.image.name;
    Some(
        prefetch::failure(service)
            .map_or(wait, |reason| Wait::Outage(format!("failed to pull {image}: {reason}"))),
    )
}

fn unmet_condition(state: &ClusterState, service: &Service) -> Option<Wait> {
    let needed = service.spec.labels.get(DEPENDS_LABEL)?;
    let has_run = state.tasks_of(service.id).any(|task| has_started(service, task));
    if has_run && !is_redeployed(state, service) {
        return None;
    }
    // A service that ran without a dependency before a restore or update does not wait for it afterwards.
    let is_resuming = has_run || service.resumed > service.spec_version;
    needed.split_whitespace().find_map(|needed| {
        let (name, condition) = needed.split_once('=').unwrap_or((needed, "started"));
        let Some(other) = state.service_by_name(name) else {
            return (!is_resuming)
                .then(|| Wait::Outage(format!("waits for {name}, which does not exist")));
        };
        if is_resuming && other.spec.mode == (ServiceMode::Replicated { replicas: 0 }) {
            return None;
        }
        let is_changed = other.spec_version >= service.spec_version
            && state.follows_compose(&service.spec)
            && !other.spec.labels.contains_key(SCHEDULE_LABEL);
        if has_run && !is_changed {
            return None;
        }
        let mut tasks = state.tasks_of(other.id).filter(|task| {
            !is_changed
                || task.spec_version == other.spec_version
                || (task.desired == DesiredState::Running
                    && is_equivalent(&task.spec, &other.spec.task))
        });
        // A task with a health check is running only once healthy.
        let (is_met, description) = match condition {
            "done" => (is_done(state, other), "to complete successfully"),
            "healthy" => (tasks.any(|task| state.runs(task)), "to be healthy"),
            _ => (tasks.any(|task| has_started(other, task)), "to start"),
        };
        let is_off =
            other.is_stopped || other.spec.mode == (ServiceMode::Replicated { replicas: 0 });
        let wait = if is_off { Wait::Outage } else { Wait::Step };
        (!is_met).then(|| wait(format!("waits for {name} {description}")))
    })
}

/// Whether a service waits for `other`, directly or through further services.
pub(crate) fn depends_on(state: &ClusterState, service: &Service, other: &Service) -> bool {
    let (mut pending, mut seen) = (vec![service], BTreeSet::new());
    while let Some(next) = pending.pop() {
        let entries = next
            .spec
            .labels
            .get(DEPENDS_LABEL)
            .into_iter()
            .flat_map(|list| list.split_whitespace());
        let needed = entries.filter_map(|entry| state.service_by_name(entry.split('=').next()?));
        pending.extend(needed.filter(|needed| seen.insert(needed.id)));
    }
    seen.contains(&other.id)
}

/// Whether a service has yet to start the first task of an update.
fn is_redeployed(state: &ClusterState, service: &Service) -> bool {
    let mut current =
        state.tasks_of(service.id).filter(|it| it.spec_version == service.spec_version);
    (is_in_progress(service) || service.spec.mode.is_job())
        && !current.any(|task| has_started(service, task))
}

/// After a restore, the services start in order again. A completed task does not run again.
fn has_started(service: &Service, task: &Task) -> bool {
    let is_kept = task.status.state == TaskState::Complete && task.desired == DesiredState::Running;
    task.started_at.is_some() && (task.created >= service.resumed || is_kept)
}

/// Whether a change to a service may affect its dependents.
pub(crate) fn may_be_met_by(change: &Change<'_, Service>) -> bool {
    change.alters(|service| {
        (&service.spec.name, service.spec.mode, service.spec_version, service.resumed)
    })
}

/// Whether a service has completed.
pub(crate) fn is_done(state: &ClusterState, service: &Service) -> bool {
    let completed = state.tasks_of(service.id).filter(|task: &&std::sync::Arc<Task>| {
        task.status.state == TaskState::Complete && task.spec_version == service.spec_version
    });
    let desired = match service.spec.mode {
        ServiceMode::Replicated { replicas: desired }
        | ServiceMode::ReplicatedJob { completions: desired, .. } => desired,
        ServiceMode::Global | ServiceMode::GlobalJob => 1,
    };
    u32::try_from(completed.count()).unwrap_or(u32::MAX) >= desired.max(1)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bramble_cluster::{RestartCondition, ServiceMode, ServiceSpec, TaskState};

    use super::*;
    use crate::world::{World, spec};

    fn waiting(name: &str, needed: &str) -> ServiceSpec {
        let mut spec = spec(name, 1);
        spec.labels.insert(DEPENDS_LABEL.to_owned(), needed.to_owned());
        spec
    }

    #[test]
    fn dependencies_delay_only_the_first_start() {
        let mut world = World::new(2);
        let web = world.create(waiting("web", "db=healthy setup=done"));
        world.converge();
        let error = |world: &World| world.claims(web)[0].status.error.clone();
        assert_eq!(error(&world), "waits for db, which does not exist");
        let database = world.create(spec("db", 1));
        let mut setup = spec("setup", 1);
        setup.mode = ServiceMode::ReplicatedJob { completions: 1, concurrent: 1 };
        Arc::make_mut(&mut setup.task).restart.condition = RestartCondition::OnFailure;
        let setup = world.create(setup);
        world.run_for(crate::timing::EXPLAIN_INTERVAL);
        assert_eq!(error(&world), "waits for setup to complete successfully");
        let task = world.alive(setup)[0].clone();
        world.report(&task, TaskState::Complete);
        world.converge();
        assert_eq!(world.alive(web).len(), 1);
        world.scale(database, 0);
        world.scale(web, 2);
        world.converge();
        assert_eq!(world.alive(web).len(), 2, "later starts do not wait");
    }
}
