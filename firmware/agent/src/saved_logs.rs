//! Saves the last log lines of failed tasks, and removes the saved logs of deleted tasks.

use std::{collections::BTreeSet, sync::Arc};

use bramble_cluster::{AssignedTask, ContainerId, DesiredState, Digest, Slot, TaskState};
use bramble_containers::{
    ContainerState, Containers, Supervisor,
    logs::{LogSource, LogStore},
};
use bramble_images::ImageStore;
use tokio::sync::watch;

use crate::{assignment::AssignmentSnapshot, error::AgentError};

pub(crate) async fn run(
    mut current: watch::Receiver<AssignmentSnapshot>,
    supervisor: Supervisor,
) -> Result<!, AgentError> {
    let mut containers = supervisor.containers();
    let (mut recorded, mut retained) = (BTreeSet::new(), None);
    loop {
        let AssignmentSnapshot { assignment, session, .. } = current.borrow_and_update().clone();
        let known = Arc::clone(&containers.borrow_and_update());
        let assigned: BTreeSet<ContainerId> =
            assignment.tasks.iter().map(|task| task.id.into()).collect();
        recorded.retain(|id| assigned.contains(id));
        let failed: Vec<_> = assignment
            .tasks
            .iter()
            .filter(|task| has_failed(task, &known) && recorded.insert(ContainerId::from(task.id)))
            .map(|task| (supervisor.layout().log(task.id.into()), task.service.to_string()))
            .collect();
        // Only an assignment from a leader is known to list every task.
        let is_changed = session > 0 && retained.as_ref() != Some(&assigned);
        if is_changed {
            retained = Some(assigned.clone());
        }
        if is_changed || !failed.is_empty() {
            let store = LogStore::new(supervisor.layout());
            bramble_threads::blocking(move || {
                let removed = is_changed.then(|| store.retain_tasks(&assigned));
                let queued =
                    failed.into_iter().map(|(log, group)| store.record_failure(&log, group));
                for error in queued.chain(removed).filter_map(Result::err) {
                    tracing::warn!(%error, "failed to update the saved task logs");
                }
            })
            .await;
        }
        tokio::select! {
            changed = current.changed() => changed.map_err(|_| AgentError::ComponentExited)?,
            changed = containers.changed() => changed.map_err(|_| AgentError::SupervisorGone)?,
        }
    }
}

/// The values for a task's log tag.
pub(crate) fn source(task: &AssignedTask, images: &ImageStore, image: Digest) -> LogSource {
    let slot = match task.slot {
        Slot::Replica(number) => number.to_string(),
        Slot::Node(node) => node.to_string(),
    };
    LogSource {
        id: task.id.to_string(),
        name: format!("{}.{slot}.{}", task.service_name, task.id),
        image_id: images.find(image).map_or(image, |it| it.id).to_string(),
        image_name: task.spec.container.image.name.clone(),
    }
}

/// The exit code is available without a leader. The task's state covers an unhealthy task that exits with 0.
fn has_failed(task: &AssignedTask, containers: &Containers) -> bool {
    match containers.get(&ContainerId::from(task.id)).map(|it| &it.state) {
        Some(ContainerState::Exited(exit)) => {
            task.status.state == TaskState::Failed
                || (exit.code != 0 && task.desired < DesiredState::Shutdown)
        }
        _ => false,
    }
}
