//! Operations: work of several steps that outlives its client and its leader.
//!
//! `planner::operation` chooses each step from the state alone. The leader carries it out and records
//! the result, so a step may run twice and must be idempotent.

mod displaced;
mod restore;
mod rollback;
mod update;

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

pub use self::displaced::Displaced;
pub use self::restore::{BackupForm, Import, PartAction, Restore, RestorePart, RestoreSource};
pub use self::rollback::Rollback;
pub use self::update::{Baseline, CHECKPOINT_LIFETIME, Check, DISPLACED_LABEL, Update};
use crate::{
    ClusterState, OperationId, SCHEDULE_LABEL, ServiceSpec, StackDeployment, Timestamp, Version,
    VolumeCopy,
};

/// Work on one application.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// Its ID.
    pub id: OperationId,
    /// The ID that users see. A request for several applications starts one operation for each.
    pub batch: OperationId,
    /// The entry that last changed it.
    pub version: Version,
    /// When it started.
    pub created_at: Timestamp,
    /// When it last made progress.
    pub updated_at: Timestamp,
    /// The stacks that it locks.
    pub stacks: BTreeSet<String>,
    /// The services outside any stack that it locks.
    pub services: BTreeSet<String>,
    /// Its kind and parameters.
    pub work: Work,
    /// Its current phase.
    pub phase: Phase,
    /// Messages for the user, oldest first.
    pub progress: Vec<String>,
    /// Why it failed or is being undone.
    pub error: Option<String>,
    /// The definition that belongs to the data which it has put in the trash, or may put there.
    pub displaced: Option<Box<Displaced>>,
}

/// The kinds of operations. Variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Work {
    /// Replaces an application's data.
    Restore(Restore),
    /// Installs the cluster state that the restores of its batch need.
    Import(Import),
    /// Returns a stack to an earlier state, on request or if a deployment fails.
    Rollback(Rollback),
    /// Tries a new version of a stack, and restores its images and data if that fails.
    Update(Box<Update>),
}

/// The phases of an operation. Variants are only ever appended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// It prepares while the application runs.
    #[default]
    Staging,
    /// The application is stopping.
    Stopping,
    /// Dumps are being loaded into staged copies.
    Loading,
    /// The staged data is being put in place.
    Switching,
    /// The previous data is being put back.
    Undoing,
    /// The outcome is final and the lock is released. The application is starting.
    Finishing,
    /// It has ended. Nodes that were down clean up when they return.
    Finished,
    /// The new version of an update runs, closed to clients.
    Trying,
}

/// A change to operations. Variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationCommand {
    /// Starts all operations of a batch, or none.
    Start(Vec<Operation>),
    /// Records a step.
    Step {
        /// The operation.
        id: OperationId,
        /// The version that the step was planned against.
        version: Version,
        /// The step.
        step: OperationStep,
        /// Messages for [`Operation::progress`].
        notes: Vec<String>,
    },
    /// Undoes the uncommitted operations of a batch.
    Cancel {
        /// The batch.
        batch: OperationId,
        /// Whether to abandon an undo that cannot finish.
        is_forced: bool,
    },
    /// Commits an update whose trial has begun, regardless of its checks.
    Accept(OperationId),
    /// Deletes the files that the finished updates of a stack have kept.
    DiscardCheckpoints(String),
}

/// The result of a step. Variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationStep {
    /// The next phase begins.
    Enter(Phase),
    /// A node has done its job for one volume.
    Done {
        /// The index in [`Restore::parts`].
        part: usize,
        /// The job.
        action: PartAction,
        /// The volume after a switch or an undo, if it exists.
        copy: Option<Box<VolumeCopy>>,
    },
    /// The changes become final. If the state no longer allows that, they are undone.
    Commit,
    /// The operation is undone.
    Fail {
        /// The reason.
        error: String,
        /// Whether the backup could not be read; see [`Import::requires_all`].
        is_unreadable: bool,
    },
    /// A rollback deploys the previous state.
    Revert(Box<StackDeployment>),
    /// An update has pulled its images and probed the old version.
    Prepared(Baseline),
    /// An update needs the administrator's decision, for this reason.
    Ask(String),
}

impl Default for Work {
    fn default() -> Self {
        Self::Restore(Restore::default())
    }
}

impl Operation {
    /// The name of its kind.
    pub fn kind(&self) -> &'static str {
        match &self.work {
            _ if self.is_uninstall() => "uninstall",
            Work::Restore(_) | Work::Import(_) => "restore",
            Work::Update(update) if update.checkpoint == self.id => "update",
            Work::Rollback(_) | Work::Update(_) => "rollback",
        }
    }

    /// Whether it is a restore that removes its stack, and leaves the volumes empty.
    pub fn is_uninstall(&self) -> bool {
        self.parts().iter().any(|part| part.source == RestoreSource::Empty)
    }

    /// Its work, if it is a restore.
    pub const fn restore(&self) -> Option<&Restore> {
        if let Work::Restore(restore) = &self.work { Some(restore) } else { None }
    }

    /// Its work, if it is an update or a rollback with data.
    pub const fn update(&self) -> Option<&Update> {
        if let Work::Update(update) = &self.work { Some(update) } else { None }
    }

    /// Its work, if it is a rollback that has not ended.
    pub const fn active_rollback(&self) -> Option<&Rollback> {
        match &self.work {
            Work::Rollback(rollback) if !matches!(self.phase, Phase::Finished) => Some(rollback),
            _ => None,
        }
    }

    /// The volumes that it writes.
    pub fn parts(&self) -> &[RestorePart] {
        match &self.work {
            Work::Restore(restore) => &restore.parts,
            Work::Update(update) => &update.parts,
            Work::Import(_) | Work::Rollback(_) => &[],
        }
    }

    /// Whether other changes to its application are refused.
    pub const fn is_locking(&self) -> bool {
        !matches!(self.phase, Phase::Finishing | Phase::Finished)
            && self.active_rollback().is_none()
    }

    /// Whether it keeps a service from running.
    pub fn holds(&self, service: &ServiceSpec) -> bool {
        self.is_locking()
            && self.covers(service)
            && match (&self.work, self.phase) {
                (Work::Restore(restore), phase) => phase != Phase::Staging || restore.needs_import,
                (Work::Update(_), Phase::Trying) => service.labels.contains_key(SCHEDULE_LABEL),
                (Work::Update(_), phase) => phase != Phase::Staging,
                (Work::Import(_) | Work::Rollback(_), _) => false,
            }
    }

    /// Whether it closes a service to clients. The old version finishes its requests first.
    pub fn gates(&self, service: &ServiceSpec) -> bool {
        self.update().is_some_and(|update| {
            let is_trial =
                self.is_locking() && !matches!(self.phase, Phase::Staging | Phase::Stopping);
            is_trial
                && update.checkpoint == self.id
                && service.stack() == Some(&update.change.stack)
        })
    }

    /// Whether nothing is left to do, on any node.
    pub fn is_settled(&self) -> bool {
        self.phase == Phase::Finished && self.parts().iter().all(|part| part.has(PartAction::Clean))
    }

    /// Whether its outcome is final, and has left all data in place.
    pub(crate) fn has_displaced_nothing(&self) -> bool {
        let has_switched = self.parts().iter().any(|part| part.has(PartAction::Switch));
        let was_undone = self.restore().is_some() && self.error.is_some();
        !self.is_locking() && (was_undone || !has_switched)
    }

    /// Whether a service belongs to its application.
    pub fn covers(&self, service: &ServiceSpec) -> bool {
        self.services.contains(&service.name)
            || service.stack().is_some_and(|stack| self.stacks.contains(stack))
    }
}

impl ClusterState {
    /// The running and the most recent operations, oldest first.
    pub fn operations(&self) -> impl DoubleEndedIterator<Item = &Operation> + Clone {
        self.operations.iter().map(Arc::as_ref)
    }

    /// An operation by ID.
    pub fn operation(&self, id: OperationId) -> Option<&Operation> {
        self.operations().find(|operation| operation.id == id)
    }

    /// The operations of one request.
    pub fn batch(&self, batch: OperationId) -> impl Iterator<Item = &Operation> + Clone {
        self.operations().filter(move |operation| operation.batch == batch)
    }

    /// The operation that locks a stack.
    pub fn operation_on(&self, stack: &str) -> Option<&Operation> {
        self.locking_operations().find(|operation| operation.stacks.contains(stack))
    }

    /// The operation that is replacing a volume of this name, or a path above or below it.
    pub fn operation_on_volume(&self, name: &str) -> Option<&Operation> {
        self.locking_operations()
            .find(|operation| operation.parts().iter().any(|part| part.overlaps(name)))
    }

    /// The finished update of a stack whose checkpoint can still be restored.
    pub fn checkpoint_of(&self, stack: &str, now: Timestamp) -> Option<&Operation> {
        self.operations().filter(|operation| !operation.is_locking()).rfind(|operation| {
            operation.update().is_some_and(|update| {
                update.change.stack == stack && update.kept_until > Some(now) && update.is_sealed()
            })
        })
    }

    /// The operations whose outcome is still open.
    pub fn locking_operations(&self) -> impl Iterator<Item = &Operation> {
        self.operations().filter(|operation| operation.is_locking())
    }
}
