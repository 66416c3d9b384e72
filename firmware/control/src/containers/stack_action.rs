//! Starts, stops and restarts the containers of a stack. The leader decides, and the container's node
//! waits for the result.

use std::time::Duration;

use bramble_agent::StopOptions;
use bramble_api_types::{
    enum_names::{DesiredState, TaskState},
    escape_component,
    task::{Task, name_in_service},
};
use bramble_cluster::{Command, Feature};
use bramble_containers::MAX_GRACE_PERIOD;
use bramble_engine::{Change, Condition};
pub use bramble_planner::container_action::Action;
use bramble_planner::container_action::{self, Refusal};
use hyper::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::subject::{Kind, Subject};
use crate::{Control, ControlError, leader, lookup, peer::Call};

/// How long a client waits for the leader to learn the result.
const RESULT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What a client asks of a container.
#[derive(Debug, Clone, Copy)]
pub struct Request {
    /// The action.
    pub action: Action,
    /// The signal that replaces the container's stop signal.
    pub signal: Option<i32>,
    /// The timeout that replaces the container's grace period.
    pub seconds: Option<i64>,
}

/// The leader's response to an action.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Decision {
    /// False if the container already was in the requested state.
    pub changed: bool,
    /// The name of the task's slot, such as `shop_db.1`.
    pub slot: String,
}

/// Records an action on the task with this ID, slot or `container_name`. It runs on the leader.
pub async fn decide(
    control: &Control,
    name: &str,
    action: Action,
) -> Result<Decision, ControlError> {
    leader::require_quorum(control)?;
    let state = control.cluster.state();
    let missing = || ControlError::NoSuchContainer { name: name.to_owned() };
    // A short name may be the prefix of an unrelated task's ID.
    let named = lookup::task(&state, name).ok();
    let named = named.filter(|task| name.contains('.') || task.id.to_string() == name);
    let task = container_action::task_with_container_name(&state, name).or(named);
    let task = task.ok_or_else(missing)?;
    let commands = match container_action::commands(&state, task, action) {
        Ok(commands) => commands,
        Err(Refusal::NotCompose(_)) => return Err(missing()),
        Err(Refusal::Locked(rejection)) => return Err(rejection.into()),
        Err(refusal) => {
            let message = format!("cannot {} the container: {refusal}", action.name());
            return Err(ControlError::Conflict(message));
        }
    };
    state.require(Feature::ContainerActions)?;
    if commands.iter().any(|command| matches!(command, Command::SetSlotStopped { .. })) {
        state.require(Feature::StoppedReplicas)?;
    }
    let changed = !commands.is_empty();
    if changed {
        control.cluster.change_all(commands).await?;
    }
    Ok(Decision { changed, slot: name_in_service(&task.service_name, task.slot) })
}

/// Carries out a request for a container of a stack, and waits until it has taken effect. Returns
/// `None` for any other container.
pub async fn perform(
    control: &Control,
    name: &str,
    request: Request,
) -> Result<Option<Change>, ControlError> {
    let action = request.action;
    let decision = match Subject::find(control, name) {
        Ok(subject) => {
            let Some(decision) = perform_here(control, &subject, request).await? else {
                return Ok(None);
            };
            decision
        }
        // A service has no container while its task is pending, or after its node has restarted.
        Err(missing @ ControlError::NoSuchContainer { .. }) => {
            match ask_leader(control, name.trim_start_matches('/'), action).await {
                Ok(decision) => decision,
                // Only the leader knows whether a stopped service has this name.
                Err(error) if error.status() != StatusCode::NOT_FOUND && has_stacks(control) => {
                    return Err(error);
                }
                Err(_) => return Err(missing),
            }
        }
        Err(error) => return Err(error),
    };
    // An earlier request may still be stopping the container.
    if decision.changed || action == Action::Stop {
        await_result(control, &decision.slot, action).await?;
    }
    Ok(Some(if decision.changed { Change::Done } else { Change::None }))
}

/// Whether a service may belong to a stack, as far as this node knows.
fn has_stacks(control: &Control) -> bool {
    control.node.network_map().services.values().any(|name| name.contains('_'))
}

/// Has the leader act on a container of this node, and waits for its exit if that ends it.
async fn perform_here(
    control: &Control,
    subject: &Subject,
    request: Request,
) -> Result<Option<Decision>, ControlError> {
    let Kind::Task(container) = &subject.kind else { return Ok(None) };
    if !container.task.as_ref().is_some_and(|task| task.has_container_actions) {
        return Ok(None);
    }
    let grace = request.seconds.map(|seconds| {
        // A negative timeout selects the longest one.
        u64::try_from(seconds).map_or(Duration::MAX, Duration::from_secs).min(MAX_GRACE_PERIOD)
    });
    let options = StopOptions { signal: request.signal, grace };
    let is_ended = request.action != Action::Start;
    let _pending = is_ended.then(|| control.containers.request_stop(container.id, options));
    let decision = ask_leader(control, &container.id.to_string(), request.action).await?;
    if is_ended {
        subject.wait(control, Condition::NotRunning)?.await;
    }
    Ok(Some(decision))
}

async fn ask_leader(
    control: &Control,
    name: &str,
    action: Action,
) -> Result<Decision, ControlError> {
    let path = format!("/bramble/tasks/{}/{}", escape_component(name), action.name());
    leader::run_unlocked(control, Call::new(Method::POST, path), decide(control, name, action))
        .await
}

/// Waits until a slot has no process or a new one. Like Docker, it does not wait for a health check.
async fn await_result(control: &Control, slot: &str, action: Action) -> Result<(), ControlError> {
    let settled = async {
        loop {
            match current_task(control, slot).await {
                // Another client's later request has reversed this one.
                Ok(task) if task.is_stopped != (action == Action::Stop) => return Ok(()),
                Ok(task) if action == Action::Stop && has_ended(&task) => return Ok(()),
                Ok(task)
                    if action != Action::Stop && task.desired_state == DesiredState::Running =>
                {
                    if task.status.state == TaskState::Rejected {
                        let message = format!("{slot} failed to start: {}", task.status.err);
                        return Err(ControlError::Conflict(message));
                    }
                    if has_process(&task) || has_ended(&task) {
                        return Ok(());
                    }
                }
                Err(error) if action == Action::Stop && error.status() == StatusCode::NOT_FOUND => {
                    return Ok(());
                }
                // An election is under way, or a slot without a history has no task for a moment.
                Ok(_) | Err(_) => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(RESULT_TIMEOUT, settled).await.unwrap_or_else(|_| {
        let verb = if action == Action::Stop { "stopped" } else { "started" };
        let message = format!("{slot} has not {verb} yet: see `bramble why {slot}`");
        Err(ControlError::Conflict(message))
    })
}

fn has_process(task: &Task) -> bool {
    task.status.container_status.as_ref().is_some_and(|container| container.pid != 0)
}

fn has_ended(task: &Task) -> bool {
    matches!(
        task.status.state,
        TaskState::Complete
            | TaskState::Shutdown
            | TaskState::Failed
            | TaskState::Rejected
            | TaskState::Orphaned
    )
}

/// The task that a name matches, according to the leader.
pub(super) async fn current_task(control: &Control, name: &str) -> Result<Task, ControlError> {
    let call = Call::get(format!("/tasks/{}", escape_component(name)));
    let local = async {
        let state = control.cluster.state();
        lookup::task(&state, name).map(|task| Task::from_cluster(&state, task))
    };
    leader::run(control, call, local).await
}
