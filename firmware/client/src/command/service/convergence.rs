//! Waits for services to converge and shows their progress.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{IsTerminal, Write},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use bramble_api_types::{
    self as types,
    enum_names::{DesiredState, NodeState, TaskState, UpdateState},
    task::{Task, TaskWait},
};
use bramble_cluster::{SCHEDULE_LABEL, StatusReason};
use clap::Args;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::{
    api::{Client, Query},
    command::ps,
};

/// Poll interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long all tasks must stay running to count as converged.
const STABLE_PERIOD: Duration = Duration::from_secs(1);
/// Task failures before a service counts as failing. Tasks may fail until their dependencies start.
const FAILURE_THRESHOLD: usize = 3;
/// Timeout for a continuously failing service.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of services in one request, which bounds the length of its URL.
const BATCH_SIZE: usize = 100;

/// A service's progress towards convergence.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Progress {
    /// All tasks run, after a failed pull rolled back the last update.
    RolledBack { desired: u64, reason: String },
    /// Still converging, with any task error and whether it is likely to persist.
    Converging {
        running: u64,
        desired: u64,
        last_error: Option<String>,
        is_failing: bool,
        is_pulling: bool,
    },
    /// Every task is running with the current specification.
    Converged { desired: u64 },
    /// Needs manual intervention.
    Stuck { reason: String },
}

/// A service that failed to converge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::command) struct Stuck {
    /// Its name.
    pub(in crate::command) service: String,
    /// The cause.
    pub(in crate::command) reason: String,
}

/// Whether and how a command waits for its services.
#[derive(Debug, Clone, Copy, Args)]
pub struct WaitOptions {
    /// Exit immediately instead of waiting for tasks to converge
    #[arg(short, long)]
    pub(in crate::command) detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub(in crate::command) quiet: bool,
}

impl WaitOptions {
    /// Waits until a service has converged, unless detached.
    pub(super) async fn until_converged(self, client: &Client, id: &str) -> Result<()> {
        self.until_all_converged(client, &[id.to_owned()]).await
    }

    /// Waits until several services have converged, unless detached.
    pub(super) async fn until_all_converged(self, client: &Client, ids: &[String]) -> Result<()> {
        if !self.detach
            && let Some(stuck) = wait_for_all(client, ids, self.quiet).await?.pop()
        {
            bail!(stuck.reason);
        }
        Ok(())
    }
}

/// Waits until all services converge or one fails. Returns the failed services.
pub(in crate::command) async fn wait_for_all(
    client: &Client,
    ids: &[String],
    is_quiet: bool,
) -> Result<Vec<Stuck>> {
    let is_visible = !is_quiet && std::io::stderr().is_terminal();
    let target =
        if is_visible { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let bars = MultiProgress::with_draw_target(target);
    let mut trackers: Vec<Convergence> = ids.iter().map(|id| Convergence::new(id, &bars)).collect();
    let report = |line: String| {
        // Keep waiting even if the terminal has been closed.
        if is_visible {
            let _ = bars.println(line);
        } else if !is_quiet {
            let _ = writeln!(std::io::stderr(), "{line}");
        }
    };
    loop {
        let mut pending: Vec<&mut Convergence> =
            trackers.iter_mut().filter(|tracker| !tracker.is_converged).collect();
        for batch in pending.chunks_mut(BATCH_SIZE) {
            let ids: Vec<String> = batch.iter().map(|tracker| tracker.id.clone()).collect();
            let polled = poll(client, &ids).await?;
            for (tracker, (name, progress)) in batch.iter_mut().zip(polled) {
                if let Some(line) = tracker.advance(name, progress) {
                    report(line);
                }
            }
        }
        if trackers.iter().any(|tracker| tracker.should_abort()) {
            let _ = bars.clear();
            return Ok(trackers.into_iter().filter_map(Convergence::into_stuck).collect());
        }
        if trackers.iter().all(|tracker| tracker.is_converged) {
            return Ok(Vec::new());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The convergence state of one service.
struct Convergence {
    id: String,
    name: String,
    bar: ProgressBar,
    is_converged: bool,
    /// When all tasks were first seen running.
    stable_since: Option<Instant>,
    /// When the service started failing continuously.
    failing_since: Option<Instant>,
    /// The last reported error.
    last_error: String,
    /// Whether it needs manual intervention.
    is_stuck: bool,
    /// Whether a pull was seen. Without one, a rollback belongs to an earlier command.
    has_pulled: bool,
}

impl Convergence {
    fn new(id: &str, bars: &MultiProgress) -> Self {
        let bar = bars.add(ProgressBar::new(0));
        bar.set_style(
            ProgressStyle::with_template(
                "{spinner} {prefix}  {pos} of {len} tasks running  {wide_msg}",
            )
            .unwrap_or_else(|_| ProgressStyle::default_spinner()),
        );
        Self {
            id: id.to_owned(),
            name: String::new(),
            bar,
            is_converged: false,
            stable_since: None,
            failing_since: None,
            last_error: String::new(),
            is_stuck: false,
            has_pulled: false,
        }
    }

    /// Records progress and returns any message to print once.
    fn advance(&mut self, name: String, progress: Progress) -> Option<String> {
        self.bar.set_prefix(name.clone());
        self.name = name;
        let mut message = None;
        match progress {
            Progress::Stuck { reason } => {
                self.is_stuck = true;
                self.last_error = reason;
            }
            Progress::Converging { running, desired, last_error, is_failing, is_pulling } => {
                self.stable_since = None;
                self.bar.set_length(desired);
                self.bar.set_position(running);
                let last_error = last_error.unwrap_or_default();
                self.has_pulled |= is_pulling;
                if last_error != self.last_error && !last_error.is_empty() {
                    message = Some(format!("service {}: {last_error}", self.name));
                }
                self.bar.set_message(last_error.clone());
                self.last_error = last_error;
                self.failing_since =
                    is_failing.then(|| self.failing_since.unwrap_or_else(Instant::now));
            }
            Progress::RolledBack { reason, .. } if self.has_pulled => {
                self.is_stuck = true;
                self.last_error = format!("service {}: {reason}", self.name);
            }
            Progress::RolledBack { desired, .. } | Progress::Converged { desired } => {
                self.bar.set_length(desired);
                self.bar.set_position(desired);
                self.bar.set_message("");
                // A task that crashes also runs for a moment, which must not restart the timeout.
                if self.stable_since.get_or_insert_with(Instant::now).elapsed() >= STABLE_PERIOD {
                    self.failing_since = None;
                    self.is_converged = true;
                    self.bar.finish_and_clear();
                    return Some(format!("service {} converged", self.name));
                }
            }
        }
        self.bar.tick();
        // On a terminal, the progress bar already shows the message.
        message.filter(|_| self.bar.is_hidden())
    }

    fn should_abort(&self) -> bool {
        let is_overdue = self.failing_since.is_some_and(|since| since.elapsed() >= TIMEOUT);
        self.is_stuck || (is_overdue && self.stable_since.is_none())
    }

    /// Once another service has given up, a failing one is unlikely to converge either.
    fn into_stuck(self) -> Option<Stuck> {
        let reason = if self.is_stuck {
            self.last_error
        } else {
            self.failing_since?;
            format!("service {} failed to converge: {}", self.name, self.last_error)
        };
        Some(Stuck { service: self.name, reason })
    }
}

/// The name and progress of each service.
async fn poll(client: &Client, ids: &[String]) -> Result<Vec<(String, Progress)>> {
    let filters = |key: &str| ids.iter().map(|id| format!("{key}={id}")).collect::<Vec<_>>();
    let mut task_filters = filters("service");
    let mut tasks: BTreeMap<String, Vec<Task>> = BTreeMap::new();
    for task in without_stranded(client, ps::tasks(client, &task_filters).await?).await? {
        tasks.entry(task.service_id.clone()).or_default().push(task);
    }
    task_filters.push("_up-to-date=true".to_owned());
    let current = ps::tasks(client, &task_filters).await?;
    let current: BTreeSet<String> = current.into_iter().map(|task| task.id).collect();
    // Read last: if the rollout is complete, the tasks above reflect its result.
    let query = Query::new().with_flag("status", true).with_filters(&filters("id"))?;
    let services: Vec<types::service::Service> = client.get("/services", &query).await?;
    let mut polled = Vec::new();
    for id in ids {
        let service = services.iter().find(|service| service.id == *id);
        let service = service.with_context(|| format!("service {id} was removed"))?;
        let tasks = tasks.get(id).map(Vec::as_slice).unwrap_or_default();
        polled.push((service.spec.name.clone(), evaluate(service, tasks, &current)));
    }
    Ok(polled)
}

/// Leaves out replaced tasks on nodes that are down, which cannot report that they have stopped.
async fn without_stranded(client: &Client, mut tasks: Vec<Task>) -> Result<Vec<Task>> {
    if tasks.iter().any(is_stopping) {
        let nodes: Vec<types::node::Node> = client.get("/nodes", &Query::new()).await?;
        let is_up = |id: &str| {
            nodes.iter().any(|node| node.id == id && node.status.state != NodeState::Down)
        };
        tasks.retain(|task| !is_stopping(task) || is_up(&task.node_id));
    }
    Ok(tasks)
}

fn is_stopping(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.desired_state != DesiredState::Running
}

fn evaluate(
    service: &types::service::Service,
    tasks: &[types::task::Task],
    current: &BTreeSet<String>,
) -> Progress {
    let status = service.update_status.as_ref();
    let state = status.map(|status| status.state.clone()).unwrap_or_default();
    let message = status.map_or("", |status| status.message.as_str());
    if state == UpdateState::Paused && is_restart(service) {
        let name = &service.spec.name;
        let reason = format!("service {name} failed to restart: see `bramble problems`");
        return Progress::Stuck { reason };
    }
    if state.is_paused() {
        let state = state.as_str().replace('_', " ");
        return Progress::Stuck {
            reason: format!("service {} is {state}: {message}", service.spec.name),
        };
    }
    let counts = service.service_status.unwrap_or_default();
    let running = || tasks.iter().filter(|task| task.status.state == TaskState::Running);
    let leftover = tasks.iter().any(is_stopping);
    let old = running()
        .filter(|task| task.desired_state == DesiredState::Running && !current.contains(&task.id));
    let running = counts.running_tasks.saturating_sub(old.count() as u64);
    let desired = counts.desired_tasks;
    // Ignore errors from outdated tasks.
    let current_tasks = || tasks.iter().filter(|task| current.contains(&task.id));
    let last_error = || {
        let failed = current_tasks()
            .filter(|it| !it.status.err.is_empty() && it.status.state != TaskState::Running);
        let last = failed.max_by(|one, other| one.created_at.cmp(&other.created_at));
        last.map(|task| task.status.err.clone())
    };
    let is_failing = current_tasks().filter(|task| has_failed(task)).count() >= FAILURE_THRESHOLD
        || current_tasks().any(is_unplaceable)
        || current_tasks()
            .any(|task| task.status.state == TaskState::Starting && !task.status.err.is_empty());
    if awaits_schedule(service, tasks, current) {
        return Progress::Converged { desired: 0 };
    }
    if service.job_status.is_some() {
        return evaluate_job(service, counts, last_error(), is_failing);
    }
    let is_rolling = matches!(state, UpdateState::Updating | UpdateState::RollbackStarted);
    // A task that has exited keeps the desired state `running` until it is replaced.
    let latest = || current_tasks().filter(|task| task.desired_state == DesiredState::Running);
    // During a rolling update, its failure action decides the outcome.
    if !is_rolling
        && let Some(task) =
            latest().find(|task| has_failed_permanently(service, task, current_tasks()))
    {
        let (name, error) = (&service.spec.name, &task.status.err);
        let reason = format!("service {name} failed and will not be restarted: {error}");
        return Progress::Stuck { reason };
    }
    let reason = status.and_then(types::service::UpdateStatus::reason);
    let finished = latest().filter(|task| has_finished(task)).count() as u64;
    if running + finished == desired && !is_rolling && !leftover {
        if reason == Some(StatusReason::PullFailed) {
            return Progress::RolledBack { desired, reason: message.to_owned() };
        }
        return Progress::Converged { desired };
    }
    let is_pulling = reason == Some(StatusReason::Pulling)
        || current_tasks().any(|task| task.status.reason() == Some(StatusReason::Pulling));
    let last_error = update_wait(reason, message).or_else(last_error);
    Progress::Converging { running, desired, last_error, is_failing, is_pulling }
}

/// Whether the last change only replaced the tasks.
fn is_restart(service: &types::service::Service) -> bool {
    let Some(previous) = &service.previous_spec else { return false };
    let (mut before, now) = (previous.task_template.clone(), &service.spec.task_template);
    std::mem::replace(&mut before.force_update, now.force_update) != now.force_update
        && before == *now
}

/// What a rolling update waits for.
fn update_wait(reason: Option<StatusReason>, message: &str) -> Option<String> {
    Some(match reason? {
        StatusReason::Held => {
            format!("{message}: resume them with `bramble cluster update --hold-updates=false`")
        }
        _ => message.to_owned(),
    })
}

/// A task that waits for a dependency or a volume is not unplaceable.
fn is_unplaceable(Task { status, .. }: &Task) -> bool {
    match &status.wait {
        Some(wait) => *wait == TaskWait::Unplaceable,
        // Earlier releases report only the text.
        None => {
            status.state == TaskState::Pending
                && !status.err.is_empty()
                && !status.err.starts_with("waits for ")
        }
    }
}

/// Whether a scheduled job has not run since it was created or edited.
fn awaits_schedule(
    service: &types::service::Service,
    tasks: &[Task],
    current: &BTreeSet<String>,
) -> bool {
    // Each run increments the counter, and an edit does not.
    let run = service.spec.task_template.force_update;
    let is_edited = tasks.iter().any(|task| task.spec.force_update >= run)
        && !tasks.iter().any(|task| current.contains(&task.id));
    service.spec.labels.contains_key(SCHEDULE_LABEL) && (run == 0 || is_edited)
}

fn has_failed(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
}

/// Whether a task has completed successfully and will not be restarted.
fn has_finished(task: &Task) -> bool {
    let condition = task.spec.restart_policy.as_ref().map(|policy| policy.condition.as_str());
    task.status.state == TaskState::Complete && matches!(condition, Some("none" | "on-failure"))
}

/// Whether a task has failed and will not be restarted. Attempts are counted in the task history, so
/// a limit that exceeds the history or has a time window is left to the timeout.
fn has_failed_permanently<'a>(
    service: &types::service::Service,
    task: &Task,
    history: impl Iterator<Item = &'a Task>,
) -> bool {
    let Some(policy) = task.spec.restart_policy.as_ref().filter(|_| has_failed(task)) else {
        return false;
    };
    let updated_at = service.update_status.as_ref().and_then(|it| it.started_at.as_ref());
    let in_slot =
        history.filter(|it| it.slot == task.slot && (it.slot != 0 || it.node_id == task.node_id));
    let failures =
        in_slot.filter(|it| has_failed(it) && Some(&it.created_at) >= updated_at).count() as u64;
    let limit = policy.max_attempts.filter(|limit| *limit > 0 && policy.window.unwrap_or(0) == 0);
    policy.condition == "none" || limit.is_some_and(|limit| failures > limit)
}

/// A job has converged when its tasks have completed successfully.
fn evaluate_job(
    service: &types::service::Service,
    counts: types::service::ServiceStatus,
    last_error: Option<String>,
    is_failing: bool,
) -> Progress {
    let done = counts.completed_tasks;
    let all = match &service.spec.mode.replicated_job {
        Some(job) => job.total_completions.unwrap_or(1),
        None => done + counts.desired_tasks,
    };
    match last_error {
        _ if done == all && done > 0 => Progress::Converged { desired: all },
        Some(reason) if counts.desired_tasks == 0 => Progress::Stuck {
            reason: format!(
                "job {} stopped with {done} of {all} tasks completed: {reason}",
                service.spec.name
            ),
        },
        last_error => Progress::Converging {
            running: done,
            desired: all,
            last_error,
            is_failing,
            is_pulling: false,
        },
    }
}

#[cfg(test)]
mod tests;
