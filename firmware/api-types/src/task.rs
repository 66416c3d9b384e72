//! Tasks.

use std::collections::BTreeMap;

use bramble_cluster::{
    ClusterState, PublishMode, Slot, StatusReason, Task as ClusterTask,
    TaskState as ClusterTaskState,
};
use serde::{Deserialize, Serialize};

use crate::{
    attachment::TaskAttachment,
    endpoint::Port,
    enum_names::{DesiredState, TaskState},
    json::{Version, is_default, nullable, rfc3339},
    open_enum::open_enum,
    task_spec::TaskSpec,
};

/// A task as `docker inspect` shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Task {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its version.
    pub version: Version,
    /// When it was created.
    pub created_at: String,
    /// When it was last changed.
    pub updated_at: String,
    /// `<service>.<slot>.<id>`, the name of its container.
    pub name: String,
    /// Labels; tasks have none of their own.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Its specification.
    pub spec: TaskSpec,
    /// The ID of its service.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// Its replica slot in a replicated service.
    #[serde(skip_serializing_if = "is_default")]
    pub slot: u32,
    /// The ID of its node.
    #[serde(rename = "NodeID", skip_serializing_if = "String::is_empty")]
    pub node_id: String,
    /// Its status.
    pub status: TaskStatus,
    /// Its desired state.
    pub desired_state: DesiredState,
    /// Whether its replica stays stopped until a client starts it.
    #[serde(skip_serializing_if = "is_default")]
    pub is_stopped: bool,
    /// Its run, if its service is a job. Clients that wait for a job compare it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_iteration: Option<Version>,
    /// Its network attachments.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "nullable")]
    pub networks_attachments: Vec<TaskAttachment>,
}

/// The status of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskStatus {
    /// When it entered its state.
    pub timestamp: String,
    /// The state.
    pub state: TaskState,
    /// The status message.
    pub message: String,
    /// Why it failed or is pending.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub err: String,
    /// The category of `err` before the task starts. Only `GET /tasks?waits=1` sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<TaskWait>,
    /// Its container, once there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_status: Option<ContainerStatus>,
    /// The ports published in host mode.
    pub port_status: PortStatus,
    /// The name of a [`StatusReason`]. Docker has no such field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

open_enum! {
    /// Why a task that shows an error has not started.
    pub enum TaskWait {
        /// It is in a normal step, such as a pull or the start of a dependency.
        Starting = "starting",
        /// Its data, its image or a dependency is unavailable.
        Blocked = "blocked",
        /// No node can run it as it is specified.
        Unplaceable = "unplaceable",
    }
}

impl TaskStatus {
    /// The machine-readable reason behind `err`.
    pub fn reason(&self) -> Option<StatusReason> {
        StatusReason::from_api(self.reason.as_deref(), &self.err)
    }
}

/// The ports published in host mode.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PortStatus {
    /// The ports.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "nullable")]
    pub ports: Vec<Port>,
}

/// A task's container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContainerStatus {
    /// Its ID, which equals the task's.
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    /// The PID of its main process, while it runs.
    #[serde(rename = "PID")]
    pub pid: u32,
    /// Its exit code.
    pub exit_code: i32,
}

impl Task {
    /// Converts from the cluster's type.
    pub fn from_cluster(state: &ClusterState, task: &ClusterTask) -> Self {
        let status = &task.status;
        let has_container = status.state == ClusterTaskState::Running
            || status.pid.is_some()
            || status.exit_code.is_some();
        Self {
            id: task.id.to_string(),
            version: task.version.into(),
            created_at: rfc3339(task.created_at),
            updated_at: rfc3339(task.updated_at),
            name: container_name(task),
            labels: BTreeMap::new(),
            spec: TaskSpec::from_cluster(&task.spec),
            service_id: task.service.to_string(),
            slot: match task.slot {
                Slot::Replica(number) => number,
                Slot::Node(_) => 0,
            },
            is_stopped: state
                .service(task.service)
                .is_some_and(|service| service.is_slot_stopped(task.slot)),
            node_id: task.node.map(|node| node.to_string()).unwrap_or_default(),
            status: TaskStatus {
                timestamp: rfc3339(status.since),
                state: status.state.into(),
                message: status.message.to_string(),
                err: status.error.to_string(),
                wait: None,
                reason: status.reason().map(|it| it.name().to_owned()),
                container_status: has_container.then(|| ContainerStatus {
                    container_id: task.id.to_string(),
                    pid: status.pid.unwrap_or(0),
                    exit_code: status.exit_code.unwrap_or(0),
                }),
                port_status: PortStatus::of(state, task),
            },
            desired_state: task.desired.into(),
            job_iteration: state
                .service(task.service)
                .filter(|service| service.spec.mode.is_job())
                .map(|_| task.spec_version.into()),
            networks_attachments: TaskAttachment::of(state, task),
        }
    }
}

impl PortStatus {
    /// The service's host-mode ports, while the task runs.
    fn of(state: &ClusterState, task: &ClusterTask) -> Self {
        let service =
            state.service(task.service).filter(|_| task.status.state == ClusterTaskState::Running);
        let ports = service.into_iter().flat_map(|service| &service.endpoint.ports);
        let ports = ports.filter(|port| port.mode == PublishMode::Host);
        Self { ports: ports.map(Port::from_cluster).collect() }
    }
}

/// `web.2.<id>`: the name of a task's container.
pub fn container_name(task: &ClusterTask) -> String {
    format!("{}.{}", name_in_service(&task.service_name, task.slot), task.id)
}

/// `web.2`, or the service name and node ID for a global service.
pub fn name_in_service(service: &str, slot: Slot) -> String {
    match slot {
        Slot::Replica(number) => format!("{service}.{number}"),
        Slot::Node(node) => format!("{service}.{node}"),
    }
}
