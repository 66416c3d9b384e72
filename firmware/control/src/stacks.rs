//! Stacks, from any node. A deployment takes the same steps as `bramble stack deploy`.

mod deployer;
pub mod layout;
mod sources;
pub mod upload;

use std::sync::Arc;

use bramble_api_types::stack::{ListedStack, StackPlan, StackSources};
use bramble_compose::{
    deploy::{self, Cluster, existing, prepare, preview},
    stack::{Stack, Step, plan, removal},
};
use bramble_images::Credentials;

use self::deployer::Deployer;
use crate::{Control, ControlError};

/// The options of a deployment.
#[derive(Debug, Default)]
pub struct DeployOptions {
    /// Whether to remove the objects that the Compose file no longer has.
    pub prunes: bool,
    /// Whether to return the plan without applying it.
    pub is_dry_run: bool,
    /// The registry credentials for the images of all services.
    pub credentials: Option<Credentials>,
}

/// Lists the stacks that have services.
pub async fn list(control: &Arc<Control>) -> Result<Vec<ListedStack>, ControlError> {
    let stacks = deploy::stacks(&Deployer::new(control, None)).await?;
    Ok(stacks.into_iter().map(|(name, services)| ListedStack { name, services }).collect())
}

/// Creates or updates a stack, and returns the changes.
pub async fn deploy(
    control: &Arc<Control>,
    name: String,
    sources: StackSources,
    DeployOptions { prunes, is_dry_run, credentials }: DeployOptions,
) -> Result<StackPlan, ControlError> {
    let loaded = bramble_threads::spawn_blocking(move || sources::load_stack(sources, &name));
    let (stack, files) = loaded.await.map_err(|error| ControlError::internal(&error))??;
    let deployer = Deployer::new(control, credentials);
    let (stack, images) = prepare(&deployer, stack, &files).await?;
    let existing = existing(&deployer, &stack.name).await?;
    let preview = preview(&deployer, &stack, &existing, prunes).await?;
    if !is_dry_run {
        // Even an unchanged stack replaces a content image that was lost.
        for image in images.iter().filter(|it| control.images.find(it.digest).is_none()) {
            let mut archive = Vec::new();
            image.write(&mut archive).map_err(|error| ControlError::internal(&error))?;
            upload::store(control, image.digest, std::io::Cursor::new(archive)).await?;
        }
        if !preview.is_unchanged() {
            apply(deployer, plan(&stack, &existing, prunes)).await?;
        }
    }
    let warnings = [stack.warnings, preview.remarks].concat();
    Ok(StackPlan { name: stack.name, changes: preview.changes, warnings })
}

/// Removes a stack, except for its volumes, and returns the changes.
pub async fn remove(
    control: &Arc<Control>,
    name: String,
    is_dry_run: bool,
) -> Result<StackPlan, ControlError> {
    let deployer = Deployer::new(control, None);
    let existing = existing(&deployer, &name).await?;
    let preview = preview(&deployer, &Stack::default(), &existing, true).await?;
    if preview.is_unchanged() {
        return Err(ControlError::NotFound { kind: "stack", name });
    }
    if !is_dry_run {
        apply(deployer, removal(&existing)).await?;
    }
    Ok(StackPlan { name, changes: preview.changes, warnings: preview.remarks })
}

/// Applies the steps in a task of their own, so that a client that disconnects interrupts nothing.
async fn apply(deployer: Deployer, steps: Vec<Step>) -> Result<(), ControlError> {
    let task = bramble_threads::spawn(async move {
        for step in &steps {
            deployer.apply(step).await.map_err(|error| ControlError::Refused {
                status: error.status(),
                message: format!("{step}: {error}"),
            })?;
        }
        Ok(())
    });
    task.await.map_err(|error| ControlError::internal(&error))?
}
