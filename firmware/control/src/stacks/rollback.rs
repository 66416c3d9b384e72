//! Returns a stack to an earlier state, on request or after a failed deployment. Runs on the leader.

use bramble_api_types::stack::{Accepted, Base, DeployRequest};
use bramble_cluster::{
    StackDeployment,
    operation::{Operation, OperationStep, Rollback, Update},
};

use super::{
    earlier,
    stored::{decode, find, require_images},
    transaction::Transaction,
};
use crate::{Control, ControlError};

/// Deploys a revision again as a new one, by default the last one that did not fail. Volumes are not
/// changed.
pub async fn start(
    control: &Control,
    name: &str,
    number: Option<u64>,
    base: Option<Base>,
) -> Result<Accepted, ControlError> {
    let (_, transaction) = plan(control, name, number, base).await?;
    transaction.with_image_volumes().await.commit().await
}

/// Validates a rollback. Also returns the number of the revision that it restores.
pub(super) async fn plan<'a>(
    control: &'a Control,
    name: &str,
    number: Option<u64>,
    base: Option<Base>,
) -> Result<(u64, Transaction<'a>), ControlError> {
    let state = control.cluster.state();
    let mut revision = find(&state, name, number)?;
    if number.is_none() {
        let previous = state.stacks().get(name).and_then(|stack| stack.previous_revision());
        revision = previous.ok_or_else(|| {
            ControlError::Missing(format!(
                "stack {name} has no previous revision that did not fail: see `bramble stack history {name}`"
            ))
        })?;
    }
    let spec = decode(revision)?;
    require_images(control, &spec).await.map_err(|error| {
        let advice = match error {
            ControlError::Unavailable(_) => "try again later",
            _ => "export it and deploy its files",
        };
        ControlError::Conflict(format!(
            "cannot restore revision {}: {error}; {advice}",
            revision.number
        ))
    })?;
    let request = DeployRequest { spec, prune: true, base, ..DeployRequest::default() };
    let mut transaction =
        Transaction::plan(control, name, request, None).await?.require_volumes().await?;
    transaction.deployment.restores = Some(revision.number);
    if let Some(update) =
        state.checkpoint_of(name, (control.cluster.now)()).and_then(Operation::update)
        && update.change.revision >= Some(revision.number)
    {
        transaction.accepted.warnings.push(format!(
            "the last update may have migrated the data, which stays as it is: restore that too with `bramble stack rollback {name} --with-data`"
        ));
    }
    Ok((revision.number, transaction))
}

/// The step that undoes an operation's failed deployment, with its messages.
pub(crate) async fn revert(
    control: &Control,
    operation: &Operation,
) -> (OperationStep, Vec<String>) {
    match plan_revert(control, operation).await {
        Ok(Transaction { deployment, accepted, .. }) => {
            let warnings = accepted.warnings.iter().map(|warning| format!("warning: {warning}"));
            let notes =
                [format!("rolling back stack {}", deployment.name)].into_iter().chain(warnings);
            (OperationStep::Revert(Box::new(deployment)), notes.collect())
        }
        Err(error) => {
            let error = format!("the rollback was refused: {error}");
            (OperationStep::Fail { error, is_unreadable: false }, Vec::new())
        }
    }
}

async fn plan_revert<'a>(
    control: &'a Control,
    operation: &Operation,
) -> Result<Transaction<'a>, ControlError> {
    let Rollback { stack, revision, objects, .. } =
        operation.active_rollback().ok_or_else(unreadable)?;
    if objects.is_empty() {
        return Ok(plan(control, stack, *revision, None).await?.1);
    }
    let mut transaction = plan_objects(control, stack, objects).await?;
    if revision.is_some()
        && let Ok(stored) = find(&control.cluster.state(), stack, *revision)
    {
        transaction.deployment.content = stored.content.clone();
        transaction.deployment.restores = *revision;
    }
    Ok(transaction)
}

/// The deployment that goes with an update's checkpoint, and its warnings.
pub(crate) async fn plan_checkpoint(
    control: &Control,
    work: &Update,
) -> Result<(StackDeployment, Vec<String>), ControlError> {
    let Transaction { deployment, accepted, .. } =
        plan_objects(control, &work.change.stack, &work.change.objects).await?;
    let (content, restores) = (work.previous_content.clone(), work.change.revision);
    Ok((StackDeployment { content, restores, ..deployment }, accepted.warnings))
}

/// Fails if an image of an update's checkpoint is neither in the cluster nor in its registry.
pub(crate) async fn require_checkpoint_images(
    control: &Control,
    work: &Update,
) -> Result<(), ControlError> {
    let spec = serde_json::from_slice(&work.change.objects).map_err(|_| unreadable())?;
    earlier::require_images(control, &spec, "the checkpoint").await
}

async fn plan_objects<'a>(
    control: &'a Control,
    stack: &str,
    objects: &[u8],
) -> Result<Transaction<'a>, ControlError> {
    let spec = serde_json::from_slice(objects).map_err(|_| unreadable())?;
    let request = DeployRequest { spec, prune: true, ..DeployRequest::default() };
    Transaction::plan(control, stack, request, None).await?.require_volumes().await
}

/// The parser's message could quote a secret.
fn unreadable() -> ControlError {
    ControlError::Internal("the previous state is unreadable".to_owned())
}
