//! `/tasks`: each run of a service's container.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    response::{IntoResponse, Response},
    routing::{MethodRouter, get, post},
};
use bramble_api_types::{
    enum_names::docker_name,
    task::{Task, name_in_service},
};
use bramble_cluster::{ClusterState, DesiredState, Labels, Service, TaskSpec};
use bramble_control::{
    Control,
    containers::stack_action::{self, Action},
    filters::Filters,
    health, lookup,
};

use crate::{
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

const FILTERS: [&str; 8] =
    ["id", "label", "name", "node", "service", "desired-state", "_up-to-date", "runtime"];

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/tasks", get(list))
        .read("/tasks/{id}", get(inspect))
        .change("/bramble/tasks/{id}/start", container_action(Action::Start))
        .change("/bramble/tasks/{id}/stop", container_action(Action::Stop))
        .change("/bramble/tasks/{id}/restart", container_action(Action::Restart))
}

fn container_action(action: Action) -> MethodRouter<Arc<Control>> {
    post(move |State(control): State<Arc<Control>>, Path(id): Path<String>| async move {
        stack_action::decide(&control, &id, action).await.map(Json).map_err(ApiError::from)
    })
}

async fn list(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let filters = parameters.filters(&FILTERS)?;
    filters.check_values("desired-state", &["running", "shutdown", "accepted", "remove"])?;
    let state = control.cluster.state();
    let (now, has_waits) = ((control.cluster.now)(), parameters.flag("waits"));
    let is_for_progress = filters.values("_up-to-date").next().is_some();
    // Listing 10,000 tasks takes about a second, so this runs on a blocking thread.
    Ok(bramble_threads::blocking(move || {
        let tasks = state.tasks().values().filter(|task| matches_filters(&state, &filters, task));
        let tasks: Vec<&bramble_cluster::Task> = tasks.map(AsRef::as_ref).collect();
        let waits = health::waits(&state, now, tasks.iter().copied().filter(|_| has_waits));
        let tasks = tasks.into_iter().map(|task| {
            let mut json = Task::from_cluster(&state, task);
            json.status.wait = waits.get(&task.id).copied().map(health::present_wait);
            // Docker's progress display, which sends that filter, waits forever for a job's slot 0.
            // Everywhere else, a slot is the number in the task's name, which starts at 1.
            if is_for_progress && json.job_iteration.is_some() {
                json.slot = json.slot.saturating_sub(1);
            }
            json
        });
        Json(tasks.collect::<Vec<_>>()).into_response()
    })
    .await)
}

async fn inspect(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<Task>, ApiError> {
    let state = control.cluster.state();
    Ok(Json(Task::from_cluster(&state, lookup::task(&state, &id)?)))
}

fn matches_filters(state: &ClusterState, filters: &Filters, task: &bramble_cluster::Task) -> bool {
    let hostname = || Some(&state.node(task.node?)?.description.hostname);
    let none = Labels::new();
    let labels = state.service(task.service).map_or(&none, |service| &service.spec.labels);
    let is_current = || state.service(task.service).is_some_and(|it| is_up_to_date(it, task));
    filters.accepts("id", |value| lookup::has_prefix(task.id, value))
        && filters.accepts("name", |value| {
            name_in_service(&task.service_name, task.slot).starts_with(value)
        })
        && filters.accepts("service", |value| {
            task.service_name == value || lookup::has_prefix(task.service, value)
        })
        && filters.accepts("node", |value| {
            hostname().is_some_and(|name| name == value)
                || task.node.is_some_and(|node| lookup::has_prefix(node, value))
        })
        && filters.accepts("desired-state", |value| is_desired(task.desired, value))
        && filters.accepts("_up-to-date", |value| (value == "true") == is_current())
        && filters.accepts("runtime", |value| value == "container")
        // Tasks have no labels of their own: `docker stack ps` filters by the service's labels.
        && filters.matches_labels("label", labels)
}

/// Whether a task matches its service's current specification. After a partial update is rolled
/// back, this includes the tasks that the update never reached.
fn is_up_to_date(service: &Service, task: &bramble_cluster::Task) -> bool {
    let desired = &service.spec.task;
    let has_same_spec = || {
        // A placement change alone does not require a restart.
        let placement = desired.placement.clone();
        TaskSpec { placement, ..TaskSpec::clone(&task.spec) } == **desired
    };
    // A job is rerun even if its specification is unchanged.
    service.spec_version == task.spec_version || (!service.spec.mode.is_job() && has_same_spec())
}

fn is_desired(desired: DesiredState, requested: &str) -> bool {
    // Docker's `accepted` is an intermediate state that Bramble skips, so it matches `running`.
    docker_name(desired) == requested
        || (requested == "accepted" && desired == DesiredState::Running)
}

#[cfg(test)]
mod tests;
