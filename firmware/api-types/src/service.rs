//! Services.

pub mod spelling;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

pub use bramble_cluster::STACK_LABEL;
use bramble_cluster::{
    ClusterState, Content, OnPartition, Rejection, RestartCondition, Service as ClusterService,
    ServiceMode as ClusterServiceMode, ServiceSpec as ClusterServiceSpec, StatusReason,
    UpdateConfig as ClusterUpdateConfig, limits,
};
use serde::{Deserialize, Serialize};

use crate::{
    attachment::NetworkAttachment,
    endpoint::{Endpoint, EndpointSpec},
    enum_names::{UpdateState, docker_name, parse_enum},
    json::{InvalidField, Version, duration, is_default, nanoseconds, nullable, rfc3339},
    task_spec::TaskSpec,
};

/// The label that sets what a node without a quorum does with a task: `keep` or `stop`. It is a
/// label because Docker's clients preserve labels and drop unknown fields.
pub const ON_PARTITION_LABEL: &str = "bramble.on-partition";

/// The label that names the signal on which tasks reload changed secrets and configs.
const RELOAD_LABEL: &str = "bramble.reload";

/// A service as `docker service inspect` shows it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Service {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its version.
    pub version: Version,
    /// When it was created.
    pub created_at: String,
    /// When it was last changed.
    pub updated_at: String,
    /// Its current specification.
    pub spec: ServiceSpec,
    /// Its previous specification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_spec: Option<ServiceSpec>,
    /// Its endpoint.
    pub endpoint: Endpoint,
    /// The status of its last update.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_status: Option<UpdateStatus>,
    /// Its task counts, if the request has `status=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_status: Option<ServiceStatus>,
    /// The current run of a job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_status: Option<JobStatus>,
}

/// The current run of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobStatus {
    /// Increases with each run.
    pub job_iteration: Version,
    /// When it started.
    pub last_execution: String,
}

/// The response of `POST /services/{id}/update`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceUpdated {
    /// Warnings for the user.
    #[serde(deserialize_with = "nullable")]
    pub warnings: Vec<String>,
}

impl JobStatus {
    fn of(state: &ClusterState, service: &ClusterService) -> Option<Self> {
        if !service.spec.mode.is_job() {
            return None;
        }
        let tasks = state.tasks_of(service.id);
        let current_tasks = tasks.filter(|task| task.spec_version == service.spec_version);
        let started = current_tasks.map(|task| task.created_at).min();
        Some(Self {
            job_iteration: service.spec_version.into(),
            last_execution: rfc3339(started.unwrap_or(service.updated_at)),
        })
    }
}

/// The specification of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceSpec {
    /// Its name.
    pub name: String,
    /// Labels on the service.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// The specification of each task.
    #[serde(deserialize_with = "nullable")]
    pub task_template: TaskSpec,
    /// Its mode and number of tasks.
    #[serde(deserialize_with = "nullable")]
    pub mode: ServiceMode,
    /// The settings for rolling updates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_config: Option<UpdateConfig>,
    /// The settings for rollbacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_config: Option<UpdateConfig>,
    /// Its networks, in the field that old clients use.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "nullable")]
    pub networks: Vec<NetworkAttachment>,
    /// Its endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint_spec: Option<EndpointSpec>,
}

/// The mode of a service; at most one field is set. Docker's Python SDK sends the first two in
/// lowercase.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceMode {
    /// A fixed number of tasks.
    #[serde(alias = "replicated", skip_serializing_if = "Option::is_none")]
    pub replicated: Option<Replicated>,
    /// One task on every node.
    #[serde(alias = "global", skip_serializing_if = "Option::is_none")]
    pub global: Option<Global>,
    /// A fixed number of tasks that run to completion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicated_job: Option<ReplicatedJob>,
    /// One task on every node that runs to completion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub global_job: Option<Global>,
}

/// A fixed number of tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Replicated {
    /// The number of tasks; 1 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u64>,
}

/// A fixed number of tasks that run to completion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicatedJob {
    /// The number of concurrent tasks; 1 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_concurrent: Option<u64>,
    /// The total number of tasks; `max_concurrent` by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total_completions: Option<u64>,
}

/// One task on every node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Global {}

/// The settings of a rolling update or rollback. Durations are in nanoseconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpdateConfig {
    /// The number of tasks to update at once; 0 for all.
    pub parallelism: u64,
    /// The delay between batches.
    #[serde(skip_serializing_if = "is_default")]
    pub delay: i64,
    /// `pause`, `continue` or `rollback`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub failure_action: String,
    /// The time to monitor a new task for failure. Go clients omit 0, so absent may mean 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monitor: Option<i64>,
    /// The fraction of tasks that may fail.
    pub max_failure_ratio: f64,
    /// `stop-first` or `start-first`. Users of Docker's Python SDK send the key in lowercase.
    #[serde(skip_serializing_if = "String::is_empty", alias = "order")]
    pub order: String,
}

/// The status of a rolling update.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpdateStatus {
    /// Its state.
    pub state: UpdateState,
    /// When it started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<String>,
    /// When it ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<String>,
    /// The reason for that state.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The name of a [`StatusReason`]. Docker has no such field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl UpdateStatus {
    /// The machine-readable reason behind `message`.
    pub fn reason(&self) -> Option<StatusReason> {
        StatusReason::from_api(self.reason.as_deref(), &self.message)
    }
}

/// The task counts of a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceStatus {
    /// The number of running tasks.
    pub running_tasks: u64,
    /// The number of desired tasks.
    pub desired_tasks: u64,
    /// The number of a job's completed tasks.
    pub completed_tasks: u64,
}

/// The response of `POST /services/create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceCreated {
    /// The new service's ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Warnings for the user.
    #[serde(rename = "Warnings", skip_serializing_if = "Vec::is_empty", default)]
    pub warnings: Vec<String>,
}

impl Service {
    /// Converts from the cluster's type.
    pub fn from_cluster(state: &ClusterState, service: &ClusterService) -> Self {
        let previous = service.previous_spec.as_deref();
        Self {
            id: service.id.to_string(),
            version: service.version.into(),
            created_at: rfc3339(service.created_at),
            updated_at: rfc3339(service.updated_at),
            spec: spelling::restore(&service.spec),
            previous_spec: previous.map(spelling::restore),
            endpoint: Endpoint::from_cluster(state, service),
            update_status: service.update_status.as_ref().map(|status| UpdateStatus {
                state: status.state.into(),
                started_at: Some(rfc3339(status.started_at)),
                completed_at: status.completed_at.map(rfc3339),
                message: status.message.clone(),
                reason: status.reason().map(|it| it.name().to_owned()),
            }),
            service_status: None,
            job_status: JobStatus::of(state, service),
        }
    }
}

impl ServiceStatus {
    /// Counts the tasks of a service.
    pub fn of(state: &ClusterState, service: &ClusterService) -> Self {
        let replicas = state.replicas(service);
        let count = |tasks| u64::try_from(tasks).unwrap_or(u64::MAX);
        Self {
            running_tasks: count(replicas.running),
            desired_tasks: count(replicas.desired),
            completed_tasks: count(replicas.completed),
        }
    }
}

impl ServiceSpec {
    /// Converts from the cluster's type.
    pub fn from_cluster(spec: &ClusterServiceSpec) -> Self {
        let mut labels = spec.labels.clone();
        labels.remove(spelling::LABEL);
        if spec.task.on_partition == OnPartition::Stop {
            labels.insert(ON_PARTITION_LABEL.to_owned(), "stop".to_owned());
        }
        Self {
            name: spec.name.clone(),
            labels,
            task_template: TaskSpec::from_cluster(&spec.task),
            mode: ServiceMode::from_cluster(spec.mode),
            update_config: Some(UpdateConfig::from_cluster(&spec.update)),
            rollback_config: Some(UpdateConfig::from_cluster(&spec.rollback)),
            networks: Vec::new(),
            endpoint_spec: Some(EndpointSpec::from_cluster(&spec.endpoint)),
        }
    }

    /// Converts to the cluster's type. For an update, `previous` resolves what the request cannot
    /// express: a monitoring time of zero, see [`UpdateConfig::monitor`].
    pub fn into_cluster(
        self,
        previous: Option<&ClusterServiceSpec>,
    ) -> Result<ClusterServiceSpec, InvalidField> {
        let mut template = self.task_template;
        if template.networks.is_empty() {
            template.networks = self.networks;
        }
        let mode = self.mode.into_cluster()?;
        if mode.is_job() {
            // Docker's default for jobs: a completed task is not restarted.
            let policy = template.restart_policy.get_or_insert_default();
            if policy.condition.is_empty() {
                docker_name(RestartCondition::OnFailure).clone_into(&mut policy.condition);
            }
        }
        let mut task = template.into_cluster("TaskTemplate")?;
        task.on_partition = parse_on_partition(&self.labels)?;
        task.reload_signal =
            self.labels.get(RELOAD_LABEL).map(|it| parse_signal(it)).transpose()?;
        task.container.privileges.read_labels(&self.labels).map_err(
            |rejection| match rejection {
                Rejection::Invalid { field, reason } => {
                    InvalidField::new(format!("Labels.{field}"), reason)
                }
                other => InvalidField::new("Labels", other),
            },
        )?;
        let mut endpoint = self.endpoint_spec.unwrap_or_default().into_cluster()?;
        crate::network_labels::apply(&self.labels, &mut task, &mut endpoint.ports)?;
        let is_in_stack = self.labels.contains_key(STACK_LABEL);
        let update =
            with_defaults(self.update_config, previous.map(|spec| &spec.update), is_in_stack);
        let rollback =
            with_defaults(self.rollback_config, previous.map(|spec| &spec.rollback), is_in_stack);
        Ok(ClusterServiceSpec {
            name: self.name,
            labels: self.labels,
            mode,
            task: Arc::new(task),
            update: update.into_cluster("UpdateConfig")?,
            rollback: rollback.into_cluster("RollbackConfig")?,
            endpoint,
            // The credentials come in a request header, not in the specification.
            registry_login: Content::default(),
        })
    }
}

/// Fills in the update settings that a request omits.
///
/// Docker's Go clients omit a monitoring time of zero. `docker service` sends every other setting,
/// and 5 s by default, so if only the monitor is missing, it is zero. A setting that `docker stack`
/// omits takes Docker's default.
fn with_defaults(
    config: Option<UpdateConfig>,
    previous: Option<&ClusterUpdateConfig>,
    is_in_stack: bool,
) -> UpdateConfig {
    let defaults = ClusterUpdateConfig::default();
    let Some(mut config) = config else { return UpdateConfig::from_cluster(&defaults) };
    let lacks_only_monitor =
        !is_in_stack && !config.failure_action.is_empty() && !config.order.is_empty();
    let was_zero = previous.is_some_and(|previous| previous.monitor == Duration::ZERO);
    let is_zero = lacks_only_monitor || was_zero;
    let monitor = if is_zero { Duration::ZERO } else { defaults.monitor };
    config.monitor.get_or_insert_with(|| nanoseconds(monitor));
    config
}

/// Parses a reload signal into its Linux number.
fn parse_signal(name: &str) -> Result<u8, InvalidField> {
    match name.to_ascii_uppercase().trim_start_matches("SIG") {
        "HUP" => Ok(1),
        "USR1" => Ok(10),
        "USR2" => Ok(12),
        "WINCH" => Ok(28),
        _ => {
            let reason = format!("`{name}` is not one of SIGHUP, SIGUSR1, SIGUSR2, SIGWINCH");
            Err(InvalidField::new(format!("Labels.{RELOAD_LABEL}"), reason))
        }
    }
}

fn parse_on_partition(labels: &BTreeMap<String, String>) -> Result<OnPartition, InvalidField> {
    match labels.get(ON_PARTITION_LABEL).map(String::as_str) {
        None | Some("keep") => Ok(OnPartition::Keep),
        Some("stop") => Ok(OnPartition::Stop),
        Some(other) => {
            let reason = format!("`{other}` is not one of keep, stop");
            Err(InvalidField::new(format!("Labels.{ON_PARTITION_LABEL}"), reason))
        }
    }
}

impl ServiceMode {
    fn from_cluster(mode: ClusterServiceMode) -> Self {
        match mode {
            ClusterServiceMode::Replicated { replicas } => Self {
                replicated: Some(Replicated { replicas: Some(u64::from(replicas)) }),
                ..Self::default()
            },
            ClusterServiceMode::Global => Self { global: Some(Global {}), ..Self::default() },
            ClusterServiceMode::ReplicatedJob { completions, concurrent } => Self {
                replicated_job: Some(ReplicatedJob {
                    max_concurrent: Some(u64::from(concurrent)),
                    total_completions: Some(u64::from(completions)),
                }),
                ..Self::default()
            },
            ClusterServiceMode::GlobalJob => {
                Self { global_job: Some(Global {}), ..Self::default() }
            }
        }
    }

    fn into_cluster(self) -> Result<ClusterServiceMode, InvalidField> {
        let Self { replicated, global, replicated_job, global_job } = self;
        match (replicated, global, replicated_job, global_job) {
            (None, Some(_), None, None) => Ok(ClusterServiceMode::Global),
            (None, None, None, Some(_)) => Ok(ClusterServiceMode::GlobalJob),
            (None, None, Some(job), None) => {
                let concurrent = job.max_concurrent.unwrap_or(1);
                let completions = job.total_completions.unwrap_or(concurrent);
                Ok(ClusterServiceMode::ReplicatedJob {
                    completions: slots("Mode.ReplicatedJob.TotalCompletions", completions)?,
                    concurrent: slots("Mode.ReplicatedJob.MaxConcurrent", concurrent)?,
                })
            }
            (replicated, None, None, None) => {
                let requested = replicated.and_then(|mode| mode.replicas).unwrap_or(1);
                let replicas = slots("Mode.Replicated.Replicas", requested)?;
                Ok(ClusterServiceMode::Replicated { replicas })
            }
            _ => Err(InvalidField::new("Mode", "only one service mode can be set")),
        }
    }
}

/// Checks a number of replica slots against the limit.
fn slots(field: &str, requested: u64) -> Result<u32, InvalidField> {
    u32::try_from(requested).ok().filter(|count| *count <= limits::REPLICAS).ok_or_else(|| {
        let reason = format!("{requested} exceeds the per-service limit of {}", limits::REPLICAS);
        InvalidField::new(field, reason)
    })
}

impl UpdateConfig {
    /// Converts from the cluster's type.
    pub fn from_cluster(config: &ClusterUpdateConfig) -> Self {
        Self {
            parallelism: u64::from(config.parallelism),
            delay: nanoseconds(config.delay),
            failure_action: docker_name(config.failure_action).to_owned(),
            monitor: Some(nanoseconds(config.monitor)),
            max_failure_ratio: f64::from(config.max_failure_millionths) / 1e6,
            order: docker_name(config.order).to_owned(),
        }
    }

    fn into_cluster(self, field: &str) -> Result<ClusterUpdateConfig, InvalidField> {
        let at = |name: &str| format!("{field}.{name}");
        let monitor = self.monitor.unwrap_or(0);
        Ok(ClusterUpdateConfig {
            parallelism: u32::try_from(self.parallelism)
                .map_err(|_| InvalidField::new(at("Parallelism"), "the value is too large"))?,
            delay: duration(&at("Delay"), self.delay)?,
            failure_action: parse_enum(&at("FailureAction"), &self.failure_action)?,
            monitor: duration(&at("Monitor"), monitor)?,
            max_failure_millionths: millionths(self.max_failure_ratio).ok_or_else(|| {
                InvalidField::new(at("MaxFailureRatio"), "must be between 0 and 1")
            })?,
            order: parse_enum(&at("Order"), &self.order)?,
        })
    }
}

/// A ratio from 0 to 1 in millionths.
fn millionths(ratio: f64) -> Option<u32> {
    if !(0.0..=1.0).contains(&ratio) {
        return None;
    }
    // The range was checked above: at most 1,000,000, and not negative.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "range checked")]
    let millionths = (ratio * 1e6).round() as u32;
    Some(millionths)
}
