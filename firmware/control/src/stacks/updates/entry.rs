//! The deployment that takes a stack to the current version of its catalogue entry.

use std::sync::Arc;

use bramble_api_types::{
    apps::Answers,
    stack::{Base, Change, DeployRequest},
};
use bramble_compose::{
    deploy::{ContentImage, adopt, deploy_request, existing, prepare, preview},
    stack::{Step, plan},
};

use crate::{
    Control, ControlError,
    apps::installed,
    stacks::{deployer::Deployer, load, stored, upload},
};

/// The equivalent of a `stack update -c` request, built on the leader from the store's entry.
pub(super) struct EntryUpdate {
    pub(super) request: DeployRequest,
    pub(super) changes: Vec<Change>,
    pub(super) warnings: Vec<String>,
    /// Why the new version may not find or read the data.
    pub(super) risk: Option<String>,
    deployer: Deployer,
    contents: Vec<ContentImage>,
    steps: Vec<Step>,
}

impl EntryUpdate {
    pub(super) async fn plan(
        control: &Arc<Control>,
        name: &str,
        answers: &Answers,
    ) -> Result<Self, ControlError> {
        let revision = stored::find(&control.cluster.state(), name, None)?.number;
        let previous = stored::spec(control, name, Some(revision))?;
        let (merged, risk) =
            installed::merge(control, name, previous.sources.clone(), answers).await?;
        let (owned, sources) = (name.to_owned(), merged.sources);
        let (stack, files) =
            bramble_threads::blocking(move || load(&owned, sources, Some(previous))).await?;
        let deployer = Deployer::new(control, None);
        let (stack, contents) = prepare(&deployer, stack, &files).await?;
        let existing = existing(&deployer, name).await?;
        let preview = preview(&deployer, &stack, &existing, true).await?;
        let base = Some(Base::Revision(revision));
        Ok(Self {
            request: DeployRequest { base, ..deploy_request(&stack, true, &[]) },
            steps: plan(&stack, &existing, true),
            warnings: [merged.notes, stack.warnings, preview.remarks].concat(),
            changes: preview.changes,
            risk,
            deployer,
            contents,
        })
    }

    /// Stores the files that the new version mounts.
    pub(super) async fn stage(&self, control: &Control) -> Result<(), ControlError> {
        upload::store_missing(control, &self.contents).await?;
        adopt(&self.deployer, &self.steps).await
    }
}
