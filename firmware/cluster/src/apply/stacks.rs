//! Commands about stacks. A deployment is applied to a copy of the state, so it is atomic.

use std::sync::Arc;

use super::Stamp;
use crate::{
    Applied, ClusterState, Kind, NetworkId, Objects, Outcome, PortConfig, Rejection,
    RevisionOutcome, Service, ServiceId, ServiceSpec, Stack, StackDeployment, StackOwner,
    StackRevision, Timestamp, Version, limits, rejection::check_version,
};

/// The kind and name of the object that made a deployment fail, and the reason.
type Refusal = Box<(Kind, String, Rejection)>;

impl ClusterState {
    /// The stored stacks, by name.
    pub const fn stacks(&self) -> &Objects<String, Stack> {
        &self.stacks
    }

    /// The services of a stack, whether it is stored or not.
    pub fn services_of(&self, stack: &str) -> impl Iterator<Item = &Arc<Service>> {
        self.services().values().filter(move |service| service.spec.stack() == Some(stack))
    }

    /// The pruned networks that nothing uses any more.
    pub fn removable_networks(&self) -> impl Iterator<Item = NetworkId> {
        let retired = self.stacks.values().flat_map(|stack| &stack.retired_networks).copied();
        retired.filter(|id| self.check_unused(*id).is_ok())
    }

    /// The state that a deployment would lead to, or the object that it fails on and the reason.
    pub fn after_deployment(&self, deployment: &StackDeployment) -> Result<Self, Refusal> {
        let stamp =
            Stamp { at: Timestamp::default(), version: Version(self.version.0.saturating_add(1)) };
        self.deployed(deployment, true, stamp)
    }

    pub(super) fn deploy_stack(&mut self, deployment: &StackDeployment, stamp: Stamp) -> Outcome {
        let checks_routes = self.is_ingress_enabled();
        *self = self.deployed(deployment, checks_routes, stamp).map_err(|refusal| refusal.2)?;
        Ok(Applied::Done)
    }

    pub(super) fn set_stack_stopped(
        &mut self,
        name: &str,
        is_stopped: bool,
        stamp: Stamp,
    ) -> Outcome {
        let services = Vec::from_iter(self.services_of(name).map(|service| service.id));
        if services.is_empty() {
            return Err(Rejection::not_found(Kind::Stack, name));
        }
        for id in services {
            self.set_service_stopped(id, is_stopped, stamp)?;
        }
        Ok(Applied::Done)
    }

    pub(super) fn set_service_stopped(
        &mut self,
        id: crate::ServiceId,
        is_stopped: bool,
        stamp: Stamp,
    ) -> Outcome {
        let service = self.service(id).ok_or_else(|| Rejection::not_found(Kind::Service, id))?;
        if service.is_stopped != is_stopped || !service.stopped_slots.is_empty() {
            let stopped_slots = Default::default();
            let changed = Service { is_stopped, stopped_slots, ..Service::clone(service) };
            self.stamp_service(changed, stamp)?;
        }
        Ok(Applied::Done)
    }

    pub(super) fn set_slot_stopped(
        &mut self,
        id: crate::ServiceId,
        slot: crate::Slot,
        is_stopped: bool,
        stamp: Stamp,
    ) -> Outcome {
        let service = self.service(id).ok_or_else(|| Rejection::not_found(Kind::Service, id))?;
        let mut service = Service::clone(service);
        let slots = &mut service.stopped_slots;
        let is_changed = if is_stopped { slots.insert(slot) } else { slots.remove(&slot) };
        if is_changed {
            self.stamp_service(service, stamp)?;
        }
        Ok(Applied::Done)
    }

    pub(super) fn set_stack_owner(&mut self, name: &str, owner: StackOwner) -> Outcome {
        let stack = self.stacks.get(name).ok_or_else(|| Rejection::not_found(Kind::Stack, name))?;
        let stack = Stack { owner, ..Stack::clone(stack) };
        self.stacks.insert(name.to_owned(), Arc::new(stack));
        Ok(Applied::Done)
    }

    pub(super) fn set_revision_outcome(
        &mut self,
        name: &str,
        version: Version,
        outcome: &RevisionOutcome,
    ) -> Outcome {
        let stack = self.stacks.get(name).ok_or_else(|| Rejection::not_found(Kind::Stack, name))?;
        check_version(Kind::Stack, name, version, stack.version)?;
        let mut stack = Stack::clone(stack);
        let Some(current) = stack.revisions.last_mut() else { return Ok(Applied::Unchanged) };
        current.outcome = match outcome {
            RevisionOutcome::Failed(reason) => {
                RevisionOutcome::Failed(limits::truncated(reason).into())
            }
            other => other.clone(),
        };
        self.stacks.insert(name.to_owned(), Arc::new(stack));
        Ok(Applied::Done)
    }

    pub(super) fn forget_retired_network(&mut self, id: NetworkId) {
        if let Some(stack) = self.stacks.values().find(|it| it.retired_networks.contains(&id)) {
            let mut stack = Stack::clone(stack);
            stack.retired_networks.retain(|retired| *retired != id);
            self.stacks.insert(stack.name.clone(), Arc::new(stack));
        }
    }

    fn deployed(
        &self,
        deployment: &StackDeployment,
        checks_routes: bool,
        stamp: Stamp,
    ) -> Result<Self, Refusal> {
        let (name, planned) = (&deployment.name, deployment.planned_at);
        let stack = self.stacks.get(name).map(|it| Stack::clone(it)).unwrap_or_default();
        if stack.version > planned {
            let stale = Rejection::Stale {
                kind: Kind::Stack,
                id: name.clone(),
                planned,
                current: stack.version,
            };
            return Err(about(Kind::Stack, name)(stale));
        }
        let mut next = self.clone();
        // Ports are released first, so that they can move between the stack's services.
        for id in &deployment.removed_services {
            next.remove_service(*id, stamp).map_err(about(Kind::Stack, name))?;
        }
        for (id, spec) in &deployment.services {
            next.release_ports(*id, &spec.endpoint.ports);
        }
        for (id, spec) in &deployment.networks {
            next.create_network(*id, spec, stamp).map_err(about(Kind::Network, &spec.name))?;
        }
        for (id, spec) in &deployment.secrets_and_configs {
            let outcome = match next.secrets_and_configs().contains_key(id) {
                true => next.update_secret_or_config(*id, Version(0), spec, stamp),
                false => next.create_secret_or_config(*id, spec, stamp),
            };
            outcome.map_err(about(spec.kind.kind(), &spec.name))?;
        }
        for (id, spec) in &deployment.services {
            next.deploy_service(self.service(*id), (*id, spec), planned, stamp)
                .map_err(about(Kind::Service, &spec.name))?;
        }
        // Routes are checked last, so that host names can move between the stack's services.
        for (id, spec) in &deployment.services {
            if checks_routes && self.changes_routes(*id, spec) {
                next.check_routes(*id, spec).map_err(about(Kind::Service, &spec.name))?;
            }
        }
        for id in &deployment.removed_secrets_and_configs {
            next.remove_secret_or_config(*id).map_err(about(Kind::Stack, name))?;
        }
        if next.set_stack_stopped(name, false, stamp).is_ok() {
            next.record_revision(stack, deployment, stamp).map_err(about(Kind::Stack, name))?;
        }
        Ok(next)
    }

    /// Frees the ports that a service requested by number and no longer does.
    fn release_ports(&mut self, id: ServiceId, kept: &[PortConfig]) {
        let Some(mut service) = self.service(id).cloned() else { return };
        let is_released = |port: &mut PortConfig| port.published != 0 && !kept.contains(port);
        let released: Vec<_> = service.spec.endpoint.ports.extract_if(.., is_released).collect();
        if !released.is_empty() {
            service.endpoint.ports.retain(|port| !released.contains(port));
            self.services.put(service);
        }
    }

    fn deploy_service(
        &mut self,
        before: Option<&Service>,
        (id, spec): (ServiceId, &ServiceSpec),
        planned: Version,
        stamp: Stamp,
    ) -> Outcome {
        let mut spec = spec.clone();
        let task = Arc::make_mut(&mut spec.task);
        for file in
            task.container.secrets_and_configs.iter_mut().filter(|file| file.revision > planned)
        {
            file.revision = stamp.version;
        }
        let Some(before) = before else { return self.create_service(id, &spec, stamp) };
        // A different counter would restart the tasks of an unchanged service.
        task.force_update = before.spec.task.force_update;
        // Undo the earlier steps, so that `service rollback` returns to before the deployment.
        let endpoint = self.services.clone_for_update(id, Version(0))?.endpoint;
        self.services.put(Service { endpoint, ..before.clone() });
        self.update_service(id, Version(0), &spec, stamp)
    }

    fn record_revision(
        &mut self,
        mut stack: Stack,
        deployment: &StackDeployment,
        stamp: Stamp,
    ) -> Outcome {
        let StackDeployment { name, content, restores, retired_networks, .. } = deployment;
        if content.len() > limits::STACK_REVISION_BYTES {
            return Err(Rejection::over_limit("bytes in a stack", limits::STACK_REVISION_BYTES));
        }
        let last = stack.revisions.last();
        if content.is_empty() || last.is_none_or(|last| last.content != *content) {
            let number = last.map_or(1, |last| last.number + 1);
            stack.revisions.push(StackRevision {
                number,
                created_at: stamp.at,
                restores: *restores,
                content: content.clone(),
                outcome: RevisionOutcome::Unknown,
            });
            while stack.revisions.len() > limits::STACK_REVISIONS {
                drop_oldest(&mut stack.revisions);
            }
        }
        let mut retired_networks = retired_networks.clone();
        retired_networks.retain(|id| self.networks().contains_key(id));
        let stack = Stack { name: name.clone(), version: stamp.version, retired_networks, ..stack };
        self.stacks.insert(name.clone(), Arc::new(stack));
        self.trim_history()
    }

    /// Drops old revisions of the largest stacks until all fit. Current revisions are never dropped.
    fn trim_history(&mut self) -> Outcome {
        let size = |stack: &Arc<Stack>| -> usize {
            stack.revisions.iter().map(|revision| revision.content.len()).sum()
        };
        while self.stacks.values().map(size).sum::<usize>() > limits::STACKS_BYTES {
            let with_history = self.stacks.values().filter(|stack| stack.revisions.len() > 1);
            let Some(largest) = with_history.max_by_key(|stack| size(stack)) else {
                return Err(Rejection::over_limit(
                    "total bytes of stored stacks",
                    limits::STACKS_BYTES,
                ));
            };
            let mut stack = Stack::clone(largest);
            drop_oldest(&mut stack.revisions);
            self.stacks.insert(stack.name.clone(), Arc::new(stack));
        }
        Ok(Applied::Done)
    }
}

/// A series of failed deployments does not displace the last revision that worked.
fn drop_oldest(revisions: &mut Vec<StackRevision>) {
    let last_good =
        revisions.iter().rposition(|revision| revision.outcome == RevisionOutcome::Succeeded);
    revisions.remove(usize::from(last_good == Some(0) && revisions.len() > 2));
}

fn about(kind: Kind, name: &str) -> impl FnOnce(Rejection) -> Refusal {
    move |rejection| Box::new((kind, name.to_owned(), rejection))
}

#[cfg(test)]
mod tests;
