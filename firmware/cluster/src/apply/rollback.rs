//! The steps of a rollback.

use super::Stamp;
use crate::{
    ClusterState, Command, Rejection, RevisionOutcome, limits,
    operation::{Operation, OperationStep, Phase, Work},
};

impl ClusterState {
    /// Applies the deployment that a new operation watches, so that neither exists without the other.
    pub(super) fn begin_rollback(
        &mut self,
        operation: &mut Operation,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        if let Work::Rollback(rollback) = &mut operation.work
            && let Some(deployment) = rollback.deployment.take()
        {
            self.apply_command(&Command::DeployStack(deployment), stamp)?;
            rollback.watched = stamp.version;
        }
        Ok(())
    }

    pub(super) fn step_rollback(
        &mut self,
        operation: &mut Operation,
        step: &OperationStep,
        stamp: Stamp,
    ) {
        let phase = self.next_rollback_phase(operation, step, stamp);
        operation.phase = phase.unwrap_or_else(|rejection| {
            add_error(&mut operation.error, &format!("the rollback failed: {rejection}"));
            Phase::Finished
        });
    }

    fn next_rollback_phase(
        &mut self,
        operation: &mut Operation,
        step: &OperationStep,
        stamp: Stamp,
    ) -> Result<Phase, Rejection> {
        let Operation { work: Work::Rollback(rollback), error: errors, phase, .. } = operation
        else {
            return Ok(operation.phase);
        };
        // The administrator's change may have been committed after the leader chose this step.
        if self.is_stack_changed_since(&rollback.stack, rollback.watched) {
            add_error(errors, "the stack was changed before it converged, and that change is kept");
            return Ok(Phase::Finished);
        }
        match step {
            OperationStep::Revert(deployment) => {
                self.apply_command(&Command::DeployStack(deployment.clone()), stamp)?;
                rollback.watched = stamp.version;
                return Ok(Phase::Finishing);
            }
            OperationStep::Commit => {
                self.set_revision_outcome(
                    &rollback.stack,
                    rollback.watched,
                    &RevisionOutcome::Succeeded,
                )?;
                if errors.is_some() {
                    add_error(errors, "rolled back to the previous version");
                }
            }
            OperationStep::Fail { error, .. } if *phase == Phase::Undoing => {
                add_error(errors, error)
            }
            OperationStep::Fail { error, .. } => {
                let outcome = RevisionOutcome::Failed(error.clone());
                self.set_revision_outcome(&rollback.stack, rollback.watched, &outcome)?;
                if errors.is_some() {
                    add_error(errors, "the previous version also failed to converge");
                }
                add_error(errors, error);
                if *phase == Phase::Staging {
                    return Ok(Phase::Undoing);
                }
            }
            _ => {}
        }
        Ok(Phase::Finished)
    }
}

fn add_error(errors: &mut Option<String>, error: &str) {
    let earlier = errors.take().map(|earlier| earlier + ": ").unwrap_or_default();
    *errors = Some(earlier + limits::truncated(error));
}
