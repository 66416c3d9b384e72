//! Refuses the commands that would disturb a running activity.

use super::intent::Intent;
use crate::{
    Activity, ActivityScope, ClusterState, Command, Feature, Rejection, ReplicationPhase,
    ServiceId, Slot, Volume, VolumeId, operation::Operation,
};

impl ClusterState {
    /// Checks the conflict table for a command that starts an activity.
    ///
    /// # Errors
    /// With the activity that it conflicts with.
    pub fn check_conflicts(&self, command: &Command) -> Result<(), Rejection> {
        let is_plain = |volume: &Volume| volume.replication.is_none();
        let is_replicated = |volume: &Volume| {
            volume
                .replication
                .as_ref()
                .is_some_and(|record| record.phase == ReplicationPhase::Active)
        };
        match Intent::of(command) {
            Intent::StartOperations(batch) => {
                batch.iter().try_for_each(|operation| self.check_operation(operation))
            }
            Intent::Move { ids, to } => {
                let mut scope = self.scope_of(ids.iter().copied(), |_| true);
                scope.nodes.insert(to);
                self.check_start(Activity::Move, &scope)
            }
            // For a replicated volume this is growth, which an operation may be waiting for.
            Intent::Replicate(id) => {
                self.check_start(Activity::Conversion, &self.scope_of([id], is_plain))
            }
            // During an import this is a cancellation.
            Intent::Unreplicate(id) => {
                self.check_start(Activity::Conversion, &self.scope_of([id], is_replicated))
            }
            Intent::Protect { stack, policy, inputs } => {
                let mut scope = self.scope_of(self.volumes_of(stack), |volume| {
                    policy.replicates && is_plain(volume) && !policy.leaves_out(&volume.copy.name)
                });
                for (path, import) in inputs {
                    scope.add(path, import.node);
                }
                self.check_start(Activity::Conversion, &scope)
            }
            Intent::Unprotect(stack) => {
                let scope = self.scope_of(self.volumes_of(stack), is_replicated);
                self.check_start(Activity::Conversion, &scope)
            }
            Intent::UpdateOs(node) => {
                self.check_start(Activity::OsUpdate, &ActivityScope::of_node(node))
            }
            Intent::Unrestricted
            | Intent::PutService { .. }
            | Intent::RemoveService(_)
            | Intent::RollBackService(_)
            | Intent::StopOrStartStack(_)
            | Intent::StopOrStartService(_)
            | Intent::Deploy(_)
            | Intent::ReplaceVolume(_)
            | Intent::ReplaceVolumes(_) => Ok(()),
        }
    }

    /// Earlier releases accept some conflicting commands. Their logs must replay to the same state,
    /// so the table applies only while every member has it.
    pub(super) fn check_admissible(&self, command: &Command) -> Result<(), Rejection> {
        self.check_unlocked(command)?;
        match self.check_conflicts(command) {
            Err(conflict) if self.supports(Feature::ConflictTable) => Err(conflict),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Refuses a command that would change an application while an operation locks it. Every release
    /// with operations applies these rules, so they must not change.
    fn check_unlocked(&self, command: &Command) -> Result<(), Rejection> {
        if self.locking_operations().next().is_none() {
            return Ok(());
        }
        let volume = |id: VolumeId| {
            let volume = self.volumes.get(id).filter(|volume| !volume.is_new());
            volume.map_or(Ok(()), |volume| self.check_volume_unlocked(&volume.copy.name))
        };
        let service = |id: ServiceId| {
            self.service(id)
                .map_or(Ok(()), |service| self.check_service_unlocked(id, &service.spec))
        };
        match Intent::of(command) {
            Intent::PutService { id, spec } => {
                service(id).and_then(|()| self.check_service_unlocked(id, spec))
            }
            Intent::RemoveService(id) | Intent::StopOrStartService(id) => service(id),
            Intent::RollBackService(id) => {
                let is_gated = self.service(id).is_some_and(|service| service.is_gated);
                if is_gated { service(id) } else { Ok(()) }
            }
            Intent::StopOrStartStack(name)
            | Intent::Protect { stack: name, .. }
            | Intent::Unprotect(name) => self.check_stack_unlocked(name),
            Intent::Deploy(deployment) => {
                self.check_stack_unlocked(&deployment.name)?;
                let mut services = deployment.services.iter();
                services.try_for_each(|(id, spec)| self.check_service_unlocked(*id, spec))
            }
            Intent::ReplaceVolume(id) => volume(id),
            Intent::ReplaceVolumes(switches) => switches.keys().copied().try_for_each(volume),
            Intent::Move { ids, .. } => ids.iter().copied().try_for_each(volume),
            Intent::Unrestricted
            | Intent::StartOperations(_)
            | Intent::Replicate(_)
            | Intent::Unreplicate(_)
            | Intent::UpdateOs(_) => Ok(()),
        }
    }

    fn check_operation(&self, operation: &Operation) -> Result<(), Rejection> {
        // A repeated request is reported as a duplicate, not as a conflict with itself.
        if self.batch(operation.batch).next().is_some() {
            return Ok(());
        }
        self.check_start(Activity::Operation, &ActivityScope::of_operation(self, operation))?;
        let Some(name) = self.converted_by(operation) else { return Ok(()) };
        let reason = format!(
            "it would convert volume {name}, which a rollback could not undo: run `bramble volume \
             replicate {name}` first"
        );
        Err(Rejection::invalid("update", reason))
    }

    /// A plain volume that an update both locks and requests replication for. The trial would wait
    /// for the conversion, and the conversion for the trial.
    fn converted_by(&self, operation: &Operation) -> Option<String> {
        let deployment = operation.update()?.change.deployment.as_ref()?;
        let parts = operation.parts().iter().filter_map(|part| part.existing);
        let plain = self.scope_of(parts, |volume| volume.replication.is_none());
        deployment.services.iter().find_map(|(id, spec)| {
            let mounts = spec.task.container.mounts.iter();
            mounts
                .filter(|mount| mount.replicated_size().is_some())
                .filter_map(|mount| mount.data_source((*id, &spec.name), Slot::Replica(1)))
                .map(|source| source.name)
                .find(|name| plain.names.contains(name.as_str()))
        })
    }

    fn scope_of(
        &self,
        ids: impl IntoIterator<Item = VolumeId>,
        is_affected: impl Fn(&Volume) -> bool,
    ) -> ActivityScope<'_> {
        let volumes = ids.into_iter().filter_map(|id| self.volumes.get(id));
        ActivityScope::of_volumes(volumes.filter(|&volume| is_affected(volume)))
    }
}
