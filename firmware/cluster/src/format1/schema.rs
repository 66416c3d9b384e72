//! The shape of format 1 data.
//!
//! Format 1 is postcard, which does not record how many fields a struct has. Fields have only been
//! appended since, so the current types can read it given the counts of that time.

use std::sync::Arc;

use serde::Deserialize;

use crate::{
    Cluster, ClusterState, DesiredState, Image, Node, NodeId, Origin, Restarts, Service, ServiceId,
    Slot, Task, TaskCause, TaskId, TaskSpec, TaskStatus, Timestamp, Version,
    format::{self, FormatError},
};

/// The number of fields that each type had in format 1. These never change.
const FIELD_COUNTS: &[(&str, usize)] = &[
    // Structs.
    ("CertificateAuthority", 2),
    ("Cluster", 8),
    ("ClusterSpec", 1),
    ("Constraint", 3),
    ("ContainerSpec", 26),
    ("Duration", 2),
    ("EndpointSpec", 2),
    ("Entry", 2),
    ("Healthcheck", 6),
    ("Image", 5),
    ("ImageReference", 2),
    ("JoinSecrets", 2),
    ("LogDriver", 2),
    ("Mount", 3),
    ("NetworkAttachment", 2),
    ("NewTask", 8),
    ("Node", 9),
    ("NodeAdmission", 4),
    ("NodeDescription", 6),
    ("NodeSpec", 3),
    ("NodeStatus", 3),
    ("Placement", 4),
    ("Platform", 2),
    ("PortConfig", 5),
    ("ResourceLimits", 5),
    ("Resources", 2),
    ("RestartPolicy", 4),
    ("Restarts", 3),
    ("Service", 8),
    ("ServiceSpec", 7),
    ("SpreadPreference", 1),
    ("StateV1", 8),
    ("TaskReport", 2),
    ("TaskSpec", 8),
    ("TaskStatus", 7),
    ("TaskV1", 16),
    ("Ulimit", 3),
    ("UpdateConfig", 6),
    ("UpdateStatus", 4),
    // Variants of `Command`, `MountKind` and `ServiceMode`.
    ("AssignTask", 3),
    ("Bind", 1),
    ("CreateService", 2),
    ("DescribeNode", 2),
    ("ExplainTask", 3),
    ("Found", 2),
    ("OrphanTask", 2),
    ("RemoveNode", 2),
    ("RemoveService", 1),
    ("RemoveTask", 1),
    ("Replicated", 1),
    ("ReportImages", 2),
    ("ReportTasks", 2),
    ("RollbackService", 3),
    ("RotateJoinSecrets", 1),
    ("SetDesiredState", 2),
    ("SetNodeRole", 2),
    ("SetNodeState", 4),
    ("SetUpdateStatus", 3),
    ("Tmpfs", 2),
    ("UpdateCluster", 2),
    ("UpdateNode", 3),
    ("UpdateService", 3),
    ("Volume", 3),
];

#[derive(Deserialize)]
enum Snapshot {
    V1(StateV1),
}

#[derive(Deserialize)]
struct StateV1 {
    version: Version,
    cluster: Option<Arc<Cluster>>,
    nodes: Vec<Arc<Node>>,
    services: Vec<Service>,
    specs: Vec<Arc<TaskSpec>>,
    tasks: Vec<TaskV1>,
    images: Vec<Arc<Image>>,
    removed_nodes: Vec<(NodeId, Timestamp)>,
}

#[derive(Deserialize)]
struct TaskV1 {
    id: TaskId,
    version: Version,
    created_at: Timestamp,
    updated_at: Timestamp,
    service: ServiceId,
    service_name: String,
    slot: Slot,
    node: Option<NodeId>,
    /// An index into [`StateV1::specs`].
    spec: usize,
    spec_version: Version,
    desired: DesiredState,
    status: TaskStatus,
    created: Version,
    started_at: Option<Timestamp>,
    cause: TaskCause,
    restarts: Restarts,
}

pub(super) fn take<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), FormatError> {
    format::take_postcard(bytes, FIELD_COUNTS)
}

pub(super) fn decode_snapshot(bytes: &[u8]) -> Result<ClusterState, FormatError> {
    let (Snapshot::V1(stored), rest) = take(bytes)?;
    if !rest.is_empty() {
        return Err(FormatError::Malformed(format!("{} trailing bytes", rest.len())));
    }
    let mut state = ClusterState {
        version: stored.version,
        cluster: stored.cluster,
        nodes: stored.nodes.into_iter().map(|node| (node.id, node)).collect(),
        images: stored.images.into_iter().map(|image| (image.digest, image)).collect(),
        removed_nodes: Arc::new(stored.removed_nodes.into_iter().collect()),
        ..ClusterState::default()
    };
    for service in stored.services {
        state.services.put(service);
    }
    for task in stored.tasks {
        let missing = || FormatError::Malformed(format!("task {} has no spec", task.id));
        let spec = stored.specs.get(task.spec).ok_or_else(missing)?;
        state.put_task(task.with_spec(Arc::clone(spec)));
    }
    Ok(state)
}

impl TaskV1 {
    fn with_spec(self, spec: Arc<TaskSpec>) -> Task {
        Task {
            id: self.id,
            origin: Arc::new(Origin {
                created: self.created,
                created_at: self.created_at,
                service: self.service,
                service_name: self.service_name,
                spec_version: self.spec_version,
                spec,
                cause: self.cause,
                restarts: self.restarts,
            }),
            version: self.version,
            updated_at: self.updated_at,
            slot: self.slot,
            node: self.node,
            desired: self.desired,
            status: self.status,
            started_at: self.started_at,
            addresses: Box::default(),
        }
    }
}
