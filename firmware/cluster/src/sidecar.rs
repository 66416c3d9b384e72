//! Sidecars: services that join the network namespace of another service, their *network owner*.

use crate::{ClusterState, DesiredState, Service, Task, TaskSpec, TaskState};

/// The service label that names a sidecar's network owner, by service or container name.
pub const NETWORK_OF_LABEL: &str = "bramble.network-of";
/// The service label that holds Compose's `container_name`.
pub const CONTAINER_NAME_LABEL: &str = "bramble.container-name";
/// The longest chain of sidecars that name each other. It also ends a cycle.
const CHAIN: usize = 8;

impl ClusterState {
    /// The service with this name, or else with this `container_name`.
    pub fn service_by_container_name(&self, name: &str) -> Option<&Service> {
        self.service_by_name(name).or_else(|| {
            let mut services = self.services().values().map(|service| &**service);
            services
                .find(|it| it.spec.labels.get(CONTAINER_NAME_LABEL).is_some_and(|it| it == name))
        })
    }

    /// The service whose network namespace a sidecar joins.
    pub fn network_owner(&self, sidecar: &TaskSpec) -> Option<&Service> {
        let named = |spec: &TaskSpec| {
            self.service_by_container_name(Some(&spec.network_of).filter(|name| !name.is_empty())?)
        };
        let chain = std::iter::successors(named(sidecar), |service| named(&service.spec.task));
        chain.take(CHAIN).find(|service| service.spec.task.network_of.is_empty())
    }

    /// The tasks that a sidecar can join: they have a container and are to keep running.
    pub fn joinable_tasks(&self, sidecar: &TaskSpec) -> impl Iterator<Item = &Task> {
        let tasks = self.network_owner(sidecar).into_iter().flat_map(|it| self.tasks_of(it.id));
        tasks.map(|task| &**task).filter(|task| {
            task.desired == DesiredState::Running
                && (TaskState::Starting..=TaskState::Running).contains(&task.status.state)
        })
    }
}
