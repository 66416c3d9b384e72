//! Keeps a new writer away from data until its previous writer has stopped.
//!
//! Services may share data on purpose, so only a *departing* task holds others back: its service was
//! removed, stopped or scaled down, or no longer mounts that data. The leader withholds the new task.
//! A node also waits for containers that the leader has given up on (see `node/step.rs`).

use bramble_cluster::{
    CONTAINER_NAME_LABEL, ClusterState, DesiredState, ImageName, MountedData, NodeState,
    OVERLAP_LABEL, Service, ServiceId, ServiceMode, ServiceSpec, Slot, StackDeployment, Task,
    TaskState, UpdateOrder,
};

/// Specifications are compared by the data of their first replica.
const FIRST: Slot = Slot::Replica(1);

/// The departing task that `task` must wait for, and the name of their common data.
pub(crate) fn holder<'a>(state: &'a ClusterState, task: &Task) -> Option<(&'a Task, String)> {
    if task.status.state >= TaskState::Starting || task.desired != DesiredState::Running {
        return None;
    }
    let node = task.node?;
    task.written_data().find_map(|data| {
        // A node that is down cannot report a stop, and a share fails over without it.
        let is_shared = is_shared(state, task, &data);
        let nodes = state.nodes().values().filter(|other| {
            other.id == node || (is_shared && other.status.state != NodeState::Down)
        });
        let holder = nodes.flat_map(|other| state.tasks_on(other.id)).find(|other| {
            other.is_alive()
                && (other.node == task.node || writes_to_share(state, other))
                && is_departing(state, other, task, &data)
                && other.written_data().any(|held| held.overlaps(&data))
        })?;
        Some((&**holder, data.name))
    })
}

/// Whether a task can hold back tasks on other nodes.
pub(crate) fn writes_to_share(state: &ClusterState, task: &Task) -> bool {
    task.written_data().any(|data| is_shared(state, task, &data))
}

fn is_shared(state: &ClusterState, task: &Task, data: &MountedData<'_>) -> bool {
    let volume = task.node.and_then(|node| state.volumes().local(&data.name, node));
    data.is_remote || volume.is_some_and(|volume| volume.copy.is_shared)
}

fn is_departing(state: &ClusterState, holder: &Task, next: &Task, data: &MountedData<'_>) -> bool {
    let Some(service) = state.service(holder.service) else { return true };
    if service.is_stopped || holder.desired == DesiredState::Remove {
        return true;
    }
    if holder.service == next.service
        || holder.spec_version == service.spec_version
        || service.writes_to(holder.slot, data)
    {
        return false;
    }
    // A paused update keeps old tasks indefinitely. A service that ran beside one may restart.
    let ran_beside = |earlier: &Task| {
        earlier.started_at.is_some()
            && earlier.node == next.node
            && holder
                .started_at
                .is_some_and(|start| earlier.is_alive() || earlier.status.since > start)
            && earlier.written_data().any(|written| written.overlaps(data))
    };
    holder.desired != DesiredState::Running
        || !state.tasks_of(next.service).any(|earlier| ran_beside(earlier))
}

/// Why a task waits for a [`holder`].
pub(crate) fn explain_wait(state: &ClusterState, task: &Task) -> Option<String> {
    let (holder, data) = holder(state, task)?;
    let name = &holder.service_name;
    Some(match state.service(holder.service) {
        None => format!("waits for the removed service {name} to stop writing to {data}"),
        Some(_) if holder.desired == DesiredState::Running => format!(
            "waits for an outdated task of {name} to stop writing to {data}: if its update does \
             not proceed, scale {name} to 0 and back"
        ),
        Some(_) => format!("waits for {name} to stop writing to {data}"),
    })
}

/// Whether updates and rollbacks of a service stop first, whatever their configured order.
pub(crate) fn must_stop_first(state: &ClusterState, spec: &ServiceSpec) -> bool {
    state.follows_compose(spec)
        && matches!(spec.mode, ServiceMode::Replicated { replicas: ..=1 })
        && !spec.allows_overlap()
        && spec.written_data(ServiceId::default(), FIRST).any(|data| !data.is_remote)
}

/// A warning for `start-first` with writable data.
pub fn order_warning(state: &ClusterState, spec: &ServiceSpec) -> Option<String> {
    let starts_first = [spec.update.order, spec.rollback.order].contains(&UpdateOrder::StartFirst);
    if !starts_first || spec.allows_overlap() || spec.mode.is_job() {
        return None;
    }
    let name = spec.written_data(ServiceId::default(), FIRST).next()?.name;
    let effect = match must_stop_first(state, spec) {
        true => format!("is ignored, because two tasks would write to {name}:"),
        false => {
            format!("lets two tasks write to {name}, which corrupts a database: use stop-first, or")
        }
    };
    Some(format!(
        "start-first {effect} allow the overlap with the service label {OVERLAP_LABEL}=true"
    ))
}

/// A warning if another service runs the same image on the same data, as after a rename. Services
/// for which `is_declared` holds are deployed together with this one, and share on purpose.
pub fn twin_warning(
    state: &ClusterState,
    spec: &ServiceSpec,
    is_declared: impl Fn(&Service) -> bool,
) -> Option<String> {
    let (twin, data) = twins(state, spec).find(|(twin, _)| !is_declared(twin))?;
    Some(format!(
        "shares writable {data} with {0}, which runs the same image; two database servers corrupt \
         their files: remove one of the services, or confirm with the service label \
         {OVERLAP_LABEL}=true",
        twin.spec.name
    ))
}

/// [`twin_warning`] for a service that `docker stack deploy` has probably renamed. That client does
/// not print the warnings of a new service, so this is a health problem.
pub(crate) fn rename_problem(state: &ClusterState, service: &Service) -> Option<String> {
    let stack = service.spec.stack().filter(|stack| !state.stacks().contains_key(*stack))?;
    let own = &service.spec.task.container;
    twin_warning(state, &service.spec, |other| {
        let candidate = &other.spec.task.container;
        other.spec.stack() != Some(stack)
            || other.created_at > service.created_at
            || other.spec.task.placement != service.spec.task.placement
            || (&own.entrypoint, &own.arguments, &own.environment)
                != (&candidate.entrypoint, &candidate.arguments, &candidate.environment)
    })
}

fn twins<'a>(
    state: &'a ClusterState,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = (&'a Service, String)> {
    let is_exclusive = |spec: &ServiceSpec| {
        spec.mode == ServiceMode::Replicated { replicas: 1 } && !spec.allows_overlap()
    };
    let written =
        spec.written_data(ServiceId::default(), FIRST).filter(move |_| is_exclusive(spec));
    written.flat_map(move |data| {
        state.services().values().filter_map(move |other| {
            let is_twin = other.spec.name != spec.name
                && !other.is_stopped
                && is_exclusive(&other.spec)
                && other.writes_to(FIRST, &data)
                && has_same_repository(&other.spec, spec);
            is_twin.then(|| (&**other, data.name.clone()))
        })
    })
}

pub(super) fn has_same_repository(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let [one, other] = [one, other].map(|spec| spec.task.container.image.name.parse::<ImageName>());
    matches!((one, other), (Ok(one), Ok(other)) if one.repository() == other.repository())
}

/// Refuses a deployment that keeps an orphaned service and gives its data or name to another one.
pub fn check_orphans(before: &ClusterState, deployment: &StackDeployment) -> Result<(), String> {
    let orphans = before.services_of(&deployment.name).filter(|service| {
        deployment.services.iter().all(|(id, _)| *id != service.id)
            && !deployment.removed_services.contains(&service.id)
    });
    let container_name = |spec: &ServiceSpec| spec.labels.get(CONTAINER_NAME_LABEL).cloned();
    for orphan in orphans {
        for (id, spec) in &deployment.services {
            let previous = before.service(*id);
            let refuse = |taken: String, alternative: &str| {
                Err(format!(
                    "service {}: {taken} still belongs to {}, which is no longer in the Compose \
                     files: deploy with --prune to replace that service{alternative}",
                    spec.name, orphan.spec.name
                ))
            };
            let taken = spec.written_data(*id, FIRST).find(|data| {
                orphan.writes_to(FIRST, data)
                    && previous.is_none_or(|previous| !previous.writes_to(FIRST, data))
            });
            if let Some(data) = taken.filter(|_| !spec.allows_overlap()) {
                let alternative =
                    format!(", or share the data with the service label {OVERLAP_LABEL}=true");
                return refuse(format!("volume {}", data.name), &alternative);
            }
            let name = container_name(spec);
            if name == container_name(&orphan.spec)
                && previous.is_none_or(|previous| container_name(&previous.spec) != name)
                && let Some(name) = name
            {
                return refuse(format!("the container name {name}"), "");
            }
        }
    }
    Ok(())
}
