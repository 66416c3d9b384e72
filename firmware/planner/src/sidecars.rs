//! Places, restarts and moves a network owner and its sidecars as a group.
//!
//! - A sidecar starts only beside a started task of its owner, and stops when that task does.
//! - The owner's next task waits until the sidecars on its node have stopped. A live sidecar is
//!   therefore always in the namespace of the owner's latest task there.
//! - The owner runs on a node that suits the constraints, devices and data of all its sidecars.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    ClusterState, NodeId, Service, ServiceId, ServiceMode, Slot, Task, TaskSpec, TaskState,
};

use crate::{
    draft::Draft,
    scheduler::filter::{inputs::finds_inputs, meets},
    view::{Group, View},
    volumes::location::{Location, Locator, Wait},
};

/// The sidecars of each network owner; under `None`, those whose owner does not exist.
#[derive(Debug)]
pub(crate) struct Sidecars<'a>(BTreeMap<Option<ServiceId>, Vec<&'a Service>>);

impl<'a> Sidecars<'a> {
    pub(crate) fn of(state: &'a ClusterState) -> Self {
        let mut groups: BTreeMap<_, Vec<&Service>> = BTreeMap::new();
        for service in state.services().values().filter(|it| !it.spec.task.network_of.is_empty()) {
            let owner = state.network_owner(&service.spec.task).map(|owner| owner.id);
            groups.entry(owner).or_default().push(service);
        }
        Self(groups)
    }

    /// All owners and sidecars.
    pub(crate) fn members(&self) -> impl Iterator<Item = ServiceId> {
        self.0.keys().flatten().copied().chain(self.0.values().flatten().map(|it| it.id))
    }

    /// The sidecars of a service.
    pub(crate) fn joining(&self, owner: ServiceId) -> &[&'a Service] {
        self.0.get(&Some(owner)).map_or(&[], Vec::as_slice)
    }

    /// Stops the tasks of a service that can no longer run with their group.
    pub(crate) fn reconcile(
        &self,
        view: &View<'_>,
        service: &Service,
        group: &Group<'_>,
        draft: &mut Draft<'_>,
    ) {
        let nodes = owner_nodes(view, service, self.joining(service.id)).ok().flatten();
        let is_misplaced = |task: &Task, node: NodeId| match &nodes {
            Some(nodes) => !nodes.contains(&node),
            None if service.spec.task.network_of.is_empty() || task.spec.network_of.is_empty() => {
                false
            }
            None => view.state.joinable_tasks(&task.spec).all(|it| it.node != Some(node)),
        };
        for task in group.tasks.iter().filter(|task| task.status.state != TaskState::Complete) {
            if task.node.is_some_and(|node| is_misplaced(task, node)) && draft.is_claim(task) {
                draft.withdraw(task);
            }
        }
    }
}

/// The only nodes on which a task can run with its group; `None` if it is in no group.
pub(crate) fn nodes(
    view: &View<'_>,
    (service, spec): (&Service, &TaskSpec),
    sidecars: &[&Service],
) -> Result<Option<BTreeSet<NodeId>>, Wait> {
    if spec.network_of.is_empty() {
        return owner_nodes(view, service, sidecars);
    }
    let nodes: BTreeSet<_> = view.state.joinable_tasks(spec).filter_map(|it| it.node).collect();
    let owner = &spec.network_of;
    match view.state.network_owner(spec) {
        None => Err(Wait::Blocked(format!("needs the network of {owner}, which does not exist"))),
        Some(_) if nodes.is_empty() => {
            Err(Wait::Brief(format!("waits for {owner}, whose network it shares")))
        }
        Some(_) => Ok(Some(nodes)),
    }
}

/// Makes an owner's new task wait while a sidecar of the previous one is alive on the node.
pub(crate) fn await_stop(
    state: &ClusterState,
    sidecars: &[&Service],
    node: NodeId,
) -> Result<(), Wait> {
    let mut tasks = sidecars.iter().flat_map(|sidecar| state.tasks_of(sidecar.id));
    let has_joined = |task: &Task| {
        task.node == Some(node) && task.is_alive() && !task.spec.network_of.is_empty()
    };
    match tasks.find(|task| has_joined(task)) {
        Some(task) => {
            Err(Wait::Brief(format!("waits for its sidecar {} to stop", task.service_name)))
        }
        None => Ok(()),
    }
}

/// The nodes that suit an owner and its sidecars. A sidecar that conflicts with the others is left
/// out, so that it alone waits.
fn owner_nodes(
    view: &View<'_>,
    owner: &Service,
    sidecars: &[&Service],
) -> Result<Option<BTreeSet<NodeId>>, Wait> {
    if sidecars.is_empty() || owner.spec.mode != (ServiceMode::Replicated { replicas: 1 }) {
        return Ok(None);
    }
    let mut nodes = suitable_nodes(view, owner)?;
    for sidecar in sidecars.iter().filter(|it| !it.is_suspended() && !it.spec.mode.is_global()) {
        match suitable_nodes(view, sidecar) {
            Ok(others) if !others.is_disjoint(&nodes) => nodes = &nodes & &others,
            Ok(_) | Err(Wait::Blocked(_) | Wait::Address(_) | Wait::Outage(_) | Wait::Step(_)) => {}
            Err(brief) => return Err(brief),
        }
    }
    Ok(Some(nodes).filter(|nodes| !nodes.is_empty()))
}

fn suitable_nodes(view: &View<'_>, service: &Service) -> Result<BTreeSet<NodeId>, Wait> {
    let (state, spec) = (view.state, &service.spec.task);
    let locator = Locator { state, volumes: &view.volumes, service, spec, slot: Slot::Replica(1) };
    let Location { required, .. } = locator.locate(view.now)?;
    let nodes = state.task_nodes().filter(|node| meets(node, spec)).map(|node| node.id);
    let nodes = nodes.filter(|id| finds_inputs(state, service, *id));
    Ok(nodes.filter(|id| required.as_ref().is_none_or(|(nodes, _)| nodes.contains(id))).collect())
}

#[cfg(test)]
mod tests;
