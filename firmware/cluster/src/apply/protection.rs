//! Commands about protection policies, and the imports of bind mounts that they cause.

use std::sync::Arc;

use super::{Stamp, services::roll_out};
use crate::{
    Applied, ClusterState, Labels, Outcome, PathImport, Protection, ProtectionCommand, Rejection,
    ReplicationCommand, Service, ServiceSpec, StackPolicy, UpdateState, Volume, VolumeCopy,
    VolumeId, VolumeState, is_within, limits, path_labels, path_volume_name,
    volume::path::PATH_VOLUME_LABEL,
};

impl ClusterState {
    /// Works on a clone, so that a rejection changes nothing.
    pub(super) fn apply_protection(
        &mut self,
        command: &ProtectionCommand,
        stamp: Stamp,
    ) -> Outcome {
        let mut next = self.clone();
        match command {
            ProtectionCommand::SetDefault(policy) => {
                policy.as_ref().map_or(Ok(()), crate::BackupPolicy::validate)?;
                next.protection_mut().default.clone_from(policy);
            }
            ProtectionCommand::Protect { stack, policy, inputs } => {
                next.protect(stack, policy, stamp)?;
                inputs
                    .iter()
                    .try_for_each(|(path, import)| next.start_import(path, import, stamp))?;
            }
            ProtectionCommand::Unprotect(stack) => next.unprotect(stack, stamp)?,
            ProtectionCommand::SetTarget(application, target) => {
                let targets = &mut next.protection_mut().targets;
                targets.remove(application);
                targets.extend(target.clone().map(|target| (application.clone(), target)));
            }
            ProtectionCommand::StartImport(path, import) => {
                // The policy may have been removed since this was planned.
                let all = next.volumes.all().values();
                let mut inside = all.filter(|volume| is_within(&volume.copy.name, path));
                if !inside.any(|volume| next.awaits_replication(volume)) {
                    return Err(Rejection::invalid("import", "no policy requests it"));
                }
                next.start_import(path, import, stamp)?;
            }
            ProtectionCommand::AbortImport(path, reason) => {
                next.abort_import(path, reason, stamp)?
            }
            ProtectionCommand::Replicate(id) => next.replicate_managed(*id, stamp)?,
            ProtectionCommand::Encrypt(key) => {
                next.protection_mut().keys.set_current(key.as_ref())?;
            }
            ProtectionCommand::Unlock(key) => next.protection_mut().keys.add(key)?,
            ProtectionCommand::Redirect => next.redirect_services(stamp),
            ProtectionCommand::SetLongPauses(id, are_long) => {
                let volumes = &mut next.protection_mut().long_pauses;
                volumes.remove(id);
                volumes.extend(are_long.then_some(*id));
                volumes.retain(|volume| self.volumes.get(*volume).is_some());
            }
        }
        *self = next;
        Ok(Applied::Done)
    }

    /// Installs the policies of a cluster backup, and keeps the keys that this cluster has.
    pub(super) fn restore_protection(&mut self, restored: Option<Arc<Protection>>) {
        let Some(restored) = restored else { return };
        let keys = self.backup_keys().merged(&restored.keys);
        self.protection = Some(Arc::new(Protection { keys, ..Arc::unwrap_or_clone(restored) }));
    }

    fn protection_mut(&mut self) -> &mut Protection {
        Arc::make_mut(self.protection.get_or_insert_default())
    }

    fn protect(
        &mut self,
        stack: &str,
        policy: &StackPolicy,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        policy.backup.validate()?;
        self.protection_mut().stacks.insert(stack.to_owned(), policy.clone());
        if self.protection_mut().stacks.len() > limits::SERVICES {
            return Err(Rejection::over_limit("protected stacks", limits::SERVICES));
        }
        for (path, _) in self.imports_of(stack).into_iter().filter(|(_, it)| !it.error.is_empty()) {
            self.protection_mut().imports.remove(&path);
        }
        for id in self.volumes_of(stack) {
            self.volumes.change(id, stamp.version, |volume| volume.replication_error.clear());
        }
        self.resurvey(stamp);
        Ok(())
    }

    fn unprotect(&mut self, stack: &str, stamp: Stamp) -> Result<(), Rejection> {
        if self.protection_mut().stacks.remove(stack).is_none() {
            return Err(Rejection::invalid(format!("stack {stack}"), "it is not protected"));
        }
        for (path, _) in self.imports_of(stack).into_iter().filter(|(_, it)| it.error.is_empty()) {
            self.abort_import(&path, "its stack is no longer protected", stamp)?;
        }
        for id in self.volumes_of(stack) {
            let is_released = self.volumes.get(id).is_some_and(|volume| {
                let users = self.services_using(volume);
                let is_needed = |user: &&Service| {
                    let mut mounts = user.spec.task.container.mounts.iter();
                    self.policy_of(&user.spec).is_some_and(|policy| policy.replicates)
                        || mounts.any(|mount| mount.replicated_size().is_some())
                };
                volume.replication.as_ref().is_some_and(|it| it.is_managed)
                    && !users.iter().any(is_needed)
            });
            if is_released {
                self.apply_replication(&ReplicationCommand::Disable { id }, stamp)?;
            }
        }
        self.resurvey(stamp);
        Ok(())
    }

    /// Starts a new survey, which sends the list of caches to the nodes.
    fn resurvey(&mut self, stamp: Stamp) {
        if self.volumes.is_tracked() {
            self.start_survey(stamp);
        }
    }

    pub(super) fn volumes_of(&self, stack: &str) -> Vec<VolumeId> {
        let own = self.volumes.all().values().filter(|volume| {
            self.services_using(volume).iter().any(|user| user.spec.stack() == Some(stack))
        });
        own.map(|volume| volume.copy.id).collect()
    }

    fn imports_of(&self, stack: &str) -> Vec<(String, PathImport)> {
        let mut imports = self.protection().map(|it| it.imports.clone()).unwrap_or_default();
        imports.retain(|root, _| {
            let mut paths =
                self.services_of(stack).flat_map(|service| service.spec.task.bound_paths());
            paths.any(|path| is_within(&path, root))
        });
        Vec::from_iter(imports)
    }

    /// Has the node create an empty volume, which stands for the path only once it has the files.
    fn start_import(
        &mut self,
        path: &str,
        import: &PathImport,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        if self.running_import(path).is_some() {
            return Ok(());
        }
        if let Some(reason) = self.import_obstacle(path, import.node) {
            return Err(Rejection::invalid(format!("import of {path}"), reason));
        }
        let (name, node) = (path_volume_name(path), import.node);
        self.protection_mut().imports.insert(path.to_owned(), import.clone());
        if self.volumes.local(&name, node).is_some() {
            return Ok(());
        }
        let mut labels = path_labels(&name, path, import.is_file);
        labels.remove(PATH_VOLUME_LABEL);
        let id = VolumeId::derive(node, &name, stamp.version.0);
        self.volumes.put(Volume {
            copy: VolumeCopy { id, name, labels, ..VolumeCopy::default() },
            version: stamp.version,
            node,
            hostname: self.hostname(node),
            state: VolumeState::New { options: Labels::new() },
            ..Volume::default()
        });
        Ok(())
    }

    fn abort_import(&mut self, path: &str, reason: &str, stamp: Stamp) -> Result<(), Rejection> {
        let name = path_volume_name(path);
        if let Some(id) = self.volumes.replicated_named(&name).map(|volume| volume.copy.id)
            && self.running_import(path) == Some(path)
        {
            self.apply_replication(&ReplicationCommand::Disable { id }, stamp)?;
        }
        if let Some(import) = self.protection_mut().imports.get_mut(path) {
            import.error = limits::truncated(reason).to_owned();
        }
        Ok(())
    }

    /// Ends the import of `path` once the conversion of its volume has succeeded or failed.
    pub(super) fn settle_import(&mut self, path: &str, id: VolumeId, stamp: Stamp) {
        let Some(volume) = self.volumes.get(id).cloned() else { return };
        let imports = &mut self.protection_mut().imports;
        match &volume.replication {
            Some(replication) if !replication.is_imported() => {}
            Some(_) => {
                imports.remove(path);
                let all = self.volumes.on_node(volume.node);
                let left = Vec::from_iter(all.filter(|it| is_within(&it.copy.name, path)).cloned());
                left.iter().for_each(|original| self.volumes.remove(original.copy.id));
                self.volumes.change(id, stamp.version, |volume| {
                    volume
                        .copy
                        .labels
                        .insert(PATH_VOLUME_LABEL.to_owned(), volume.copy.name.clone());
                    volume.users.extend(left.into_iter().flat_map(|original| original.users));
                });
                self.redirect_services(stamp);
            }
            None => {
                let error = Some(volume.replication_error).filter(|error| !error.is_empty());
                if let Some(import) = imports.get_mut(path) {
                    import.error = error.unwrap_or_else(|| "the import was cancelled".to_owned());
                }
            }
        }
    }

    /// Also changes previous specifications, so that a rollback stays with the data.
    fn redirect_services(&mut self, stamp: Stamp) {
        for service in self.services().clone().values() {
            let mut changed = Service::clone(service);
            let mut redirect = |spec: &mut ServiceSpec| self.redirect_mounts(&mut spec.task);
            let is_previous_changed =
                changed.previous_spec.as_deref_mut().is_some_and(&mut redirect);
            if !redirect(&mut changed.spec) {
                if !is_previous_changed {
                    continue;
                }
            } else if !changed.spec.mode.is_job() {
                changed.spec_version = stamp.version;
                changed.update_status =
                    Some(roll_out(UpdateState::Updating, "update in progress", stamp));
            } else if self.tasks_of(service.id).any(|task| task.is_alive()) {
                // A job that has completed would run again.
                changed.spec_version = stamp.version;
            }
            // It cannot fail.
            let _ = self.stamp_service(changed, stamp);
        }
    }
}
