//! Starts, stops and restarts the containers of a stack. The leader decides, and the container's node
//! waits for the result.

use std::time::Duration;

use bramble_api_types::{
    enum_names::{DesiredState, TaskState},
    escape_component,
    task::{Task, name_in_service},
};
use bramble_cluster::{AssignedTask, Feature};
use bramble_engine::Change;
pub use bramble_planner::container_action::Action;
use bramble_planner::container_action::{self, Refusal};
use hyper::Method;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::subject::{Kind, Subject};
use crate::{Control, ControlError, leader, lookup, peer::Call};

/// How long a client waits for the new container.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The leader's response to an action.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Decision {
    /// False if the container already was in the requested state.
    pub changed: bool,
}

/// Records an action on a task. It runs on the leader.
pub async fn decide(control: &Control, id: &str, action: Action) -> Result<Decision, ControlError> {
    leader::require_quorum(control)?;
    let state = control.cluster.state();
    state.require(Feature::ContainerActions)?;
    let commands = match container_action::commands(&state, lookup::task(&state, id)?, action) {
        Ok(commands) => commands,
        Err(Refusal::Locked(rejection)) => return Err(rejection.into()),
        Err(refusal) => {
            let message = format!("cannot {} the container: {refusal}", action.name());
            return Err(ControlError::Conflict(message));
        }
    };
    let changed = !commands.is_empty();
    if changed {
        control.cluster.change_all(commands).await?;
    }
    Ok(Decision { changed })
}

impl Subject {
    /// Carries out an action on a container of a stack, and waits until it has taken effect. Returns
    /// `None` for any other container.
    pub async fn act_in_stack(
        &self,
        control: &Control,
        action: Action,
        signal: Option<i32>,
        seconds: Option<i64>,
    ) -> Result<Option<Change>, ControlError> {
        let Kind::Task(container) = &self.kind else { return Ok(None) };
        let Some(task) = container.task.as_ref().filter(|task| task.has_container_actions) else {
            return Ok(None);
        };
        let id = task.id.to_string();
        let call = Call::new(Method::POST, format!("/bramble/tasks/{id}/{}", action.name()));
        let decision = leader::run_unlocked(control, call, decide(control, &id, action)).await?;
        let was_running = self.run().is_some();
        if was_running && action != Action::Start {
            // The agent stops the container too, but knows nothing of the client's signal and timeout.
            self.stop(control, signal, seconds).await?;
        }
        if action != Action::Stop && decision.changed {
            await_successor(control, task).await?;
        }
        let is_changed = if action == Action::Stop { was_running } else { decision.changed };
        Ok(Some(if is_changed { Change::Done } else { Change::None }))
    }
}

/// Waits until the next task of a slot has a container. Like Docker, it does not wait for a health check.
async fn await_successor(control: &Control, task: &AssignedTask) -> Result<(), ControlError> {
    let slot = name_in_service(&task.service_name, task.slot);
    let started = async {
        loop {
            // Without a task history, the slot has no task for a moment.
            if let Ok(current) = current_task(control, &slot).await
                && current.desired_state == DesiredState::Running
            {
                let status = current.status;
                if status.state == TaskState::Rejected {
                    let message = format!("{slot} failed to start: {}", status.err);
                    return Err(ControlError::Conflict(message));
                }
                let has_process =
                    status.container_status.is_some_and(|container| container.pid != 0);
                if has_process || matches!(status.state, TaskState::Complete | TaskState::Failed) {
                    return Ok(());
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(START_TIMEOUT, started).await.unwrap_or_else(|_| {
        let message = format!("{slot} has not started yet: see `bramble why {slot}`");
        Err(ControlError::Conflict(message))
    })
}

/// The task that a name matches, according to the leader.
pub(super) async fn current_task(control: &Control, slot: &str) -> Result<Task, ControlError> {
    let call = Call::get(format!("/tasks/{}", escape_component(slot)));
    let local = async {
        let state = control.cluster.state();
        lookup::task(&state, slot).map(|task| Task::from_cluster(&state, task))
    };
    leader::run(control, call, local).await
}
