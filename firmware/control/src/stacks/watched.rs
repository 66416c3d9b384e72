//! Wraps a deployment in the operation that watches it converge.

use bramble_api_types::stack::StackSpec;
use bramble_cluster::{
    ClusterState, OperationId, StackDeployment, limits,
    operation::{Operation, Phase, Rollback, Work},
};

use crate::{ControlError, backups::stack::definition};

/// The operation for a requested rollback, or for a deployment that is undone if it fails.
/// `is_failing` says that the stack's present state is not worth returning to.
pub(super) fn operation(
    state: &ClusterState,
    id: OperationId,
    deployment: StackDeployment,
    is_failing: bool,
) -> Result<Operation, ControlError> {
    let (name, stored) = (deployment.name.clone(), state.stacks().get(&deployment.name));
    let phase = if deployment.restores.is_some() { Phase::Finishing } else { Phase::Staging };
    let mut work = Rollback {
        stack: name.clone(),
        deployment: Some(Box::new(deployment)),
        ..Rollback::default()
    };
    let current = stored.and_then(|stack| stack.revisions.last());
    let is_failing = is_failing || current.is_some_and(|revision| revision.has_failed());
    let earlier = stored.and_then(|stack| stack.previous_revision()).filter(|_| is_failing);
    work.revision = earlier.or(current).map(|revision| revision.number);
    if phase == Phase::Staging && earlier.is_none() && state.services_of(&name).next().is_some() {
        let running = definition::manifest(state, &name).spec;
        let objects =
            StackSpec { sources: Default::default(), tree: Default::default(), ..running };
        let objects =
            serde_json::to_vec(&objects).map_err(|error| ControlError::internal(&error))?;
        if objects.len() <= limits::STACK_REVISION_BYTES {
            work.objects = objects.into();
        }
    }
    Ok(Operation {
        id,
        batch: id,
        stacks: [name].into(),
        work: Work::Rollback(work),
        phase,
        ..Operation::default()
    })
}
