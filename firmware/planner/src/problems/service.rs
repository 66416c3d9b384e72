//! The problems of services, and what may have caused them.

use std::{collections::BTreeMap, time::Duration};

use bramble_cluster::{
    Availability, ClusterState, DesiredState, Node, NodeState, Service, StackOwner, Task,
    TaskCause, TaskId, TaskSpec, TaskState, Timestamp, UpdateState, counted,
    ingress::PROXY_SERVICE,
};

use super::{Action, Finding, Problem, Remedy, Severity, Subject, SubjectKind, node, warning};
use crate::{
    health::{self, CRASHES_MIN, Kind, crash_loop, run_time},
    node::is_plain_exit,
    orchestrator::restart,
    prefetch::siblings::has_failed_to_pull,
    rollout,
    scheduler::{dependency, filter::meets},
    timing::BACKOFF_RESET_AFTER,
    volumes::handover,
    waits::{self, TaskWait},
    why::{before, text::cause_suffix},
};

/// How long a task may wait for another to release its data.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(600);
/// The volumes of one service whose files are offered for editing.
const EDITABLE_MAX: usize = 3;

/// Why a slot does not work, most informative first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Ended,
    Crashing,
    NotStarting,
    Unhealthy,
    Waiting,
    NodeDown,
    /// A normal step of a start, unless it waits for a service that has a problem.
    Starting,
}

/// A service with symptoms.
struct Case<'a> {
    state: &'a ClusterState,
    now: Timestamp,
    service: &'a Service,
    symptom: &'a health::Problem,
}

pub(super) fn findings(state: &ClusterState, now: Timestamp) -> Vec<Finding> {
    let waits = waits::of_cluster(state, now);
    let (mut findings, mut starting) = (Vec::new(), Vec::new());
    for service in state.services().values() {
        let symptoms = health::of_service(state, now, service);
        let risk = symptoms.iter().find(|it| it.kind == Kind::DataAtRisk);
        findings.extend(risk.map(|symptom| Case { state, now, service, symptom }.data_at_risk()));
        let Some(symptom) = symptoms.iter().find(|it| it.kind != Kind::DataAtRisk) else {
            continue;
        };
        let case = Case { state, now, service, symptom };
        let faults = claims(state, service).filter_map(|it| Some((case.fault(it, &waits)?, it)));
        match faults.min_by_key(|(fault, task)| (*fault, task.slot)) {
            Some((fault, task)) if fault != Fault::Starting => {
                findings.push(case.failing(fault, task))
            }
            _ if symptom.kind == Kind::UpdatePaused => findings.push(case.paused()),
            Some((fault, task)) => starting.push(case.failing(fault, task)),
            None => {}
        }
    }
    while let Some(index) = starting
        .iter()
        .position(|it| findings.iter().any(|cause| it.causes.contains(&cause.problem.key)))
    {
        findings.push(starting.swap_remove(index));
    }
    findings
}

/// Whether a service has run long enough to count as recovered.
pub(super) fn is_steady(state: &ClusterState, now: Timestamp, service: &Service) -> bool {
    let has_lasted = |task: &Task| {
        let crashed = before(state, task).filter(|it| health::has_crashed(it));
        let last_run = crashed.map(|it| run_time(it, it.status.since)).unwrap_or_default();
        task.status.state == TaskState::Complete
            || run_time(task, now) >= BACKOFF_RESET_AFTER.max(last_run * 2)
    };
    health::of_service(state, now, service).iter().all(|it| it.kind == Kind::DataAtRisk)
        && claims(state, service).all(has_lasted)
}

/// The latest failed task of a paused update.
pub fn failed_update_task<'a>(state: &'a ClusterState, service: &Service) -> Option<&'a Task> {
    if !rollout::is_paused(service) {
        return None;
    }
    let tasks = state.tasks_of(service.id).filter(|it| it.spec_version == service.spec_version);
    tasks.filter(|it| has_failed(it)).max_by_key(|it| it.created).map(AsRef::as_ref)
}

/// Whether a task replaces one whose node was lost. A deliberate move stops the old task first.
pub fn is_failover(state: &ClusterState, task: &Task) -> bool {
    let was_lost = |old: &Task| {
        let Some(node) = old.node.and_then(|id| state.node(id)) else {
            return old.status.state == TaskState::Orphaned;
        };
        match node.status.state {
            NodeState::Down => old.is_alive() || old.status.state == TaskState::Orphaned,
            _ => task.created_at < node.status.since && node.status.since <= old.updated_at,
        }
    };
    task.cause == TaskCause::Moved && before(state, task).is_some_and(was_lost)
}

impl<'a> Case<'a> {
    fn fault(&self, task: &Task, waits: &BTreeMap<TaskId, TaskWait>) -> Option<Fault> {
        let (state, status) = (self.state, &task.status);
        if status.state.is_terminal() && restart::next_at(task).is_none() {
            let is_reported =
                matches!(self.symptom.kind, Kind::TaskFailed | Kind::RestartsExhausted);
            return is_reported.then_some(Fault::Ended);
        }
        let last = self.last_ended(task);
        let attempts = task.restarts.in_a_row as usize + usize::from(has_failed(task));
        let mut volumes = state.volumes().of_task(task).filter_map(|(_, volume)| volume);
        Some(if self.node_of(task).is_some_and(is_down) {
            Fault::NodeDown
        } else if waits.get(&task.id).is_some_and(|wait| *wait != TaskWait::Starting) {
            Fault::Waiting
        } else if crash_loop(state, self.now, task).is_some() {
            Fault::Crashing
        } else if status.state == TaskState::Running {
            return None;
        } else if status.is_slow_start() {
            Fault::Unhealthy
        } else if attempts >= CRASHES_MIN && has_failed(last) && last.status.exit_code.is_none() {
            Fault::NotStarting
        } else if volumes.any(|it| it.replication.is_some() && state.volume_outage(it).is_some())
            || (self.now.since(task.created_at) >= HANDOVER_TIMEOUT
                && handover::holder(state, task).is_some())
        {
            Fault::Waiting
        } else if task.node.is_none() {
            Fault::Starting
        } else {
            return None;
        })
    }

    fn failing(&self, fault: Fault, task: &'a Task) -> Finding {
        let is_repeated = matches!(fault, Fault::Crashing | Fault::NotStarting);
        let shown = if is_repeated { self.last_ended(task) } else { task };
        let since = match fault {
            _ if is_repeated => task.restarts.window_since,
            Fault::Ended => task.status.since,
            _ => task.created_at,
        };
        let mut problem = self.problem(since);
        let (condition, cause) = self.describe(fault, task, shown);
        (problem.title, problem.cause) = (format!("{} {condition}", self.name()), cause);
        let works =
            |it: &Task| self.state.runs(it) && crash_loop(self.state, self.now, it).is_none();
        if claims(self.state, self.service).any(works) {
            problem.severity = Severity::Warning;
        }
        if fault <= Fault::Unhealthy {
            self.blame(&mut problem, shown);
        } else if let Some(node) =
            self.data_nodes(task).find(|it| it.spec.availability != Availability::Active)
        {
            let host = &node.description.hostname;
            if crate::self_test::is_drained(node) && self.now.since(since) < node::REBOOT_TIMEOUT {
                problem.cause = format!("Its data is on {host}, which is running its self-test.");
                problem.is_planned = true;
            } else {
                problem.cause = format!("Its data is on {host}, which is drained or paused.");
                problem.is_planned |= node::is_updating(self.state, node);
                problem.remedies.push(Remedy::on_node(Action::ActivateNode, node));
            }
        }
        if fault == Fault::Ended && !self.service.spec.mode.is_job() {
            problem.remedies.push(Remedy::new(Action::RestartService, &self.service.spec.name));
        }
        self.offer_changes(&mut problem);
        Finding { problem, causes: self.causes(fault, task, since) }
    }

    /// The end of the title, and the cause.
    fn describe(&self, fault: Fault, task: &Task, shown: &Task) -> (String, String) {
        let code = shown.status.exit_code.map(|code| format!(", last exit code {code}"));
        let memory = if shown.status.is_out_of_memory { " It ran out of memory." } else { "" };
        let exit = format!("{}.{memory}", code.unwrap_or_default());
        let replicas = self.state.replicas(self.service);
        let missing = match replicas.running {
            0 => "is not running".to_owned(),
            running => format!("runs {running} of {}", counted(replicas.desired, "task")),
        };
        let (condition, cause) = match fault {
            Fault::Ended if self.symptom.kind == Kind::RestartsExhausted => {
                let attempts = task.spec.restart.max_attempts;
                ("has failed", format!("It has used up its restart attempts ({attempts}){exit}"))
            }
            Fault::Ended if task.status.state == TaskState::Complete => {
                ("has stopped", format!("It {}.", health::CLEAN_EXIT))
            }
            Fault::Ended => ("has failed", format!("Its restart policy allows no restart{exit}")),
            Fault::Crashing => {
                let exits = crash_loop(self.state, self.now, task).map_or(0, |it| it.exits);
                (
                    "keeps crashing",
                    format!("It stops soon after each start: {exits} exits in a row{exit}"),
                )
            }
            Fault::NotStarting => {
                ("cannot start", "Every attempt to start its container fails.".to_owned())
            }
            Fault::Unhealthy => {
                ("is unhealthy", "It runs, but its health check has never passed.".to_owned())
            }
            Fault::NodeDown => (&*missing, "Its node is down.".to_owned()),
            Fault::Waiting | Fault::Starting => {
                let wait = handover::explain_wait(self.state, task);
                let reason = cause_suffix(wait.as_deref().unwrap_or(&task.status.error));
                (&*missing, format!("{}It cannot start{reason}.", self.advice(fault, task)))
            }
        };
        (condition.to_owned(), cause)
    }

    /// A plain sentence to precede the scheduler's or registry's own message.
    fn advice(&self, fault: Fault, task: &Task) -> &'static str {
        if fault != Fault::Waiting {
            ""
        } else if task.status.state == TaskState::Preparing {
            "Its image or its files could not be downloaded. "
        } else if !self.state.task_nodes().any(|node| meets(node, &task.spec)) {
            "No node has the name, labels or hardware that it requires. "
        } else {
            ""
        }
    }

    fn paused(&self) -> Finding {
        let update = self.service.update_status.as_ref();
        let mut problem = self.problem(update.map(|it| it.started_at).unwrap_or_default());
        let task = &*self.service.spec.task;
        let is_restart = self.service.previous_spec.as_ref().is_some_and(|previous| {
            previous.task.force_update != task.force_update
                && TaskSpec { force_update: task.force_update, ..TaskSpec::clone(&previous.task) }
                    == *task
        });
        let (verb, cause) = match update.map(|it| it.state) {
            _ if is_restart => {
                ("restarted", "It failed to start again with the same image and settings.")
            }
            Some(UpdateState::RollbackPaused) => {
                ("rolled back", "The previous version failed to start, so the rollback is paused.")
            }
            _ if has_failed_to_pull(self.service) => {
                ("updated", "A new image could not be downloaded, so the update is paused.")
            }
            _ => ("updated", "The new version failed to start, so the update is paused."),
        };
        problem.title = format!("{} could not be {verb}", self.name());
        cause.clone_into(&mut problem.cause);
        problem.severity = Severity::Warning;
        match failed_update_task(self.state, self.service) {
            Some(task) => self.blame(&mut problem, task),
            None => problem.detail = update.map(|it| it.message.clone()).unwrap_or_default(),
        }
        self.offer_changes(&mut problem);
        Finding { problem, causes: Vec::new() }
    }

    fn data_at_risk(&self) -> Finding {
        let problem = Problem {
            key: format!("data_at_risk/{}", self.service.id),
            title: format!("{} may lose data", self.name()),
            cause: format!("It {}.", self.symptom.text),
            remedies: vec![Remedy::new(Action::Inspect, &self.service.spec.name)],
            ..self.problem(self.service.updated_at)
        };
        Finding { problem, causes: Vec::new() }
    }

    fn problem(&self, since: Timestamp) -> Problem {
        let problem = Problem::new(self.symptom.kind.into(), Subject::service(self.service), since);
        Problem { is_planned: self.service.is_gated, ..problem }
    }

    /// Adds a failed task's error. Only a program that ran has a log, or has read its files.
    fn blame(&self, problem: &mut Problem, task: &Task) {
        if !is_plain_exit(&task.status) {
            problem.detail = task.status.error.to_string();
        }
        let has_run = task.status.exit_code.is_some() || task.status.is_slow_start();
        if !has_run || self.node_of(task).is_none_or(is_down) {
            return;
        }
        problem.task = Some(task.id);
        problem.remedies.push(Remedy::new(Action::ViewLogs, &self.service.spec.name));
        let volumes = self.state.volumes().of_task(task).filter_map(|(_, volume)| volume);
        // A shared path can be a socket or a device.
        let editable = volumes
            .filter(|it| it.is_usable() && !(it.copy.is_shared && it.copy.is_path()))
            .take(EDITABLE_MAX);
        problem.remedies.extend(
            editable.map(|it| Remedy::on_volume(Action::EditFiles, &it.copy.name, &it.hostname)),
        );
    }

    /// Offers a rollback if an update is at fault, and the editor for a stored stack.
    fn offer_changes(&self, problem: &mut Problem) {
        let Service { id, spec, update_status, previous_spec, .. } = self.service;
        let is_paused = update_status.as_ref().is_some_and(|it| it.state == UpdateState::Paused);
        if let Some(stack) = spec.stack().and_then(|name| self.state.stacks().get(name)) {
            let mut revisions = stack.revisions.iter().rev();
            if revisions.next().is_some_and(|it| it.has_failed())
                && revisions.any(|it| !it.has_failed())
            {
                problem.cause.push_str(" The last deployment of its stack failed.");
                problem.remedies.push(Remedy::new(Action::RollbackStack, &stack.name));
            }
            if stack.owner != StackOwner::System {
                problem.remedies.push(Remedy::new(Action::EditStack, &stack.name));
            }
        } else if is_paused
            && *id != PROXY_SERVICE
            && let Some(previous) = previous_spec
        {
            // Rolling back a restart would change nothing.
            if previous.task.container != spec.task.container
                || previous.task.resources != spec.task.resources
            {
                problem.remedies.push(Remedy::new(Action::RollbackService, &spec.name));
            }
        }
        if problem.remedies.is_empty() {
            problem.remedies.push(Remedy::new(Action::Inspect, &spec.name));
        }
    }

    fn causes(&self, fault: Fault, task: &'a Task, since: Timestamp) -> Vec<String> {
        let (state, mut causes) = (self.state, Vec::new());
        let key = |node: &Node| SubjectKind::Node.key(node.id);
        if matches!(fault, Fault::Waiting | Fault::NodeDown) {
            causes.extend(self.node_of(task).map(key));
            let volumes = state.volumes().of_task(task).filter_map(|(_, volume)| volume);
            let lost = volumes.filter(|it| state.volume_outage(it).is_some());
            causes.extend(lost.map(|it| SubjectKind::Volume.key(it.copy.id)));
            for (name, disk) in state.disks_of(&task.spec) {
                let holder = disk.node.iter().filter(|_| state.disk_outage(name, disk).is_some());
                causes.extend(
                    holder.flat_map(|(id, _)| [SubjectKind::Node.key(id), warning::disks_key(*id)]),
                );
            }
        }
        if fault == Fault::Waiting && task.node.is_none() {
            let former = before(state, task).filter(|_| task.cause == TaskCause::Moved);
            causes.extend(former.and_then(|it| self.node_of(it)).map(key));
            let eligible =
                || state.task_nodes().map(|node| &**node).filter(|node| meets(node, &task.spec));
            if eligible().all(is_down) {
                causes.extend(eligible().map(key));
            }
        }
        if fault == Fault::Starting {
            causes.extend(
                dependency::needed(state, self.service).map(|it| SubjectKind::Service.key(it.id)),
            );
        } else if matches!(fault, Fault::Crashing | Fault::Unhealthy) {
            // An application fails when its database is lost, with or without `depends_on`.
            let stack = self.service.spec.stack().into_iter().flat_map(|it| state.services_of(it));
            let related = stack.map(AsRef::as_ref).chain(dependency::needed(state, self.service));
            let stopped = related.filter(|it| state.replicas(it).running == 0);
            let nodes = stopped.flat_map(|it| claims(state, it)).flat_map(|it| self.data_nodes(it));
            causes.extend(
                nodes.filter(|node| node.status.since <= since + BACKOFF_RESET_AFTER).map(key),
            );
        }
        causes
    }

    fn name(&self) -> String {
        match self.service.id {
            PROXY_SERVICE => "The ingress proxy".to_owned(),
            _ => format!("Service {}", self.service.spec.name),
        }
    }

    fn node_of(&self, task: &Task) -> Option<&'a Node> {
        self.state.node(task.node?)
    }

    fn data_nodes(&self, task: &'a Task) -> impl Iterator<Item = &'a Node> {
        self.state.volumes().of_task(task).filter_map(|(_, volume)| self.state.node(volume?.node))
    }

    /// The latest task of a slot that has ended, or else `task`.
    fn last_ended(&self, task: &'a Task) -> &'a Task {
        before(self.state, task).filter(|_| !task.status.state.is_terminal()).unwrap_or(task)
    }
}

fn claims<'a>(state: &'a ClusterState, service: &Service) -> impl Iterator<Item = &'a Task> {
    state.tasks_of(service.id).filter(|it| it.desired == DesiredState::Running).map(AsRef::as_ref)
}

fn has_failed(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
}

fn is_down(node: &Node) -> bool {
    node.status.state == NodeState::Down
}
