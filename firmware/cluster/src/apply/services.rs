//! Commands about services.

use std::{collections::BTreeMap, mem, sync::Arc};

use super::Stamp;
use crate::{
    Applied, ClusterState, Endpoint, LateMounts, Outcome, PortConfig, PublishMode, Rejection,
    Service, ServiceId, ServiceMode, ServiceSpec, StatusReason, UpdateState, UpdateStatus, Version,
    ingress::PROXY_SERVICE, limits, validate,
};

impl ClusterState {
    pub(super) fn create_service(
        &mut self,
        id: ServiceId,
        spec: &ServiceSpec,
        stamp: Stamp,
    ) -> Outcome {
        validate::service_spec(spec)?;
        self.services.check_new(id, &spec.name)?;
        self.check_networks(spec)?;
        self.check_secrets_and_configs(spec)?;
        self.check_ports(id, &spec.endpoint.ports)?;
        let service = Service {
            id,
            version: stamp.version,
            created_at: stamp.at,
            updated_at: stamp.at,
            spec: spec.clone(),
            spec_version: stamp.version,
            previous_spec: None,
            update_status: None,
            volumes: BTreeMap::new(),
            endpoint: Endpoint::default(),
            is_stopped: false,
            is_held: false,
            is_gated: false,
            late_mounts: None,
            stopped_slots: Default::default(),
            resumed: Version(0),
            prefetches: BTreeMap::new(),
        };
        self.stamp_service(service, stamp)?;
        Ok(Applied::ServiceCreated(id))
    }

    pub(super) fn update_service(
        &mut self,
        id: ServiceId,
        version: Version,
        spec: &ServiceSpec,
        stamp: Stamp,
    ) -> Outcome {
        let mut service = self.services.clone_for_update(id, version)?;
        validate::service_spec(spec)?;
        check_same_kind(&service.spec, spec)?;
        self.check_networks(spec)?;
        self.check_secrets_and_configs(spec)?;
        self.check_ports(id, &spec.endpoint.ports)?;
        let is_changed = service.spec != *spec;
        let is_paused = matches!(
            service.update_status.as_ref().map(|status| status.state),
            Some(UpdateState::Paused | UpdateState::RollbackPaused)
        );
        let is_completion = adds_only_declared_mounts(&service.spec, spec);
        if is_completion {
            service.late_mounts =
                Some(LateMounts { deployed: service.spec_version, added: stamp.version });
        }
        if service.spec.task != spec.task {
            service.spec_version = stamp.version;
            let status = roll_out(UpdateState::Updating, "update in progress", stamp);
            service.update_status = (!spec.mode.is_job()).then_some(status);
        } else if is_paused && service.spec.mode == spec.mode {
            // An explicit update resumes a paused rollout; scaling alone does not.
            service.update_status = Some(roll_out(UpdateState::Updating, "update resumed", stamp));
        } else if !is_changed {
            return Ok(Applied::Unchanged);
        }
        service.stopped_slots.clear();
        if is_changed {
            let old = mem::replace(&mut service.spec, spec.clone());
            // A rollback must lead to the version before the deployment.
            if !is_completion {
                service.previous_spec = Some(Box::new(old));
            }
        }
        self.stamp_service(service, stamp)
    }

    pub(super) fn rollback_service(
        &mut self,
        id: ServiceId,
        version: Version,
        message: &str,
        reason: Option<StatusReason>,
        stamp: Stamp,
    ) -> Outcome {
        let mut service = self.services.clone_for_update(id, version)?;
        let Some(previous) = service.previous_spec.take() else {
            return Err(Rejection::NoPreviousSpec { service: service.spec.name });
        };
        self.check_networks(&previous)?;
        self.check_secrets_and_configs(&previous)?;
        self.check_ports(id, &previous.endpoint.ports)?;
        self.enforce_routes(id, &previous)?;
        service.stopped_slots.clear();
        let is_same_task = previous.task == service.spec.task;
        let old = mem::replace(&mut service.spec, *previous);
        service.previous_spec = Some(Box::new(old));
        if service.spec.mode.is_job() {
            // A job runs again after every change.
            service.spec_version = stamp.version;
        } else if is_same_task {
            let mut status = roll_out(UpdateState::RollbackCompleted, message, stamp);
            (status.completed_at, status.reason) = (Some(stamp.at), reason);
            service.update_status = Some(status);
        } else {
            service.spec_version = stamp.version;
            let status = roll_out(UpdateState::RollbackStarted, message, stamp);
            service.update_status = Some(UpdateStatus { reason, ..status });
        }
        self.stamp_service(service, stamp)
    }

    pub(super) fn set_update_status(
        &mut self,
        id: ServiceId,
        version: Version,
        status: &UpdateStatus,
        stamp: Stamp,
    ) -> Outcome {
        let mut service = self.services.clone_for_update(id, version)?;
        let status =
            UpdateStatus { message: limits::truncated(&status.message).into(), ..status.clone() };
        if service.update_status.as_ref() == Some(&status) {
            return Ok(Applied::Unchanged);
        }
        service.update_status = Some(status);
        self.stamp_service(service, stamp)
    }

    pub(super) fn remove_service(&mut self, id: ServiceId, stamp: Stamp) -> Outcome {
        let removed = self.services.remove(id)?;
        self.index.replace_addresses(&removed.endpoint.addresses, &[]);
        self.survey_after([Some(&removed), None], stamp);
        if let Some(stack) = removed.spec.stack()
            && self.services_of(stack).next().is_none()
        {
            self.stacks.remove(stack);
        }
        Ok(Applied::Done)
    }

    pub(super) fn stamp_service(&mut self, mut service: Service, stamp: Stamp) -> Outcome {
        service.version = stamp.version;
        service.updated_at = stamp.at;
        let before = self.services().get(&service.id).cloned();
        self.services.put(service.clone());
        self.survey_after([before.as_deref(), Some(&service)], stamp);
        Ok(Applied::Done)
    }

    /// Rejects conflicts over ingress ports, each of which belongs to one service.
    pub(super) fn check_ports(&self, id: ServiceId, ports: &[PortConfig]) -> Result<(), Rejection> {
        let requested: Vec<_> = ports.iter().filter(|port| port.published != 0).collect();
        if requested.is_empty() {
            return Ok(());
        }
        // The ingress proxy yields its ports.
        for other in self.services().values().filter(|it| it.id != id && it.id != PROXY_SERVICE) {
            // Both requested and allocated ports count.
            let existing = other.spec.endpoint.ports.iter().chain(&other.endpoint.ports);
            let conflict = existing
                .filter(|port| port.published != 0)
                .find(|existing| requested.iter().any(|port| ports_conflict(port, existing)));
            if let Some(port) = conflict {
                let port = format!("{}/{}", port.published, port.protocol);
                let service = other.spec.name.clone();
                return Err(Rejection::PortTaken { port, service });
            }
        }
        Ok(())
    }
}

/// Whether `new` is `old` with the mounts and the digest that `old` has waited for.
fn adds_only_declared_mounts(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let before = &old.task.container;
    let after = &new.task.container;
    if !old.task.requires_declared_mounts || !after.mounts.starts_with(&before.mounts) {
        return false;
    }
    let mut completed = old.clone();
    let task = Arc::make_mut(&mut completed.task);
    task.requires_declared_mounts = false;
    task.container.mounts.clone_from(&after.mounts);
    task.container.image.digest = before.image.digest.or(after.image.digest);
    completed == *new
}

/// Two host-mode ports never conflict, because the scheduler places them on different nodes.
fn ports_conflict(one: &PortConfig, other: &PortConfig) -> bool {
    one.published == other.published
        && one.protocol == other.protocol
        && (one.mode == PublishMode::Ingress || other.mode == PublishMode::Ingress)
}

fn check_same_kind(old: &ServiceSpec, new: &ServiceSpec) -> Result<(), Rejection> {
    if old.name != new.name {
        return Err(Rejection::invalid("name", "renaming services is not supported"));
    }
    match (old.mode, new.mode) {
        (ServiceMode::Replicated { .. }, ServiceMode::Replicated { .. })
        | (ServiceMode::Global, ServiceMode::Global)
        | (ServiceMode::ReplicatedJob { .. }, ServiceMode::ReplicatedJob { .. })
        | (ServiceMode::GlobalJob, ServiceMode::GlobalJob) => Ok(()),
        _ => Err(Rejection::invalid("mode", "service mode change is not allowed")),
    }
}

pub(super) fn roll_out(state: UpdateState, message: &str, stamp: Stamp) -> UpdateStatus {
    UpdateStatus {
        state,
        started_at: stamp.at,
        completed_at: None,
        message: limits::truncated(message).into(),
        reason: None,
    }
}

#[cfg(test)]
mod tests;
