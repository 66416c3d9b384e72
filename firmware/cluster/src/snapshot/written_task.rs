//! A task as a snapshot has it: with the fields of its origin among its own.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    Address, DesiredState, NodeId, Origin, Restarts, ServiceId, Slot, Task, TaskCause, TaskId,
    TaskSpec, TaskStatus, Timestamp, Version, task::words,
};

/// The origin that was read last, for each service and entry.
pub(super) type Origins = BTreeMap<(ServiceId, Version), Option<Arc<Origin>>>;

#[derive(Serialize, Deserialize)]
#[serde(rename = "Task")]
pub(super) struct WrittenTask {
    pub(super) id: TaskId,
    pub(super) version: Version,
    pub(super) created_at: Timestamp,
    pub(super) updated_at: Timestamp,
    pub(super) service: ServiceId,
    pub(super) service_name: String,
    pub(super) slot: Slot,
    pub(super) node: Option<NodeId>,
    pub(super) spec: Arc<TaskSpec>,
    pub(super) spec_version: Version,
    pub(super) desired: DesiredState,
    pub(super) status: TaskStatus,
    pub(super) created: Version,
    pub(super) started_at: Option<Timestamp>,
    pub(super) cause: TaskCause,
    pub(super) restarts: Restarts,
    pub(super) addresses: Box<[Address]>,
}

impl WrittenTask {
    /// A task with another specification in the place of its own.
    pub(super) fn of(task: &Task, spec: Arc<TaskSpec>) -> Self {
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

    /// The task, which shares with others what it did before it was written.
    pub(super) fn read(self, origins: &mut Origins) -> Task {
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
        let status = TaskStatus { message: words(&status.message), ..status };
        Task { id, origin, version, updated_at, slot, node, desired, status, started_at, addresses }
    }
}
