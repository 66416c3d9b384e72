//! The next step of a rollback. `cluster::operation::Rollback` describes its phases.

use bramble_cluster::{
    ClusterState, Timestamp,
    operation::{Operation, OperationStep, Phase, Rollback},
};

use super::Next;
use crate::revision::{Judge, Verdict};

pub(super) fn next(
    state: &ClusterState,
    operation: &Operation,
    work: &Rollback,
    now: Timestamp,
) -> Next {
    match operation.phase {
        Phase::Finished => Next::Idle,
        _ if state.is_stack_changed_since(&work.stack, work.watched) => {
            Next::enter(Phase::Finished)
        }
        Phase::Undoing if work.revision.is_none() && work.objects.is_empty() => {
            Next::fail("no previous version to roll back to".to_owned())
        }
        Phase::Undoing => match migrating(state, work) {
            Some(name) => Next::fail(format!(
                "not rolled back, because {name} may still be migrating its data: check its log, \
                 then wait or run `bramble stack rollback {}`",
                work.stack
            )),
            None => Next::Revert,
        },
        phase => {
            let (deployed, monitors) =
                ((work.watched, operation.updated_at), phase == Phase::Staging);
            match (Judge { state, now, deployed, monitors, deadlines: Vec::new() })
                .stack(&work.stack)
            {
                Verdict::Converged => Next::Record(
                    OperationStep::Commit,
                    vec![format!("stack {} converged", work.stack)],
                ),
                Verdict::Failed(reason) => Next::fail(reason),
                Verdict::Waiting(reason) if reason.is_empty() => {
                    Next::Wait(format!("waiting for stack {} to converge", work.stack))
                }
                Verdict::Waiting(reason) => Next::Wait(reason),
                Verdict::Failing(reason) => Next::Wait(format!("{reason}; retrying")),
            }
        }
    }
}

/// A service whose new task has writable data and has not passed its health check.
fn migrating<'a>(state: &'a ClusterState, work: &'a Rollback) -> Option<&'a str> {
    let mut tasks = state.services_of(&work.stack).flat_map(|service| state.tasks_of(service.id));
    let found = tasks.find(|task| {
        task.status.is_slow_start() && task.spec.writes_data() && task.spec_version >= work.watched
    });
    found.map(|task| task.service_name.as_str())
}
