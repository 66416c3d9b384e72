//! A node's log lines and its report for `bramble doctor`.
//!
//! These types are the allow-list of the support bundle. Add no field that holds a user's values.
//! Free text must pass the redactor, through [`NodeReport::free_text`] or [`NodeReport::advice`].

use std::collections::BTreeMap;

use bramble_cluster::{ClusterState, Node, Service, Task};
use serde::{Deserialize, Serialize};

use crate::{
    enum_names::{Availability, DesiredState, NodeState, TaskState, UpdateState},
    json::rfc3339,
    node::NodeRole,
    os::OsStatus,
    task::name_in_service,
};

/// One line of a node's log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogLine {
    /// When it was written, in RFC 3339.
    pub time: String,
    /// The text, which may contain control characters.
    pub text: String,
}

/// One node's report on itself and its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// The node's ID.
    pub id: String,
    /// Its hostname.
    pub hostname: String,
    /// Bramble's version.
    pub version: String,
    /// The kernel's release.
    pub kernel: String,
    /// The kernel's name for the architecture.
    pub architecture: String,
    /// Its clock, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// Whether Bramble is its operating system.
    pub is_appliance: bool,
    /// Its cluster membership.
    pub membership: MembershipReport,
    /// The nodes in its network map, which survives the loss of the quorum.
    pub peers: Vec<Peer>,
    /// Its health warnings.
    pub warnings: Vec<HealthWarning>,
    /// The settings of its `bramble.toml`, as `section.key`. Credentials read `[redacted]`.
    pub settings: BTreeMap<String, String>,
    /// Its A/B slots and last update.
    pub os: OsStatus,
    /// The hardware that its kernel detects.
    pub hardware: Vec<HardwareRow>,
    /// Its standalone containers.
    pub containers: Vec<ContainerSummary>,
    /// Its copy of the cluster state, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterSummary>,
    /// Its metrics in Prometheus's text format.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub metrics: String,
    /// The last lines of its logs, by source: `daemon`, `kernel` and `panic`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub logs: BTreeMap<String, Vec<LogLine>>,
    /// Why a log is missing, by source.
    pub log_errors: BTreeMap<String, String>,
}

/// A node's view of its membership and of Raft.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MembershipReport {
    /// Whether it is a member of a cluster.
    pub is_member: bool,
    /// Whether it is discovering one.
    pub is_discovering: bool,
    /// Whether it waits for the unlock key.
    pub is_locked: bool,
    /// The leader's node ID.
    pub leader: Option<String>,
    /// The Raft term.
    pub term: u64,
    /// The voters' node IDs; empty on a worker.
    pub voters: Vec<String>,
    /// The voters that it can reach.
    pub reachable: Vec<String>,
}

/// A node in the network map.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Peer {
    /// Its ID.
    pub id: String,
    /// Its hostname.
    pub hostname: String,
}

/// A health warning on a running node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthWarning {
    /// The `kind` label of `bramble_board_problems`.
    pub kind: String,
    /// The message.
    pub text: String,
}

/// One hardware component.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HardwareRow {
    /// Its name.
    pub name: String,
    /// Its state.
    pub status: HardwareStatus,
    /// The details that the kernel reports.
    pub detail: String,
}

/// The state of a hardware component.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HardwareStatus {
    /// The kernel detects it.
    Detected,
    /// It is optional and absent.
    Absent,
    /// It reports a fault, or is missing where the image should provide it.
    Problem,
    /// A state that a newer release added.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A standalone container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerSummary {
    /// Its name.
    pub name: String,
    /// Its image.
    pub image: String,
    /// Docker's name for its state.
    pub state: String,
    /// Its last exit code.
    pub exit_code: i32,
    /// How often it was restarted.
    pub restarts: u32,
    /// Why it failed to start.
    pub error: String,
}

/// The cluster state without specs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterSummary {
    /// The cluster's ID.
    pub id: String,
    /// The state's version; the copy with the highest is the newest.
    pub version: u64,
    /// The cluster's settings.
    pub settings: BTreeMap<String, String>,
    /// Its nodes.
    pub nodes: Vec<NodeSummary>,
    /// Its services.
    pub services: Vec<ServiceSummary>,
    /// Its tasks, including the task history.
    pub tasks: Vec<TaskSummary>,
    /// Its problems, without the health warnings that each node reports.
    #[serde(default)]
    pub problems: Vec<crate::problem::Problem>,
}

/// A node as the cluster records it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSummary {
    /// Its ID.
    pub id: String,
    /// Its hostname.
    pub hostname: String,
    /// Bramble's version on it.
    pub version: String,
    /// Its addresses.
    pub addresses: Vec<String>,
    /// Its role, which is `manager` for the leader too.
    pub role: NodeRole,
    /// Whether it accepts tasks.
    pub availability: Availability,
    /// Its state.
    pub state: NodeState,
    /// The reason for the state.
    pub message: String,
    /// The keys of its node and engine labels.
    pub label_keys: Vec<String>,
}

/// A service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceSummary {
    /// Its name.
    pub name: String,
    /// Its image.
    pub image: String,
    /// Whether its tasks run to completion.
    pub is_job: bool,
    /// The number of running tasks.
    pub running: usize,
    /// The number of tasks that should run.
    pub desired: usize,
    /// The state of its last update.
    pub update_state: Option<UpdateState>,
    /// The reason for that state.
    pub update_message: String,
    /// The names of its environment variables.
    pub environment_names: Vec<String>,
    /// The keys of its service and container labels.
    pub label_keys: Vec<String>,
}

/// A task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskSummary {
    /// Its ID.
    pub id: String,
    /// Its service and slot, such as `web.2`.
    pub name: String,
    /// Its node's ID.
    pub node: Option<String>,
    /// Its desired state.
    pub desired_state: DesiredState,
    /// Its state.
    pub state: TaskState,
    /// When it entered that state.
    pub since: String,
    /// The status message.
    pub message: String,
    /// Why it failed or waits.
    pub error: String,
    /// Its exit code.
    pub exit_code: Option<i32>,
    /// Whether it ran out of memory.
    pub is_out_of_memory: bool,
}

impl NodeReport {
    /// The fields that can both quote a user's values and recommend a command.
    pub fn advice(&mut self) -> impl Iterator<Item = &mut String> {
        let problems = self.cluster.iter_mut().flat_map(|it| &mut it.problems);
        self.warnings.iter_mut().map(|it| &mut it.text).chain(problems.map(|it| &mut it.cause))
    }

    /// Every other field that can quote a user's values.
    pub fn free_text(&mut self) -> Vec<&mut String> {
        let mut texts = Vec::from_iter(self.containers.iter_mut().map(|it| &mut it.error));
        texts.extend(self.logs.values_mut().flatten().map(|it| &mut it.text));
        texts.extend(&mut self.os.problem);
        texts.extend(self.os.failure.as_mut().map(|it| &mut it.reason));
        if let Some(ClusterSummary { nodes, services, tasks, problems, .. }) = &mut self.cluster {
            texts.extend(problems.iter_mut().map(|it| &mut it.detail));
            texts.extend(nodes.iter_mut().map(|it| &mut it.message));
            texts.extend(services.iter_mut().map(|it| &mut it.update_message));
            texts.extend(tasks.iter_mut().flat_map(|it| [&mut it.message, &mut it.error]));
        }
        texts
    }
}

impl ClusterSummary {
    /// `None` if the state holds no cluster, as on a worker or a locked manager.
    pub fn from_cluster(state: &ClusterState) -> Option<Self> {
        let cluster = state.cluster()?;
        let spec = &cluster.spec;
        let pools = Vec::from_iter(spec.address_pools.iter().map(ToString::to_string));
        let settings = [
            ("address_pools", pools.join(", ")),
            ("autolock", cluster.unlock_key.is_some().to_string()),
            ("floating_ip", spec.floating_ip.map(|it| it.to_string()).unwrap_or_default()),
            ("hold_updates", spec.holds_updates.to_string()),
            ("subnet_prefix", spec.subnet_prefix.to_string()),
            ("task_history_limit", spec.task_history_limit.to_string()),
        ];
        Some(Self {
            id: cluster.id.to_string(),
            version: state.version().0,
            settings: settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
            nodes: state.nodes().values().map(|it| NodeSummary::of(it)).collect(),
            services: state.services().values().map(|it| ServiceSummary::of(state, it)).collect(),
            tasks: state.tasks().values().map(|it| TaskSummary::of(it)).collect(),
            problems: Vec::new(),
        })
    }
}

impl NodeSummary {
    fn of(node: &Node) -> Self {
        let Node { description, spec, status, .. } = node;
        Self {
            id: node.id.to_string(),
            hostname: description.hostname.clone(),
            version: description.engine_version.clone(),
            addresses: description.addresses.iter().map(ToString::to_string).collect(),
            role: NodeRole::of(node, None),
            availability: spec.availability.into(),
            state: status.state.into(),
            message: status.message.clone(),
            label_keys: spec
                .labels
                .keys()
                .chain(description.engine_labels.keys())
                .cloned()
                .collect(),
        }
    }
}

impl ServiceSummary {
    fn of(state: &ClusterState, service: &Service) -> Self {
        let (spec, replicas) = (&service.spec, state.replicas(service));
        let (container, update) = (&spec.task.container, service.update_status.as_ref());
        let names = container.environment.iter().filter_map(|it| it.split_once('='));
        Self {
            name: spec.name.clone(),
            image: container.image.name.clone(),
            is_job: spec.mode.is_job(),
            running: replicas.running,
            desired: replicas.desired,
            update_state: update.map(|update| update.state.into()),
            update_message: update.map(|it| it.message.clone()).unwrap_or_default(),
            environment_names: names.map(|(name, _)| name.to_owned()).collect(),
            label_keys: spec.labels.keys().chain(container.labels.keys()).cloned().collect(),
        }
    }
}

impl TaskSummary {
    fn of(task: &Task) -> Self {
        let status = &task.status;
        Self {
            id: task.id.to_string(),
            name: name_in_service(&task.service_name, task.slot),
            node: task.node.map(|node| node.to_string()),
            desired_state: task.desired.into(),
            state: status.state.into(),
            since: rfc3339(status.since),
            message: status.message.to_string(),
            error: status.error.to_string(),
            exit_code: status.exit_code,
            is_out_of_memory: status.is_out_of_memory,
        }
    }
}
