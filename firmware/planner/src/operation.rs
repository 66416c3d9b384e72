//! The next step of an operation. It follows from the state alone, so a new leader continues where
//! the previous one stopped.

pub mod dump;
mod parts;
mod placement;
mod request;
mod restore;
mod rollback;
mod shared_data;
pub mod uninstall;
pub mod update;

use bramble_cluster::{
    ClusterState, NodeId, Timestamp,
    operation::{Operation, OperationStep, PartAction, Phase, Work},
};

pub use self::{
    request::{Destination, RestorePlanner, VolumeToRestore, applications},
    shared_data::{Sharing, keep_shared_data, sharing},
};

/// The leader's next action for an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// Nothing, unless a node returns.
    Idle,
    /// Wait for this to happen.
    Wait(String),
    /// Wait for something that may need the administrator. The text is a health warning.
    Blocked(String),
    /// Record a step and its messages.
    Record(OperationStep, Vec<String>),
    /// Have a node do a job, and record the result.
    Job {
        /// The index of the volume.
        part: usize,
        /// The node.
        node: NodeId,
        /// The job.
        action: PartAction,
    },
    /// Install the backup's state and images, and record the result.
    Import,
    /// Plan the deployment of a stack's previous state, and record it.
    Revert,
    /// Pull the images of an update and probe its old version.
    Prepare,
    /// Probe the new version of an update until it has passed or failed.
    Try,
    /// Remove something that an uninstalled application has left. Nothing is recorded.
    Remove(uninstall::Leftover),
}

impl Next {
    const fn enter(phase: Phase) -> Self {
        Self::Record(OperationStep::Enter(phase), Vec::new())
    }

    const fn fail(error: String) -> Self {
        Self::Record(OperationStep::Fail { error, is_unreadable: false }, Vec::new())
    }
}

/// Decides the next step.
pub fn next_step(state: &ClusterState, operation: &Operation, now: Timestamp) -> Next {
    match &operation.work {
        Work::Restore(_) => restore::Progress { state, operation, now }.next(),
        Work::Update(work) => update::next(&restore::Progress { state, operation, now }, work),
        Work::Rollback(work) => rollback::next(state, operation, work, now),
        Work::Import(import) => {
            let is_staging =
                |other: &Operation| other.phase == Phase::Staging && other.id != operation.id;
            match operation.phase {
                Phase::Staging
                    if import.requires_all && state.batch(operation.batch).any(is_staging) =>
                {
                    Next::Wait("reading the whole backup before anything is changed".to_owned())
                }
                Phase::Staging => Next::Import,
                Phase::Finished => Next::Idle,
                _ => Next::enter(Phase::Finished),
            }
        }
    }
}

/// The step that records a job's failure; `None` if the job must be repeated until it succeeds.
pub fn after_failure(
    operation: &Operation,
    (part, action): (usize, PartAction),
    error: &str,
    is_unreadable: bool,
) -> Option<(OperationStep, Vec<String>)> {
    let error = format!("{}: {error}", operation.parts().get(part)?.name);
    match action {
        PartAction::Undo => None,
        PartAction::Switch if operation.update().is_some() => None,
        PartAction::Clean => Some((
            OperationStep::Done { part, action, copy: None },
            vec![format!("warning: {error}")],
        )),
        _ => Some((OperationStep::Fail { error, is_unreadable }, Vec::new())),
    }
}

/// A user-facing description of an operation's current activity.
pub fn activity(state: &ClusterState, operation: &Operation, now: Timestamp) -> Option<String> {
    match next_step(state, operation, now) {
        Next::Wait(text) | Next::Blocked(text) => Some(text),
        Next::Import => Some("restoring the cluster state and images".to_owned()),
        Next::Prepare => Some("pulling the new images".to_owned()),
        Next::Try => Some("trying the new version".to_owned()),
        Next::Job { part, node, action } => {
            let is_update = operation.update().is_some();
            let verb = match action {
                PartAction::Stage if operation.is_uninstall() => return None,
                PartAction::Stage if is_update => "copying",
                PartAction::Load if is_update => "completing the checkpoint of",
                PartAction::Switch if is_update => "putting back the previous data of",
                PartAction::Stage => "restoring",
                PartAction::Load => "loading the dump of",
                PartAction::Undo => "putting back the previous data of",
                PartAction::Quiesce | PartAction::Switch | PartAction::Clean => return None,
            };
            let name = &operation.parts().get(part)?.name;
            Some(format!("{verb} volume {name} on {}", state.hostname(node)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod simulation;
