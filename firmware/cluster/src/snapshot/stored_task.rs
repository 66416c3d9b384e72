//! The snapshot form of a task, with its origin's fields inlined.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    Address, DesiredState, NodeId, Origin, Restarts, ServiceId, Slot, Task, TaskCause, TaskId,
    TaskSpec, TaskStatus, Timestamp, Version, task::intern_message,
};

/// The most recently decoded origin for each service and entry.
pub(crate) type Origins = BTreeMap<(ServiceId, Version), Option<Arc<Origin>>>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Task")]
pub(crate) struct StoredTask {
    pub(crate) id: TaskId,
    pub(crate) version: Version,
    pub(crate) created_at: Timestamp,
    pub(crate) updated_at: Timestamp,
    pub(crate) service: ServiceId,
    pub(crate) service_name: String,
    pub(crate) slot: Slot,
    pub(crate) node: Option<NodeId>,
    pub(crate) spec: Arc<TaskSpec>,
    pub(crate) spec_version: Version,
    pub(crate) desired: DesiredState,
    pub(crate) status: TaskStatus,
    pub(crate) created: Version,
    pub(crate) started_at: Option<Timestamp>,
    pub(crate) cause: TaskCause,
    pub(crate) restarts: Restarts,
    pub(crate) addresses: Box<[Address]>,
}

impl StoredTask {
    /// Converts a task, substituting the given spec for its own.
    pub(crate) fn of(task: &Task, spec: Arc<TaskSpec>) -> Self {
        Self {
            id: task.id,
            version: task.version,
            created_at: task.created_at,
            updated_at: task.updated_at,
            service: task.service,
            service_name: task.service_name.clone(),
            slot: task.slot,
            node: task.node,
            spec,
            spec_version: task.spec_version,
            desired: task.desired,
            status: task.status.clone(),
            created: task.created,
            started_at: task.started_at,
            cause: task.cause,
            restarts: task.restarts,
            addresses: task.addresses.clone(),
        }
    }

    /// Rebuilds the task and restores the sharing of its origin.
    pub(crate) fn read(self, origins: &mut Origins) -> Task {
        let Self { created, created_at, service, service_name, spec_version, spec, .. } = self;
        let Self { id, version, updated_at, slot, node, desired, started_at, .. } = self;
        let Self { cause, restarts, status, addresses, .. } = self;
        let origin = Origin {
            created,
            created_at,
            service,
            service_name,
            spec_version,
            spec,
            cause,
            restarts,
        };
        let origin = origin.shared(origins.entry((service, created)).or_default());
        let status = TaskStatus { message: intern_message(&status.message), ..status };
        Task { id, origin, version, updated_at, slot, node, desired, status, started_at, addresses }
    }
}
