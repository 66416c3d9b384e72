//! Decides whether the new version of an update works.
//!
//! A service must pass the checks that its old version passed. Time alone never fails a trial: that
//! takes exits, a full disk, or failing checks while the whole stack does no work. The evidence is
//! kept only in the leader's memory, so an election or a lost node restarts every clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bramble_cluster::{
    ClusterState, DesiredState, NodeState, PortProtocol, SCHEDULE_LABEL, Service, ServiceId,
    ServiceMode, Task, TaskId, TaskState, Timestamp,
    operation::{Baseline, Check, OperationStep, Update},
};

use crate::{
    orchestrator::restart, rollout::is_equivalent, scheduler::dependency::depends_on,
    why::text::cause_suffix,
};

/// The exits after which a service has failed.
const EXITS: usize = 3;
/// The time after which the administrator is notified of a trial without a result.
const NOTICE_AFTER: Duration = Duration::from_secs(30 * 60);
/// How long a disk may be full. A replicated volume grows within this time, or starts to.
const FULL_TIMEOUT: Duration = Duration::from_secs(15);
/// The longest period over which work is averaged.
const WORK_WINDOW: Duration = Duration::from_secs(30);
/// Lower CPU usage counts as idle: health checks and idle databases use about this much.
const IDLE_CPU_PERCENT: u32 = 3;
const IDLE_BYTES_PER_SECOND: u64 = 32 << 10;

/// A running container, as its node finds it.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    /// The network checks that it passes.
    pub passed: BTreeSet<Check>,
    /// Its CPU time so far.
    pub cpu: Duration,
    /// Its disk and network traffic so far.
    pub bytes: u64,
}

/// The responses of all nodes at one moment.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// The running containers.
    pub tasks: BTreeMap<TaskId, Sample>,
    /// The indexes of the parts whose disk is full.
    pub full: BTreeSet<usize>,
    /// Whether some node did not respond.
    pub is_incomplete: bool,
}

/// The evidence about one trial.
#[derive(Debug, Default)]
pub struct Trial {
    /// The tasks that pass, and since when.
    passing: Option<(BTreeSet<TaskId>, Timestamp)>,
    exited: BTreeSet<TaskId>,
    exits: BTreeMap<ServiceId, Vec<String>>,
    window: Option<(BTreeMap<TaskId, Sample>, Timestamp)>,
    idle_for: Duration,
    full_since: Option<Timestamp>,
}

/// Why a service does not pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gap {
    /// A task has no container yet.
    Waits,
    /// A task has exited, and may or may not be restarted.
    Exited { is_final: bool },
    /// A running task fails a check.
    Fails(Check),
}

/// The TCP ports at which clients reach a service, each with a host name to request.
pub fn probed_ports(service: &Service) -> BTreeMap<u16, String> {
    let published =
        service.spec.endpoint.ports.iter().filter(|port| port.protocol == PortProtocol::Tcp);
    let routes = service.spec.routes(service.id).unwrap_or_default().into_iter();
    published
        .map(|port| (port.target, "localhost".to_owned()))
        .take(8)
        .chain(routes.map(|route| (route.port, route.host)))
        .collect()
}

/// The checks that a stack's services currently pass.
pub fn baseline(state: &ClusterState, stack: &str, observed: &Observation) -> Baseline {
    let of_service = |service: &Service| {
        let all = claims(state, service).map(|task| passed(task, observed));
        all.reduce(|one, other| &one & &other).unwrap_or_default()
    };
    state
        .services_of(stack)
        .map(|service| (service.spec.name.clone(), of_service(service)))
        .collect()
}

impl Trial {
    /// Takes an observation, and returns the step that ends or interrupts the trial, with its notes.
    pub fn observe(
        &mut self,
        state: &ClusterState,
        work: &Update,
        observed: &Observation,
        now: Timestamp,
    ) -> Option<(OperationStep, Vec<String>)> {
        let services = Vec::from_iter(
            state
                .services_of(&work.change.stack)
                .map(AsRef::as_ref)
                .filter(|service| is_judged(work, service)),
        );
        let gaps = Vec::from_iter(
            services
                .iter()
                .filter_map(|service| Some((*service, gap(state, work, service, observed)?))),
        );
        let failure = if observed.is_incomplete {
            *self = Self { exited: std::mem::take(&mut self.exited), ..Self::default() };
            None
        } else {
            let crash = self.crash(state, &services, &gaps);
            let stall = self.stall(state, work, &gaps, observed, now);
            self.full_disk(state, work, observed, now).or(crash).or(stall)
        };
        if gaps.is_empty() && observed.full.is_empty() && !observed.is_incomplete {
            let tasks = services
                .iter()
                .flat_map(|service| claims(state, service).filter(|task| !is_periodic(task)));
            let tasks = BTreeSet::from_iter(tasks.map(|task| task.id));
            self.passing.take_if(|(known, _)| *known != tasks);
            let since = self.passing.get_or_insert((tasks, now)).1;
            if state.clock_steps().elapsed(since, now) >= work.monitor {
                return Some((
                    OperationStep::Commit,
                    services.iter().map(|service| evidence(work, service)).collect(),
                ));
            }
        } else {
            self.passing = None;
        }
        let step = match (failure, gaps.first()) {
            (Some(error), _) if work.risk.is_none() || work.question.is_none() => {
                OperationStep::Fail { error, is_unreadable: false }
            }
            (None, Some((service, gap)))
                if work.question.is_none()
                    && state.clock_steps().elapsed(work.taken_at, now) >= NOTICE_AFTER =>
            {
                OperationStep::Ask(format!(
                    "after 30 minutes, {}; it may still be migrating its data",
                    describe(service, *gap)
                ))
            }
            _ => return None,
        };
        Some((step, Vec::new()))
    }

    /// Programs exit until their database is up, so exits count only once that has started.
    fn crash(
        &mut self,
        state: &ClusterState,
        services: &[&Service],
        gaps: &[(&Service, Gap)],
    ) -> Option<String> {
        let mut failure = None;
        for service in services {
            let is_excused = gaps.iter().any(|(other, gap)| {
                let is_starting = !matches!(gap, Gap::Exited { .. } | Gap::Fails(Check::Http(_)))
                    && !state.tasks_of(other.id).any(|task| has_crashed(other, task));
                let is_needed = other.spec.task.writes_data()
                    || *gap == Gap::Fails(Check::Completes)
                    || depends_on(state, service, other);
                other.id != service.id
                    && is_starting
                    && is_needed
                    && !depends_on(state, other, service)
            });
            let exits = self.exits.entry(service.id).or_default();
            for task in state.tasks_of(service.id).filter(|task| has_crashed(service, task)) {
                if self.exited.insert(task.id) && !is_excused {
                    exits.push(cause_suffix(&task.status.error));
                }
            }
            let (name, cause) = (&service.spec.name, exits.last().cloned().unwrap_or_default());
            match gaps.iter().find(|(other, _)| other.id == service.id && !is_excused) {
                Some((_, Gap::Exited { is_final: true })) => {
                    failure = Some(format!("service {name} exited{cause}"))
                }
                _ if exits.len() >= EXITS && !is_excused => {
                    failure = Some(format!("service {name} exited {} times{cause}", exits.len()))
                }
                _ => {}
            }
        }
        failure
    }

    fn stall(
        &mut self,
        state: &ClusterState,
        work: &Update,
        gaps: &[(&Service, Gap)],
        observed: &Observation,
        now: Timestamp,
    ) -> Option<String> {
        let failing = gaps.iter().find(|(_, gap)| matches!(gap, Gap::Fails(_)));
        let mut tasks = gaps.iter().flat_map(|(service, _)| claims(state, service));
        let is_pulling = tasks
            .any(|task| task.status.state == TaskState::Preparing && task.restarts.in_a_row == 0);
        let Some((service, gap)) = failing.filter(|_| !is_pulling) else {
            (self.window, self.idle_for) = (None, Duration::ZERO);
            return None;
        };
        let (before, since) = self.window.get_or_insert_with(|| (observed.tasks.clone(), now));
        let length = state.clock_steps().elapsed(*since, now);
        if length >= WORK_WINDOW.min(work.idle_timeout / 2) {
            let has_worked = observed.tasks.iter().any(|(id, sample)| {
                before.get(id).is_some_and(|old| {
                    sample.cpu.saturating_sub(old.cpu) > length * IDLE_CPU_PERCENT / 100
                        || sample.bytes.saturating_sub(old.bytes)
                            > IDLE_BYTES_PER_SECOND * length.as_secs()
                })
            });
            self.idle_for = if has_worked { Duration::ZERO } else { self.idle_for + length };
            self.window = Some((observed.tasks.clone(), now));
        }
        (self.idle_for >= work.idle_timeout)
            .then(|| format!("{}, and the stack is idle", describe(service, *gap)))
    }

    fn full_disk(
        &mut self,
        state: &ClusterState,
        work: &Update,
        observed: &Observation,
        now: Timestamp,
    ) -> Option<String> {
        let part = observed.full.iter().filter_map(|index| work.parts.get(*index)).find(|part| {
            let replication =
                part.existing.and_then(|id| state.volumes().get(id)?.replication.as_ref());
            replication.is_none_or(|replication| replication.size <= replication.usable_size)
        });
        self.full_since = part.map(|_| self.full_since.unwrap_or(now));
        let name = &part?.name;
        (state.clock_steps().elapsed(self.full_since?, now) >= FULL_TIMEOUT)
            .then(|| format!("the disk of volume {name} has filled up"))
    }
}

/// An unchanged service that was already broken says nothing about the update.
fn is_judged(work: &Update, service: &Service) -> bool {
    !service.spec.labels.contains_key(SCHEDULE_LABEL)
        && (service.spec_version >= work.change.watched || !expected(work, service).is_empty())
}

fn expected(work: &Update, service: &Service) -> BTreeSet<Check> {
    let mut checks = work
        .baseline
        .as_ref()
        .and_then(|all| all.get(&service.spec.name))
        .cloned()
        .unwrap_or_default();
    let ports = probed_ports(service);
    checks.retain(
        |check| !matches!(check, Check::Tcp(port) | Check::Http(port) if !ports.contains_key(port)),
    );
    checks
}

/// A global service need not run on a node that is down.
fn claims<'a>(state: &'a ClusterState, service: &'a Service) -> impl Iterator<Item = &'a Task> {
    state.tasks_of(service.id).map(AsRef::as_ref).filter(|task: &&Task| {
        let is_down = task
            .node
            .and_then(|node| state.node(node))
            .is_some_and(|node| node.status.state == NodeState::Down);
        let is_earlier_run =
            service.spec.mode.is_job() && task.spec_version != service.spec_version;
        task.desired == DesiredState::Running
            && !is_earlier_run
            && !(is_down && service.spec.mode.is_global())
    })
}

fn is_periodic(task: &Task) -> bool {
    task.spec.restart.delay.is_some_and(|delay| delay >= crate::timing::BACKOFF_RESET_AFTER)
}

fn is_done(task: &Task) -> bool {
    task.status.state == TaskState::Complete
        && (is_periodic(task) || restart::next_at(task).is_none())
}

fn has_crashed(service: &Service, task: &Task) -> bool {
    task.created >= service.resumed
        && matches!(
            task.status.state,
            TaskState::Complete | TaskState::Failed | TaskState::Rejected
        )
        && !is_done(task)
}

fn passed(task: &Task, observed: &Observation) -> BTreeSet<Check> {
    let mut checks = BTreeSet::from_iter(is_done(task).then_some(Check::Completes));
    if let Some(sample) = observed.tasks.get(&task.id).filter(|_| task.is_alive()) {
        checks.extend(sample.passed.iter().chain(&[Check::Runs]));
        checks.extend((task.status.state == TaskState::Running).then_some(Check::Healthy));
    }
    checks
}

fn gap(
    state: &ClusterState,
    work: &Update,
    service: &Service,
    observed: &Observation,
) -> Option<Gap> {
    let (expected, mut count) = (expected(work, service), 0);
    for task in claims(state, service) {
        let (passed, mut expected) = (passed(task, observed), expected.clone());
        if service.spec.mode.is_job() {
            expected = [Check::Completes].into();
        } else if expected.is_empty() || (is_periodic(task) && !expected.contains(&Check::Listens))
        {
            expected = [if is_done(task) { Check::Completes } else { Check::Healthy }].into();
        }
        match expected.difference(&passed).next() {
            _ if !is_equivalent(&task.spec, &service.spec.task) => return Some(Gap::Waits),
            Some(check) if passed.contains(&Check::Runs) => return Some(Gap::Fails(*check)),
            Some(_) if task.status.state.is_terminal() => {
                return Some(Gap::Exited { is_final: restart::next_at(task).is_none() });
            }
            Some(_) => return Some(Gap::Waits),
            None => count += 1,
        }
    }
    (count < state.replicas(service).desired).then_some(Gap::Waits)
}

fn describe(service: &Service, gap: Gap) -> String {
    let text = match gap {
        Gap::Waits | Gap::Fails(Check::Runs) => "has not started".to_owned(),
        Gap::Exited { .. } => "keeps exiting".to_owned(),
        Gap::Fails(Check::Completes) => "has not completed".to_owned(),
        Gap::Fails(Check::Healthy) => "is not healthy".to_owned(),
        Gap::Fails(Check::Listens) => "listens on no port".to_owned(),
        Gap::Fails(Check::Tcp(port)) => format!("refuses connections on port {port}"),
        Gap::Fails(Check::Http(port)) => {
            format!("answers HTTP on port {port} with a server error or not at all")
        }
    };
    format!("service {} {text}", service.spec.name)
}

/// Names the strongest check that a service has passed.
fn evidence(work: &Update, service: &Service) -> String {
    let text = match expected(work, service).last() {
        _ if service.spec.mode == (ServiceMode::Replicated { replicas: 0 }) => {
            "has no replicas, and was not tried".to_owned()
        }
        Some(Check::Http(port)) => format!("answers HTTP on port {port}"),
        Some(Check::Tcp(port)) => format!("accepts connections on port {port}"),
        Some(Check::Listens) => "runs and listens".to_owned(),
        Some(Check::Completes) => "has completed".to_owned(),
        Some(Check::Runs | Check::Healthy) | None => "has not failed".to_owned(),
    };
    format!("service {} {text}", service.spec.name)
}
