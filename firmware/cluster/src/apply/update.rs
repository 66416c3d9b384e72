//! The steps of an update. `operation::Update` describes its phases.

use std::sync::Arc;

use super::Stamp;
use crate::{
    Applied, ClusterState, Kind, OperationId, Outcome, Rejection, RevisionOutcome, Service, Stack,
    StackDeployment, UpdateSettings, UpdateState, limits,
    operation::{
        CHECKPOINT_LIFETIME, Operation, OperationStep, PartAction, Phase, RestorePart, Update, Work,
    },
};

impl ClusterState {
    pub(super) fn set_update_settings(&mut self, name: &str, settings: &UpdateSettings) -> Outcome {
        let stack = self.stacks.get(name).ok_or_else(|| Rejection::not_found(Kind::Stack, name))?;
        let stack = Stack { updates: settings.clone(), ..Stack::clone(stack) };
        self.stacks.insert(name.to_owned(), Arc::new(stack));
        Ok(Applied::Done)
    }

    /// A rollback takes over its checkpoint, so that it cannot expire meanwhile.
    pub(super) fn begin_update(
        &mut self,
        operation: &Operation,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        let Some(update) = operation.update() else { return Ok(()) };
        let stack = &update.change.stack;
        if let Some(deployment) = &update.change.deployment {
            let is_edited = |service: &Arc<Service>| {
                service.has_stopped_slot()
                    || (service.spec_version > deployment.planned_at && !service.spec.mode.is_job())
            };
            if self.services_of(stack).any(is_edited) {
                return Err(Rejection::invalid(
                    "update",
                    "the stack was changed meanwhile: try again",
                ));
            }
            self.expire_updates(stack, |earlier| !earlier.is_sealed(), stamp);
            return Ok(());
        }
        let mut owner = self.checkpoint_of(stack, stamp.at).cloned().unwrap_or_default();
        match &mut owner.work {
            Work::Update(kept) if kept.checkpoint == update.checkpoint => {
                kept.parts.iter_mut().for_each(|part| part.done = Some(PartAction::Clean));
            }
            _ => return Err(Rejection::invalid("rollback", "its checkpoint has expired")),
        }
        self.put_operation(owner, stamp);
        Ok(())
    }

    pub(super) fn step_update(
        &mut self,
        operation: &mut Operation,
        step: &OperationStep,
        stamp: Stamp,
    ) {
        let Operation { work: Work::Update(update), phase, error, .. } = operation else { return };
        match step {
            OperationStep::Prepared(baseline) => update.baseline = Some(baseline.clone()),
            OperationStep::Done { part, action, copy } => {
                if let Some(part) = update.parts.get_mut(*part) {
                    (part.done, part.copy) = (Some(*action), copy.clone());
                }
            }
            OperationStep::Enter(Phase::Trying) => {
                let deployment = update.change.deployment.take().unwrap_or_default();
                match self.deploy_version(update, &deployment, stamp) {
                    Ok(()) => (*phase, update.taken_at) = (Phase::Trying, stamp.at),
                    Err(rejection) => fail(operation, &rejection.to_string()),
                }
            }
            OperationStep::Revert(deployment) => {
                let reason = error.as_deref().unwrap_or("it was rolled back with its data");
                self.judge_revision(update, &RevisionOutcome::Failed(reason.to_owned()));
                match self.deploy_version(update, deployment, stamp) {
                    Ok(()) => *phase = Phase::Switching,
                    Err(rejection) => {
                        fail(operation, &format!("the rollback was refused: {rejection}"))
                    }
                }
            }
            OperationStep::Enter(Phase::Finishing) => {
                update.parts.iter().for_each(|part| self.record_copy(part, stamp));
                // A service's own rollback would start the new image on the restored data.
                self.change_services(update, |service| service.previous_spec = None);
                // Files with clients' writes become volumes at once.
                update.kept_until = update.risk.is_none().then(|| stamp.at + CHECKPOINT_LIFETIME);
                *error = error.take().map(|reason| {
                    format!(
                        "{reason}: the previous images and data were restored{}",
                        update.exceptions()
                    )
                });
                *phase = Phase::Finishing;
            }
            OperationStep::Enter(next) => *phase = *next,
            OperationStep::Commit => self.commit_update(operation, stamp),
            OperationStep::Ask(question) => {
                update.question = Some(limits::truncated(question).to_owned())
            }
            OperationStep::Fail { error, .. } => fail(operation, error),
        }
    }

    pub(super) fn accept_update(&mut self, id: OperationId, stamp: Stamp) -> Result<(), Rejection> {
        let mut operation =
            self.operation(id).ok_or_else(|| Rejection::not_found(Kind::Operation, id))?.clone();
        let is_update = operation.update().is_some_and(|update| update.checkpoint == id);
        if !is_update || !matches!(operation.phase, Phase::Trying | Phase::Undoing) {
            return Err(Rejection::invalid("request", "the operation is not trying a new version"));
        }
        operation.progress.push("the new version was accepted".to_owned());
        self.commit_update(&mut operation, stamp);
        self.put_operation(operation, stamp);
        Ok(())
    }

    pub(super) fn cancel_update(
        &mut self,
        operation: &mut Operation,
        is_forced: bool,
        stamp: Stamp,
    ) {
        let Operation { work: Work::Update(update), phase, error, id, .. } = operation else {
            return;
        };
        match *phase {
            Phase::Switching if is_forced => {
                // Both versions of the data stay on disk.
                update.parts.iter().for_each(|part| self.record_copy(part, stamp));
                update.parts.iter_mut().for_each(|part| part.done = Some(PartAction::Clean));
                let _ = self.set_stack_stopped(&update.change.stack, true, stamp);
                *error = Some("the rollback was abandoned, and the stack is stopped because its volumes may hold different versions: restore it from a backup".to_owned());
                *phase = Phase::Finished;
            }
            Phase::Switching => {}
            Phase::Trying | Phase::Undoing if update.checkpoint == *id => {
                error.get_or_insert_with(|| "the update was cancelled".to_owned());
                (*phase, update.has_consent, update.question) = (Phase::Undoing, true, None);
            }
            _ => fail(operation, "the operation was cancelled"),
        }
    }

    /// Lets the nodes delete what the selected finished updates of a stack have kept.
    pub(super) fn expire_updates(
        &mut self,
        stack: &str,
        selects: impl Fn(&Update) -> bool,
        stamp: Stamp,
    ) {
        let finished = self
            .operations()
            .filter(|operation| !operation.is_locking() && !operation.is_settled());
        for mut operation in Vec::from_iter(finished.cloned()) {
            if let Work::Update(update) = &mut operation.work
                && update.change.stack == stack
                && selects(update)
            {
                update.kept_until = None;
                self.put_operation(operation, stamp);
            }
        }
    }

    /// After this entry, clients are admitted and nothing is rolled back without consent.
    fn commit_update(&mut self, operation: &mut Operation, stamp: Stamp) {
        let Work::Update(update) = &mut operation.work else { return };
        if update.parts.iter().any(RestorePart::is_copied) {
            self.expire_updates(&update.change.stack, |_| true, stamp);
            update.kept_until = Some(stamp.at + CHECKPOINT_LIFETIME);
        }
        self.record_replaced_images(update);
        self.judge_revision(update, &RevisionOutcome::Succeeded);
        self.change_services(update, |service| {
            // A service's own rollback would start the old image on migrated data.
            service.previous_spec = None;
            if let Some(status) = service
                .update_status
                .as_mut()
                .filter(|status| status.state == UpdateState::Updating)
            {
                // Failures during the trial no longer count against the rollout.
                status.started_at = stamp.at;
            }
        });

        (operation.phase, operation.error) = (Phase::Finishing, None);
    }

    fn record_replaced_images(&mut self, update: &Update) {
        let name = &update.change.stack;
        let Some(mut stack) = self.stacks.get(name).map(|stack| Stack::clone(stack)) else {
            return;
        };
        for service in
            self.services_of(name).filter(|service| service.spec_version >= update.change.watched)
        {
            let names = stack.updates.replaced.entry(service.spec.name.clone()).or_default();
            names.extend(
                service.previous_spec.iter().map(|old| old.task.container.image.name.clone()),
            );
            names.remove(&service.spec.task.container.image.name);
        }
        stack
            .updates
            .replaced
            .retain(|service, names| !names.is_empty() && self.service_by_name(service).is_some());
        self.stacks.insert(name.clone(), Arc::new(stack));
    }

    fn deploy_version(
        &mut self,
        update: &mut Update,
        deployment: &StackDeployment,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        self.deploy_stack(deployment, stamp)?;
        update.change.watched = stamp.version;
        // A stack from `docker stack deploy` keeps Swarm's life cycle.
        if update.change.revision.is_none() && deployment.content.is_empty() {
            self.stacks.remove(&deployment.name);
        }
        Ok(())
    }

    fn judge_revision(&mut self, update: &Update, outcome: &RevisionOutcome) {
        // The stack may have no revisions.
        let _ = self.set_revision_outcome(&update.change.stack, update.change.watched, outcome);
    }

    /// Changes the services whose tasks the update's last deployment has replaced.
    fn change_services(&mut self, update: &Update, change: impl Fn(&mut Service)) {
        let replaced = self
            .services_of(&update.change.stack)
            .filter(|service| service.spec_version >= update.change.watched);
        for mut service in Vec::from_iter(replaced.map(|service| Service::clone(service))) {
            change(&mut service);
            self.services.put(service);
        }
    }
}

/// Fails the update, leaving the current phase in a way that loses no write.
fn fail(operation: &mut Operation, reason: &str) {
    let Operation { work: Work::Update(update), phase, error, id, .. } = operation else { return };
    let reason = limits::truncated(reason).to_owned();
    match (*phase, &update.risk) {
        (Phase::Trying, None) => {
            (*phase, *error, update.question) = (Phase::Undoing, Some(reason), None)
        }
        (Phase::Trying, Some(risk)) => {
            update.question = Some(format!("{reason}; it was not rolled back, because {risk}"))
        }
        (Phase::Undoing, _) if update.checkpoint == *id => {
            let cause = error.take().unwrap_or_default();
            update.question = Some(format!("{cause}; it was not rolled back, because {reason}"));
            (*phase, update.risk, update.has_consent) = (Phase::Trying, Some(reason), false);
        }
        (Phase::Switching | Phase::Finishing | Phase::Finished, _) => {}
        _ => (*phase, *error) = (Phase::Finishing, Some(format!("{reason}; nothing was changed"))),
    }
}
