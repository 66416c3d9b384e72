//! Records the definition that belongs to the data which an operation may put in the trash.

use bramble_cluster::{
    ClusterState, Feature, format,
    operation::{Displaced, Operation},
};
use bramble_planner::trash::displaced_volumes;

use crate::backups::stack::definition;

/// Leaves room below the size limit of a log entry.
const BATCH_BYTES: usize = 7 << 20;

/// Completes the operations of one request.
pub(super) fn record(state: &ClusterState, operations: &mut [Operation]) {
    if !state.supports(Feature::Trash) {
        return;
    }
    let mut bytes: usize = operations.iter().map(|operation| format::encode(operation).len()).sum();
    for operation in operations {
        let Some(mut displaced) = of(state, operation) else { continue };
        bytes += displaced.manifest.len();
        if bytes > BATCH_BYTES {
            displaced.manifest = Default::default();
        }
        operation.displaced = Some(Box::new(displaced));
    }
}

fn of(state: &ClusterState, operation: &Operation) -> Option<Displaced> {
    displaced_volumes(operation).next()?;
    if let Some(update) = operation.update() {
        // The rollback of an update displaces the data of the new version.
        return match &update.change.deployment {
            Some(new) => of_stack(&state.after_deployment(new).ok()?, &new.name),
            None => of_stack(state, &update.change.stack),
        };
    }
    let deployed = operation.restore()?.deployment.as_ref().map(|deployment| &deployment.name);
    let only = operation.stacks.first().filter(|_| operation.stacks.len() == 1);
    match deployed.or(only) {
        Some(stack) => of_stack(state, stack),
        None => Some(Displaced::default()),
    }
}

fn of_stack(state: &ClusterState, stack: &str) -> Option<Displaced> {
    if state.services_of(stack).next().is_none() {
        return Some(Displaced::default());
    }
    Some(Displaced {
        stack: Some(stack.to_owned()),
        manifest: serde_json::to_vec(&definition::manifest(state, stack)).ok()?.into(),
        images: definition::images(state, stack),
    })
}
