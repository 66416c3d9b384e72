//! Turns a request for an update into its plan and operation.

use std::sync::Arc;

use bramble_api_types::{
    container::write_image,
    escape,
    stack_update::{ImageChange, TrialPlan, UpdatePlan, UpdateRequest},
};
use bramble_cluster::{ClusterState, Feature, StackDeployment};
use bramble_images::Credentials;
use bramble_planner::data::loss::Unmounted;
use futures_util::FutureExt;

use super::{databases, entry::EntryUpdate, images, mounts, release, services_of};
use crate::{
    Control, ControlError, leader,
    operations::{id_or_new, update::PlannedUpdate},
    peer::Call,
    stacks::{data_plan, digests::was_rejected, stored, transaction::Transaction},
};

/// Plans an update and, unless `is_plan`, starts it. Runs from any node. The routes are its own,
/// so that a node of an earlier release cannot mistake it for a plain deployment.
pub async fn submit(
    control: &Arc<Control>,
    name: &str,
    request: &UpdateRequest,
    (is_plan, credentials): (bool, Option<Credentials>),
) -> Result<UpdatePlan, ControlError> {
    let path = format!(
        "/bramble/stacks/{}/{}",
        escape(name),
        if is_plan { "trial-plan" } else { "trial" }
    );
    let call = Call { is_read: is_plan, ..Call::post(path, request) }
        .with_credentials(credentials.as_ref());
    let local = async {
        let prepared = Prepared::new(control, name, request, credentials).boxed().await?;
        if is_plan { Ok(prepared.plan) } else { prepared.start().boxed().await }
    };
    leader::run_unlocked(control, call, local).await
}

/// An update on the leader that has not started.
pub(super) struct Prepared<'a> {
    control: &'a Control,
    request: &'a UpdateRequest,
    plan: UpdatePlan,
    /// `None` if there is nothing to update.
    work: Option<(Transaction<'a>, PlannedUpdate)>,
    entry: Option<EntryUpdate>,
}

impl<'a> Prepared<'a> {
    pub(super) async fn new(
        control: &'a Arc<Control>,
        name: &str,
        request: &'a UpdateRequest,
        credentials: Option<Credentials>,
    ) -> Result<Self, ControlError> {
        let state = control.cluster.state();
        state.require(Feature::Updates)?;
        state.check_stack_unlocked(name)?;
        services_of(&state, name)?;
        require_one_kind(request)?;
        let entry = match &request.app {
            Some(answers) => Some(EntryUpdate::plan(control, name, answers).boxed().await?),
            None => None,
        };
        let files = request.deployment.as_ref().or_else(|| Some(&entry.as_ref()?.request));
        let transaction = match files {
            Some(files) => {
                let transaction =
                    Transaction::plan(control, name, files.clone(), credentials).boxed().await?;
                release::require_one_version(control, &state, &transaction.deployment).await?;
                transaction
            }
            None => {
                let (deployment, warnings) =
                    images::plan(control, &state, name, request).boxed().await?;
                Transaction::of_services(control, Arc::clone(&state), deployment, warnings)
            }
        };
        let deployment = &transaction.deployment;
        let mut plan =
            UpdatePlan { images: image_changes(&state, deployment), ..UpdatePlan::default() };
        if transaction.is_unchanged {
            return Ok(Self { control, request, plan, work: None, entry });
        }
        plan.warnings.clone_from(&transaction.accepted.warnings);
        let history = stored::history(control, name)?;
        for ImageChange { service, new, .. } in &plan.images {
            if new
                .split_once('@')
                .is_some_and(|(_, digest)| was_rejected(&history, service, digest))
            {
                plan.warnings
                    .push(format!("{service}: this image has failed or was rolled back before"));
            }
        }
        let mut update =
            PlannedUpdate::new(control, deployment.clone(), &request.options).boxed().await?;
        plan.mount_changes = data_plan::warnings(control, &state, deployment, false).boxed().await;
        plan.mount_changes.extend(data_plan::leftovers(control, &state, deployment).boxed().await);
        let unmounted =
            data_plan::await_unmounted(control, &state, deployment, update.plan.is_rolling);
        add_unmounted(&mut plan, &mut update.plan, unmounted.boxed().await, request);
        if !awaits_builds(request) {
            plan.mount_changes
                .extend(databases::warnings(control, &state, deployment, &[]).boxed().await);
            plan.mount_changes.extend(
                mounts::emptied(control, &state, deployment, update.plan.is_rolling).boxed().await,
            );
        }
        if update.plan.is_rolling && !state.stacks().contains_key(name) {
            plan.warnings.push("the stack gets revisions and the life cycle of `bramble stack deploy`: to keep Swarm's, update it with `docker stack deploy`".to_owned());
        }
        if let Some(entry) = &entry {
            plan.changes.clone_from(&entry.changes);
            plan.warnings.splice(..0, entry.warnings.clone());
            plan.mount_changes.extend(entry.risk.clone());
        }
        plan.trial = Some(update.plan.clone());
        Ok(Self { control, request, plan, work: Some((transaction, update)), entry })
    }

    pub(super) fn images(&self) -> &[ImageChange] {
        &self.plan.images
    }

    /// Whether the stack has no data, and so gets no checkpoint.
    pub(super) fn is_rolling(&self) -> bool {
        self.plan.trial.as_ref().is_some_and(|trial| trial.is_rolling)
    }

    /// Fails if the update must not start.
    pub(super) fn check(&self) -> Result<(), ControlError> {
        let Self { request, plan, .. } = self;
        let refusal = if awaits_builds(request) {
            Some("build the stack's images first".to_owned())
        } else if request.confirmed.as_ref().is_some_and(|images| *images != plan.images) {
            Some(
                "the images differ from those that were planned: review the update again"
                    .to_owned(),
            )
        } else if !plan.mount_changes.is_empty() && !request.allow_mount_changes {
            Some(format!(
                "a service could start without its data: {}",
                plan.mount_changes.join("; ")
            ))
        } else {
            plan.trial.as_ref().and_then(|trial| trial.obstacle.clone())
        };
        refusal.map_or(Ok(()), |reason| Err(ControlError::Conflict(reason)))
    }

    /// Updates the services without an operation or a revision.
    pub(super) async fn update_services(self) -> Result<(), ControlError> {
        let Some((transaction, _)) = self.work else { return Ok(()) };
        images::update_services(self.control, transaction.deployment).await
    }

    pub(super) async fn start(self) -> Result<UpdatePlan, ControlError> {
        self.check()?;
        let Some((transaction, update)) = self.work else { return Ok(self.plan) };
        if let Some(entry) = &self.entry {
            entry.stage(self.control).boxed().await?;
        }
        let operation = if update.plan.is_rolling {
            let id = id_or_new(self.request.options.operation.as_deref())?;
            transaction.watched_as(id).commit().await?.operation
        } else {
            transaction.enable_ingress().await?;
            Some(update.start(self.control).await?.id)
        };
        Ok(UpdatePlan { operation, ..self.plan })
    }
}

fn add_unmounted(
    plan: &mut UpdatePlan,
    trial: &mut TrialPlan,
    unmounted: Unmounted,
    request: &UpdateRequest,
) {
    plan.mount_changes.extend(unmounted.found);
    plan.warnings.extend(unmounted.unchecked);
    if request.allow_mount_changes || trial.obstacle.is_some() {
        plan.warnings.extend(unmounted.pending);
    } else if !unmounted.pending.is_empty() {
        let reasons = Vec::from_iter(unmounted.pending).join("; ");
        trial.obstacle = Some(format!("{reasons}; nothing was changed: try again in a minute"));
    }
}

fn require_one_kind(request: &UpdateRequest) -> Result<(), ControlError> {
    let names_images = !request.services.is_empty() || !request.tags.is_empty();
    let message = match (request.app.is_some(), request.deployment.is_some(), names_images) {
        (true, true, _) | (true, _, true) => "`App` excludes `Deployment`, `Services` and `Tags`",
        (_, true, true) => "`Deployment` excludes `Services` and `Tags`",
        _ => return Ok(()),
    };
    Err(ControlError::BadRequest(message.to_owned()))
}

fn awaits_builds(request: &UpdateRequest) -> bool {
    request.deployment.as_ref().is_some_and(|files| !files.unbuilt.is_empty())
}

fn image_changes(state: &ClusterState, deployment: &StackDeployment) -> Vec<ImageChange> {
    let mut changes = Vec::from_iter(deployment.services.iter().map(|(id, spec)| {
        ImageChange {
            service: spec.name.clone(),
            old: state
                .service(*id)
                .map(|old| write_image(&old.spec.task.container.image))
                .unwrap_or_default(),
            new: write_image(&spec.task.container.image),
        }
    }));
    changes.retain(|change| change.old != change.new);
    changes.sort_by(|one, other| one.service.cmp(&other.service));
    changes
}
