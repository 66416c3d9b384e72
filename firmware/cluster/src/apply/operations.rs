//! Commands about operations, and the locks that operations put on other commands.

use std::sync::Arc;

use super::Stamp;
use crate::{
    Applied, ClusterState, Kind, MountClass, OperationId, Outcome, Rejection, Service, ServiceId,
    ServiceSpec, Slot, Volume, VolumeCommand, VolumeState,
    activity::locked_by,
    limits,
    operation::{
        Operation, OperationCommand, OperationStep, PartAction, Phase, Restore, RestorePart, Work,
    },
    rejection::check_version,
};

impl ClusterState {
    pub(super) fn apply_operation(&mut self, command: &OperationCommand, stamp: Stamp) -> Outcome {
        match command {
            OperationCommand::Start(batch) => *self = self.with_batch(batch, stamp)?,
            OperationCommand::Step { id, version, step, notes } => {
                let missing = || Rejection::not_found(Kind::Operation, id);
                let mut operation = self.operation(*id).ok_or_else(missing)?.clone();
                check_version(Kind::Operation, id, *version, operation.version)?;
                operation.progress.extend(notes.iter().map(|note| limits::truncated(note).into()));
                self.take_step(&mut operation, step, stamp);
                self.put_operation(operation, stamp);
            }
            OperationCommand::Cancel { batch, is_forced } => {
                self.cancel(*batch, *is_forced, stamp)?
            }
            OperationCommand::Accept(id) => self.accept_update(*id, stamp)?,
            OperationCommand::DiscardCheckpoints(stack) => {
                self.expire_updates(stack, |_| true, stamp)
            }
        }
        self.update_holds(stamp)
    }

    /// Fails while an operation locks a stack.
    pub fn check_stack_unlocked(&self, name: &str) -> Result<(), Rejection> {
        unlocked(Kind::Stack, name, self.operation_on(name))
    }

    /// Fails while an operation is replacing a volume.
    pub fn check_volume_unlocked(&self, name: &str) -> Result<(), Rejection> {
        unlocked(Kind::Volume, name, self.operation_on_volume(name))
    }

    /// Fails while an operation locks a service or one of its volumes.
    pub fn check_service_unlocked(
        &self,
        id: ServiceId,
        spec: &ServiceSpec,
    ) -> Result<(), Rejection> {
        let holder = self.locking_operations().find(|operation| operation.covers(spec));
        unlocked(Kind::Service, &spec.name, holder)?;
        let mounts = spec.task.container.mounts.iter();
        mounts
            .filter_map(|mount| mount.data_source((id, &spec.name), Slot::Replica(1)))
            .filter(|source| {
                self.volumes.survey.class_of(source.mount, &source.name) == MountClass::Data
            })
            .try_for_each(|source| self.check_volume_unlocked(&source.name))
    }

    /// Makes [`Service::is_held`] and [`Service::is_gated`] agree with the operations.
    pub(super) fn update_holds(&mut self, stamp: Stamp) -> Outcome {
        let locking = Vec::from_iter(self.locking_operations());
        let outdated = self.services().values().filter_map(|service| {
            let is_held = locking.iter().any(|operation| operation.holds(&service.spec));
            let is_gated = locking.iter().any(|operation| operation.gates(&service.spec));
            let resumed = if is_held == service.is_held { service.resumed } else { stamp.version };
            ((is_held, is_gated) != (service.is_held, service.is_gated)).then(|| Service {
                is_held,
                is_gated,
                resumed,
                ..Service::clone(service)
            })
        });
        for service in Vec::from_iter(outdated) {
            self.stamp_service(service, stamp)?;
        }
        Ok(Applied::Done)
    }

    fn with_batch(&self, batch: &[Operation], stamp: Stamp) -> Result<Self, Rejection> {
        let mut next = self.clone();
        next.forget_displaced(stamp.at);
        next.forget_old_operations();
        if next.operations.len() + batch.len() > limits::OPERATIONS {
            return Err(Rejection::over_limit("operations", limits::OPERATIONS));
        }
        for operation in batch {
            if next.operation(operation.id).is_some()
                || self.batch(operation.batch).next().is_some()
            {
                return Err(Rejection::exists(Kind::Operation, operation.batch));
            }
            operation.stacks.iter().try_for_each(|stack| self.check_stack_unlocked(stack))?;
            for service in operation.services.iter().filter_map(|name| self.service_by_name(name)) {
                self.check_service_unlocked(service.id, &service.spec)?;
            }
            for part in operation.parts() {
                self.check_volume_unlocked(&part.name)?;
                part.existing.map(|id| self.available_volume(id)).transpose()?;
            }
            let mut operation = Operation { created_at: stamp.at, ..operation.clone() };
            next.begin_rollback(&mut operation, stamp)?;
            next.begin_update(&operation, stamp)?;
            next.put_operation(operation, stamp);
        }
        Ok(next)
    }

    fn forget_old_operations(&mut self) {
        let mut batches: Vec<_> = self.operations().map(|operation| operation.batch).collect();
        batches.dedup();
        batches.retain(|batch| self.batch(*batch).all(Operation::is_settled));
        let is_crowded = self.operations.len() > limits::OPERATIONS / 2;
        let kept = if is_crowded { 0 } else { limits::OPERATION_HISTORY };
        batches.truncate(batches.len().saturating_sub(kept));
        batches.retain(|batch| self.batch(*batch).all(|member| member.displaced.is_none()));
        Arc::make_mut(&mut self.operations).retain(|operation| !batches.contains(&operation.batch));
    }

    fn take_step(&mut self, operation: &mut Operation, step: &OperationStep, stamp: Stamp) {
        match step {
            _ if operation.active_rollback().is_some() => {
                self.step_rollback(operation, step, stamp)
            }
            _ if operation.update().is_some() => self.step_update(operation, step, stamp),
            OperationStep::Revert(_) | OperationStep::Prepared(_) | OperationStep::Ask(_) => {}
            OperationStep::Enter(phase) => operation.phase = *phase,
            OperationStep::Done { part, action, copy } => {
                if let Work::Restore(restore) = &mut operation.work
                    && let Some(part) = restore.parts.get_mut(*part)
                {
                    (part.done, part.copy) = (Some(*action), copy.clone());
                    if *action == PartAction::Undo && part.existing.is_some() {
                        self.record_copy(part, stamp);
                    }
                }
            }
            OperationStep::Commit => {
                match operation.restore().map(|restore| self.committed(restore, stamp)) {
                    Some(Err(rejection)) => return fail(operation, &rejection.to_string()),
                    Some(Ok(next)) => *self = next,
                    None => {}
                }
                operation.phase = Phase::Finishing;
            }
            OperationStep::Fail { error, is_unreadable } => {
                fail(operation, error);
                let import = self.batch(operation.batch).find(|other| {
                    matches!(&other.work, Work::Import(import) if import.requires_all)
                        && other.phase == Phase::Staging
                });
                if let Some(mut import) = import.filter(|_| *is_unreadable).cloned() {
                    fail(
                        &mut import,
                        "the backup is damaged or unreadable, and nothing was changed",
                    );
                    self.put_operation(import, stamp);
                }
            }
        }
    }

    /// The state in which the services use the restored volumes.
    fn committed(&self, restore: &Restore, stamp: Stamp) -> Result<Self, Rejection> {
        let mut next = self.clone();
        next.apply_volume(&VolumeCommand::Track, stamp)?;
        for part in &restore.parts {
            let missing = || Rejection::not_found(Kind::Volume, &part.name);
            let id = part.copy.as_ref().ok_or_else(missing)?.id;
            next.record_copy(part, stamp);
            let replaced = part.replaces.filter(|old| *old != id);
            let Some(old) = replaced.and_then(|old| self.volumes.get(old)) else { continue };
            if self.volume_outage(old).is_none() {
                let reason = format!("volume {} on {} has returned", part.name, old.hostname);
                return Err(Rejection::invalid("restore", reason));
            }
            next.apply_volume(&VolumeCommand::Use { id, replaces: replaced }, stamp)?;
        }
        if let Some(deployment) = &restore.deployment {
            next.deploy_stack(deployment, stamp)?;
        }
        Ok(next)
    }

    /// Records a restored copy now. The node's next report would come too late, and would mistake
    /// an empty directory for a lost one.
    pub(super) fn record_copy(&mut self, part: &RestorePart, stamp: Stamp) {
        let Some(copy) = part.copy.as_deref().cloned() else { return };
        let volume = self.volumes.get(copy.id).cloned().unwrap_or_else(|| Volume {
            node: part.node,
            hostname: self.hostname(part.node),
            ..Volume::default()
        });
        if volume.replication.is_none() && volume.node == part.node {
            self.volumes.put(Volume {
                copy,
                state: VolumeState::Ready,
                version: stamp.version,
                ..volume
            });
        }
    }

    fn cancel(
        &mut self,
        batch: OperationId,
        is_forced: bool,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        self.batch(batch).next().ok_or_else(|| Rejection::not_found(Kind::Operation, batch))?;
        let open: Vec<_> = self
            .batch(batch)
            .filter(|member| member.is_locking() || member.active_rollback().is_some())
            .cloned()
            .collect();
        if open.is_empty() {
            return Err(Rejection::invalid("request", "the operation's outcome is already final"));
        }
        for mut operation in open {
            match operation.phase {
                _ if operation.active_rollback().is_some() => {
                    operation.error = Some(
                        "the operation was cancelled, and the stack stays as it is".to_owned(),
                    );
                    operation.phase = Phase::Finished;
                }
                _ if operation.update().is_some() => {
                    self.cancel_update(&mut operation, is_forced, stamp)
                }
                Phase::Undoing if is_forced => self.abandon(&mut operation, stamp),
                Phase::Undoing => {}
                _ => fail(&mut operation, "the operation was cancelled"),
            }
            self.put_operation(operation, stamp);
        }
        Ok(())
    }

    /// Gives up an undo. Both versions of the data stay on disk, and the stacks stay stopped.
    fn abandon(&mut self, operation: &mut Operation, stamp: Stamp) {
        operation.phase = Phase::Finishing;
        let Work::Restore(restore) = &mut operation.work else { return };
        for part in restore.parts.iter_mut().filter(|part| !part.has(PartAction::Undo)) {
            part.done = Some(PartAction::Clean);
            let warning = format!("warning: volume {} may hold the backup's data", part.name);
            operation.progress.push(warning);
        }
        operation.error = Some("the undo was abandoned: restore the application again".to_owned());
        for stack in &operation.stacks {
            // The restore may have been meant to create the stack.
            let _ = self.set_stack_stopped(stack, true, stamp);
        }
    }

    pub(super) fn put_operation(&mut self, mut operation: Operation, stamp: Stamp) {
        (operation.version, operation.updated_at) = (stamp.version, stamp.at);
        let surplus = operation.progress.len().saturating_sub(limits::OPERATION_MESSAGES);
        operation.progress.drain(..surplus);
        if operation.has_displaced_nothing() {
            operation.displaced = None;
        }
        if matches!(operation.phase, Phase::Finishing | Phase::Finished) {
            match &mut operation.work {
                Work::Rollback(rollback) => rollback.objects = Default::default(),
                Work::Restore(restore) => (restore.repository, restore.deployment) = (None, None),
                Work::Import(import) => import.repository = None,
                Work::Update(update) => {
                    (update.change.deployment, update.question) = (None, None);
                    if update.kept_until.is_none() || !update.is_sealed() {
                        (update.change.objects, update.previous_content) = Default::default();
                    }
                }
            }
        }
        let operations = Arc::make_mut(&mut self.operations);
        match operations.iter_mut().find(|known| known.id == operation.id) {
            Some(known) => *known = Arc::new(operation),
            None => operations.push(Arc::new(operation)),
        }
    }
}

fn fail(operation: &mut Operation, error: &str) {
    let error = &error[..error.floor_char_boundary(4 * limits::MESSAGE_BYTES)];
    operation.error = Some(error.to_owned());
    let has_switched = matches!(operation.phase, Phase::Switching | Phase::Undoing);
    operation.phase = if has_switched { Phase::Undoing } else { Phase::Finishing };
}

fn unlocked(kind: Kind, name: &str, holder: Option<&Operation>) -> Result<(), Rejection> {
    holder.map_or(Ok(()), |operation| Err(locked_by(operation, kind, name)))
}
