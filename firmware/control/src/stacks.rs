//! Stacks, from any node. A deployment takes the same steps as `bramble stack deploy`.

mod base;
mod build;
mod data_plan;
mod deployer;
mod digests;
pub(crate) mod earlier;
pub mod image_volumes;
pub mod initial_data;
pub mod layout;
mod location;
mod project;
pub mod renumbering;
pub mod restore;
mod review;
pub mod rollback;
mod sources;
pub mod stored;
pub mod transaction;
pub mod updates;
pub mod upload;
mod watched;

use std::sync::Arc;

use bramble_api_types::{
    ErrorDetail,
    initial_data::DataRequest,
    stack::{Base, ResolveImage, StackPlan, StackSources, StackSpec},
};
use bramble_compose::{
    deploy::{Cluster, check, commit, existing, needed_builds, prepare, preview},
    stack::{Stack, Step, plan, removal},
};
use bramble_images::Credentials;

use self::{deployer::Deployer, sources::Directory};
use crate::{Control, ControlError};

/// The options of a deployment.
#[derive(Debug, Default)]
pub struct DeployOptions {
    /// Whether to remove the objects that the Compose file no longer has.
    pub prunes: bool,
    /// Whether to return the plan without applying it.
    pub is_dry_run: bool,
    /// When to look up tags, if the user has chosen.
    pub resolve_image: Option<ResolveImage>,
    /// The registry credentials for the images of all services.
    pub credentials: Option<Credentials>,
    /// The state that the stack must be in. The files of a revision lend their owners to those with
    /// the same paths, and its omitted paths keep their content.
    pub base: Option<Base>,
    /// The creation time that the current revision must have, as the history reports it.
    pub base_time: Option<String>,
}

/// Creates or updates a stack, and returns the changes.
pub async fn deploy(
    control: &Arc<Control>,
    name: String,
    sources: StackSources,
    options: DeployOptions,
) -> Result<StackPlan, ControlError> {
    let previous = base::fetch(control, &name, options.base).await?;
    if let Some(time) = &options.base_time {
        base::require_time(control, &name, time).await?;
    }
    let omitted = sources.omitted.clone();
    let loaded = bramble_threads::spawn_blocking(move || load(&name, sources, previous));
    let (mut stack, files) = loaded.await.map_err(|error| ControlError::internal(&error))??;
    stack.resolve_image = options.resolve_image;
    if options.base.is_some() {
        base::warn_of_omitted(&mut stack, &omitted);
    }
    let result = deploy_loaded(control, stack.clone(), &files, options).await;
    result.map_err(|error| location::locate(error, Some(&stack), &files))
}

/// The changes that [`rollback::start`] would make. Runs on the leader.
pub async fn preview_rollback(
    control: &Arc<Control>,
    name: String,
    number: Option<u64>,
) -> Result<StackPlan, ControlError> {
    let (number, transaction) = rollback::plan(control, &name, number, None).await?;
    let stack = Stack::stored(name.clone(), stored::spec(control, &name, Some(number))?);
    let deployer = Deployer::new(control, None);
    let existing = existing(&deployer, &name).await?;
    let preview = preview(&deployer, &stack, &existing, true).await?;
    let warnings = [transaction.accepted.warnings, preview.remarks].concat();
    Ok(StackPlan { name, changes: preview.changes, data: Vec::new(), warnings })
}

fn load(
    name: &str,
    sources: StackSources,
    previous: Option<StackSpec>,
) -> Result<(Stack, Directory), ControlError> {
    let omitted = if previous.is_some() { sources.omitted.clone() } else { Vec::new() };
    let previous = previous.unwrap_or_default();
    let mut files = Directory::new(name, &sources, &previous)?;
    let changed = base::changed_files(&previous.sources, &sources);
    let loaded = files.load_stack(name, sources);
    let mut stack = loaded.map_err(|error| location::locate(error, None, &files))?;
    base::keep_omitted(&mut stack, &mut files, omitted, &changed)?;
    Ok((stack, files))
}

async fn deploy_loaded(
    control: &Arc<Control>,
    mut stack: Stack,
    files: &Directory,
    DeployOptions { prunes, is_dry_run, credentials, base, .. }: DeployOptions,
) -> Result<StackPlan, ControlError> {
    let deployer = Deployer::new(control, credentials).expecting(base);
    let mut builds = needed_builds(&deployer, &mut stack, false).await;
    let contexts = builds.iter().map(|it| {
        build::Context::new(it, files)
            .map_err(|(reason, detail)| stack.refuse(&it.service, reason).with_detail(detail))
    });
    let contexts = contexts.collect::<Result<Vec<_>, _>>()?;
    if !is_dry_run && !builds.is_empty() {
        let (prepared, _) = prepare(&deployer, stack.clone(), files).await?;
        check(&deployer, &prepared, prunes, &builds).await?;
        for (context, build) in contexts.into_iter().zip(builds.drain(..)) {
            context.build(control).await.map_err(|reason| {
                stack.refuse(&build.service, reason).with_detail(ErrorDetail::key("build"))
            })?;
        }
    }
    let (stack, images) = prepare(&deployer, stack, files).await?;
    let existing = existing(&deployer, &stack.name).await?;
    let preview = preview(&deployer, &stack, &existing, prunes).await?;
    let checked = check(&deployer, &stack, prunes, &builds).await?;
    let warnings = [stack.warnings.clone(), checked.warnings.clone(), preview.remarks].concat();
    let mut data = Vec::new();
    if is_dry_run && existing.services.is_empty() {
        let request = DataRequest { services: stack.services.clone(), ..DataRequest::default() };
        // A stack whose data suits no single node can still be deployed.
        data = initial_data::plan(control, &stack.name, &request).await.unwrap_or_default().volumes;
    }
    let result = StackPlan { name: stack.name.clone(), changes: preview.changes, data, warnings };
    if !is_dry_run {
        // Even an unchanged stack replaces a content image that was lost.
        upload::store_missing(control, &images).await?;
        let steps = plan(&stack, &existing, prunes);
        let task = bramble_threads::spawn(async move {
            commit(&deployer, (&stack, &checked), &steps, prunes, false).await
        });
        task.await.map_err(|error| ControlError::internal(&error))??;
    }
    Ok(result)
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
    Ok(StackPlan { name, changes: preview.changes, data: Vec::new(), warnings: preview.remarks })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_inside_an_unstored_directory_is_refused() {
        let stored = StackSources {
            compose:
                "services: {web: {image: web, volumes: ['./site:/a:ro', './site/conf:/b:ro']}}"
                    .to_owned(),
            files: [("site/conf/main".to_owned(), "b2xk".to_owned())].into(),
            omitted: vec!["site".to_owned()],
            ..StackSources::default()
        };
        let error = |sources| {
            let previous = StackSpec { sources: stored.clone(), ..StackSpec::default() };
            load("shop", sources, Some(previous)).err().map(|error| error.to_string())
        };
        assert_eq!(error(stored.clone()), None);
        let mut edited = stored.clone();
        edited.files.insert("site/conf/main".to_owned(), "bmV3".to_owned());
        assert!(error(edited).is_some_and(|it| it.contains("cannot change site/conf/main")));
    }
}
