//! The symptoms of each object, which [`crate::problems`] groups by cause.
//!
//! MQTT, metrics and the status of an object present these [`Problem`]s. To add one that follows
//! from the cluster state, add a [`Kind`] and its check. A fault that only a node can observe is raised
//! there as a health warning, and arrives here as [`Kind::NodeWarning`].
//!
//! Texts contain no durations, so that an unchanged problem is not published again.

mod crash_loop;
mod volume;

use bramble_cluster::{
    ClusterState, DesiredState, Node, NodeId, NodeState, PROBLEMS_LABEL, RestartCondition,
    SCHEDULE_LABEL, Service, ServiceId, Task, TaskState, Timestamp, UpdateState, Volume, VolumeId,
    counted,
};

pub(crate) use self::crash_loop::{CRASHES_MIN, crash_loop, has_crashed, run_time};
pub use self::{crash_loop::CrashLoop, volume::Condition};
use crate::{
    orchestrator::restart,
    timing::BACKOFF_RESET_AFTER,
    volumes::{handover, options},
    why::text::cause_suffix,
};

pub(crate) const CLEAN_EXIT: &str = "exited with status 0 and is restarted only after a failure: \
    set `restart: unless-stopped` for a server, or `restart: \"no\"` for a command that runs once";

/// A condition that needs attention. An object has at most one of each kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The kind of problem.
    pub kind: Kind,
    /// The affected object.
    pub object: Object,
    /// That object's name.
    pub name: String,
    /// One line that continues the name: `is down`.
    pub text: String,
}

/// An object that can have problems.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Object {
    /// A node.
    Node(NodeId),
    /// A service.
    Service(ServiceId),
    /// A replicated volume.
    Volume(VolumeId),
}

/// The kinds of problems, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A node sends no heartbeats.
    NodeDown,
    /// No copy of a replicated volume can serve it.
    VolumeUnavailable,
    /// A task has used up `max_attempts`.
    RestartsExhausted,
    /// The tasks of a slot keep exiting.
    CrashLoop,
    /// A task failed or a server exited, and its policy does not restart it.
    TaskFailed,
    /// A service shares its data with its likely predecessor, or has it on the wrong disk.
    DataAtRisk,
    /// An update or a rollback is paused.
    UpdatePaused,
    /// Tasks are missing for another reason.
    Degraded,
    /// A replicated volume has only one current copy.
    VolumeDegraded,
    /// A node reports health warnings.
    NodeWarning,
}

impl Kind {
    /// The label in a one-line summary.
    pub const fn label(self) -> &'static str {
        match self {
            Self::NodeDown => "unreachable",
            Self::RestartsExhausted => "out of restart attempts",
            Self::CrashLoop => "in a crash loop",
            Self::TaskFailed => "failed",
            Self::DataAtRisk => "with data at risk",
            Self::UpdatePaused => "update paused",
            Self::Degraded => "degraded",
            Self::VolumeUnavailable => "unavailable",
            Self::VolumeDegraded => "without redundancy",
            Self::NodeWarning => "with warnings",
        }
    }
}

/// All problems of the cluster, most urgent first.
pub fn of_cluster(state: &ClusterState, now: Timestamp) -> Vec<Problem> {
    let nodes = state.nodes().values().filter_map(|node| of_node(node));
    let services = state.services().values().flat_map(|service| of_service(state, now, service));
    let volumes = state.volumes().replicated().filter_map(|(volume, _)| of_volume(state, volume));
    let mut problems: Vec<_> = nodes.chain(services).chain(volumes).collect();
    problems.sort_by(|one, other| (one.kind, &one.name).cmp(&(other.kind, &other.name)));
    problems
}

/// The problem of a node. The warnings of an unreachable node are stale and are left out.
pub fn of_node(node: &Node) -> Option<Problem> {
    let (kind, text) = match node.status.state {
        _ if node.has_left => return None,
        NodeState::Down => {
            (Kind::NodeDown, format!("is down{}", cause_suffix(&node.status.message)))
        }
        NodeState::Unknown => (Kind::NodeDown, "has not sent a heartbeat yet".to_owned()),
        NodeState::Ready => (Kind::NodeWarning, warnings(node)?),
    };
    let name = node.description.hostname.clone();
    Some(Problem { kind, object: Object::Node(node.id), name, text })
}

/// The problem of a replicated volume. A conversion or a planned handover is not one.
pub(crate) fn of_volume(state: &ClusterState, volume: &Volume) -> Option<Problem> {
    let (condition, text) = Condition::of(state, volume).filter(|_| !volume.is_superseded)?;
    let kind = match condition {
        Condition::Syncing | Condition::Degraded => Kind::VolumeDegraded,
        _ if state.volume_outage(volume).is_some() => Kind::VolumeUnavailable,
        _ => return None,
    };
    Some(Problem {
        kind,
        object: Object::Volume(volume.copy.id),
        name: volume.copy.name.clone(),
        text,
    })
}

/// Describes the health warnings that a node last reported.
pub(crate) fn warnings(node: &Node) -> Option<String> {
    let warnings = node.description.engine_labels.get(PROBLEMS_LABEL)?;
    Some(format!("has a health warning{}", cause_suffix(warnings)))
}

/// The problems of a service, most urgent first.
pub fn of_service(state: &ClusterState, now: Timestamp, service: &Service) -> Vec<Problem> {
    if service.is_suspended() {
        return Vec::new();
    }
    let (mut found, mut accounted_for, mut error) = (Vec::new(), 0, String::new());
    for task in state.tasks_of(service.id).filter(|task| task.desired == DesiredState::Running) {
        let is_final = task.status.state.is_terminal() && restart::next_at(task).is_none();
        let problem = match is_final {
            true => final_failure(task).or_else(|| exited_server(service, task)),
            false => crash_loop(state, now, task).map(|it| (Kind::CrashLoop, it.text)),
        };
        if is_final || problem.is_some() {
            accounted_for += usize::from(!state.runs(task));
        } else if error.is_empty() {
            error = handover::explain_wait(state, task)
                .unwrap_or_else(|| task.status.error.to_string());
        }
        found.extend(problem);
    }
    if let Some(update) = &service.update_status
        && matches!(update.state, UpdateState::Paused | UpdateState::RollbackPaused)
    {
        found.push((
            Kind::UpdatePaused,
            format!("has a paused update{}", cause_suffix(&update.message)),
        ));
    }
    let replicas = state.replicas(service);
    if !service.spec.mode.is_job() && replicas.running + accounted_for < replicas.desired {
        let (running, desired) = (replicas.running, counted(replicas.desired, "task"));
        found.push((
            Kind::Degraded,
            format!("has {running} of {desired} running{}", cause_suffix(&error)),
        ));
    }
    let misplaced =
        options::unapplied(state, &service.spec).map(|text| format!("has misplaced data: {text}"));
    let risk = handover::rename_problem(state, service).or(misplaced);
    found.extend(risk.map(|text| (Kind::DataAtRisk, text)));
    found.sort();
    found.dedup_by_key(|(kind, _)| *kind);
    let (object, name) = (Object::Service(service.id), &service.spec.name);
    found
        .into_iter()
        .map(|(kind, text)| Problem { kind, object, name: name.clone(), text })
        .collect()
}

/// The crash loop with the most exits among a service's slots.
pub fn longest_crash_loop(
    state: &ClusterState,
    now: Timestamp,
    service: &Service,
) -> Option<CrashLoop> {
    state
        .tasks_of(service.id)
        .filter_map(|task| crash_loop(state, now, task))
        .max_by_key(|it| it.exits)
}

/// Whether a job without a schedule has failed and will not be retried.
pub fn is_failed_job(state: &ClusterState, service: &Service) -> bool {
    let mut claims =
        state.tasks_of(service.id).filter(|task| task.desired == DesiredState::Running);
    service.spec.mode.is_job()
        && !service.spec.labels.contains_key(SCHEDULE_LABEL)
        && claims.any(|task| {
            matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
                && restart::next_at(task).is_none()
        })
}

/// The problem of a task that ended and is not replaced, unless it completed its work.
fn final_failure(task: &Task) -> Option<(Kind, String)> {
    let (policy, error) = (&task.spec.restart, cause_suffix(&task.status.error));
    if task.status.state == TaskState::Complete && policy.condition != RestartCondition::Any {
        return None;
    }
    if policy.condition == RestartCondition::None {
        return Some((Kind::TaskFailed, format!("failed and is not restarted{error}")));
    }
    let (attempts, exit) = (policy.max_attempts, crash_loop::last_exit(task));
    Some((Kind::RestartsExhausted, format!("has used up its restart attempts ({attempts}){exit}")))
}

/// The problem of a server that exited cleanly, as a database does when it shuts itself down. A
/// Compose file without `restart` does not distinguish it from a setup command, but those are
/// brief.
fn exited_server(service: &Service, task: &Task) -> Option<(Kind, String)> {
    let is_server = !service.spec.mode.is_job()
        && task.spec.restart.condition == RestartCondition::OnFailure
        && task.status.since.since(task.started_at?) >= BACKOFF_RESET_AFTER
        && (task.written_data().next().is_some() || !service.spec.endpoint.ports.is_empty());
    is_server.then(|| (Kind::TaskFailed, CLEAN_EXIT.to_owned()))
}

#[cfg(test)]
mod tests;
