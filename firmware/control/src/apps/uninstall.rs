//! Removes an installed application, and keeps its data or puts it in the trash.

use std::sync::Arc;

use bramble_api_types::apps::{UninstallRequest, Uninstalled};
use bramble_catalog::ID_LABEL;
use bramble_cluster::Feature;
use bramble_planner::operation::uninstall;

use super::retained;
use crate::{Control, ControlError, operations, stacks};

/// Its files in shared folders and its backups are kept either way.
pub async fn uninstall(
    control: &Arc<Control>,
    stack: String,
    request: &UninstallRequest,
) -> Result<Uninstalled, ControlError> {
    let state = control.cluster.state();
    if !state.services_of(&stack).any(|service| service.spec.labels.contains_key(ID_LABEL)) {
        return Err(ControlError::Missing(format!(
            "no application `{stack}` is installed: see `bramble app ls`, or remove a stack that is \
             not from a store with `bramble stack rm`"
        )));
    }
    if request.trash {
        state.require(Feature::Uninstall)?;
        if let Some(planned) = uninstall::plan(&state, &stack).map_err(ControlError::Conflict)? {
            let started = operations::start(control, operations::id_or_new(None)?, vec![planned]);
            return Ok(Uninstalled { operation: Some(started.await?) });
        }
    }
    state.check_stack_unlocked(&stack)?;
    if state.services_of(&stack).any(|service| service.spec.task.writes_data()) {
        retained::keep_files(control, &stack).await.map_err(|error| {
            ControlError::Conflict(format!(
                "failed to save the passwords that the data of {stack} needs: {error}; nothing was \
                 changed"
            ))
        })?;
    }
    stacks::remove(control, stack, false).await?;
    Ok(Uninstalled::default())
}
