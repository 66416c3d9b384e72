//! Waiting until services run as they are wanted, and showing how far they are.

use std::{
    collections::BTreeSet,
    io::IsTerminal,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use bramble_api_types as types;
use clap::Args;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::{
    api::{Client, Query},
    command::ps,
};

/// Between two looks.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// For so long all tasks must run before they count as running.
const STEADY: Duration = Duration::from_secs(1);
/// Tasks that have failed before somebody has to look; programs may fail until what they need is there.
const FAILURES: usize = 3;
/// For so long a service may do nothing but fail.
const PATIENCE: Duration = Duration::from_secs(60);

/// How far a service is.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Progress {
    /// So many tasks run of so many, why it does not go on, if a task says, and whether that is likely
    /// to stay so.
    Going { running: u64, wanted: u64, trouble: Option<String>, is_failing: bool },
    /// Every task runs and is of the newest specification.
    There { wanted: u64 },
    /// Somebody has to look.
    Stuck { reason: String },
}

/// A service that does not get where it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::command) struct Stuck {
    /// Its name.
    pub(in crate::command) service: String,
    /// Why.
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
        if !self.detach
            && let Some(stuck) = wait_for_all(client, &[id.to_owned()], self.quiet).await?.pop()
        {
            bail!(stuck.reason);
        }
        Ok(())
    }
}

/// Waits until all services run as they are wanted, or one does not get there; answers those.
pub(in crate::command) async fn wait_for_all(
    client: &Client,
    ids: &[String],
    is_quiet: bool,
) -> Result<Vec<Stuck>> {
    let is_shown = !is_quiet && std::io::stderr().is_terminal();
    let target = if is_shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let bars = MultiProgress::with_draw_target(target);
    let mut ways: Vec<Way> = ids.iter().map(|id| Way::new(id, &bars)).collect();
    let say = |line: String| {
        if is_shown {
            // A terminal that is gone is no reason to stop.
            let _ = bars.println(line);
        } else if !is_quiet {
            eprintln!("{line}");
        }
    };
    loop {
        for way in ways.iter_mut().filter(|way| !way.is_there) {
            let (name, progress) = look(client, &way.id).await?;
            if let Some(line) = way.go_on(name, progress) {
                say(line);
            }
        }
        if ways.iter().any(|way| way.has_given_up()) {
            let _ = bars.clear();
            return Ok(ways.into_iter().filter_map(Way::into_stuck).collect());
        }
        if ways.iter().all(|way| way.is_there) {
            return Ok(Vec::new());
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// One service on its way.
struct Way {
    id: String,
    name: String,
    bar: ProgressBar,
    is_there: bool,
    /// Since when all tasks run.
    steady_since: Option<Instant>,
    /// Since when it does nothing but fail.
    failing_since: Option<Instant>,
    /// What was last said of it.
    trouble: String,
    /// Somebody has to look.
    is_stuck: bool,
}

impl Way {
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
            is_there: false,
            steady_since: None,
            failing_since: None,
            trouble: String::new(),
            is_stuck: false,
        }
    }

    /// Takes in how far it is; answers what is to be said once.
    fn go_on(&mut self, name: String, progress: Progress) -> Option<String> {
        self.bar.set_prefix(name.clone());
        self.name = name;
        let mut said = None;
        match progress {
            Progress::Stuck { reason } => {
                self.is_stuck = true;
                self.trouble = reason;
            }
            Progress::Going { running, wanted, trouble, is_failing } => {
                self.steady_since = None;
                self.bar.set_length(wanted);
                self.bar.set_position(running);
                let trouble = trouble.unwrap_or_default();
                if trouble != self.trouble && !trouble.is_empty() {
                    said = Some(format!("service {}: {trouble}", self.name));
                }
                self.bar.set_message(trouble.clone());
                self.trouble = trouble;
                self.failing_since =
                    is_failing.then(|| self.failing_since.unwrap_or_else(Instant::now));
            }
            Progress::There { wanted } => {
                self.bar.set_length(wanted);
                self.bar.set_position(wanted);
                self.bar.set_message("");
                self.failing_since = None;
                if self.steady_since.get_or_insert_with(Instant::now).elapsed() >= STEADY {
                    self.is_there = true;
                    self.bar.finish_and_clear();
                    return Some(format!("service {} converged", self.name));
                }
            }
        }
        self.bar.tick();
        // A terminal shows it beside the bar.
        said.filter(|_| self.bar.is_hidden())
    }

    fn has_given_up(&self) -> bool {
        self.is_stuck || self.failing_since.is_some_and(|since| since.elapsed() >= PATIENCE)
    }

    /// One that fails when another one has given up will hardly get there, either.
    fn into_stuck(self) -> Option<Stuck> {
        let reason = if self.is_stuck {
            self.trouble
        } else {
            self.failing_since?;
            format!("service {} failed to converge: {}", self.name, self.trouble)
        };
        Some(Stuck { service: self.name, reason })
    }
}

/// The service's name, and how far it is.
async fn look(client: &Client, id: &str) -> Result<(String, Progress)> {
    let tasks = ps::tasks(client, &[format!("service={id}")]).await?;
    let current = ps::tasks(client, &[format!("service={id}"), "_up-to-date=true".into()]).await?;
    let current = current.into_iter().map(|task| task.id).collect();
    // Read last: if it says that a roll-out is over, the tasks above are as it left them.
    let query = Query::new().with_flag("status", true).with_filters(&[format!("id={id}")])?;
    let services: Vec<types::service::Service> = client.get("/services", &query).await?;
    let service = services.first().with_context(|| format!("service {id} was removed"))?;
    Ok((service.spec.name.clone(), judge(service, &tasks, &current)))
}

fn judge(
    service: &types::service::Service,
    tasks: &[types::task::Task],
    current: &BTreeSet<String>,
) -> Progress {
    let status = service.update_status.as_ref();
    let (state, message) =
        status.map_or(("", ""), |status| (status.state.as_str(), status.message.as_str()));
    if matches!(state, "paused" | "rollback_paused") {
        let state = state.replace('_', " ");
        return Progress::Stuck {
            reason: format!("service {} is {state}: {message}", service.spec.name),
        };
    }
    let counted = service.service_status.unwrap_or_default();
    let running = || tasks.iter().filter(|task| task.status.state == "running");
    let leftover = running().any(|task| task.desired_state != "running");
    let old =
        running().filter(|task| task.desired_state == "running" && !current.contains(&task.id));
    let running = counted.running_tasks.saturating_sub(old.count() as u64);
    let wanted = counted.desired_tasks;
    // What older tasks died of is no news.
    let of_now = || tasks.iter().filter(|task| current.contains(&task.id));
    let trouble = || {
        let failed =
            of_now().filter(|it| !it.status.err.is_empty() && it.status.state != "running");
        let last = failed.max_by(|one, other| one.created_at.cmp(&other.created_at));
        last.map(|task| task.status.err.clone())
    };
    let has_ended =
        |task: &&types::task::Task| matches!(task.status.state.as_str(), "failed" | "rejected");
    let finds_no_board = |task: &types::task::Task| {
        // What waits for another service gets going when that does.
        let error = &task.status.err;
        task.status.state == "pending" && !error.is_empty() && !error.starts_with("waits for ")
    };
    let is_failing = of_now().filter(has_ended).count() >= FAILURES || of_now().any(finds_no_board);
    if service.job_status.is_some() {
        return judge_job(service, counted, trouble(), is_failing);
    }
    let is_rolling = matches!(state, "updating" | "rollback_started");
    if running == wanted && !is_rolling && !leftover {
        return Progress::There { wanted };
    }
    Progress::Going { running, wanted, trouble: trouble(), is_failing }
}

/// A job is there when its tasks have ended well.
fn judge_job(
    service: &types::service::Service,
    counted: types::service::ServiceStatus,
    trouble: Option<String>,
    is_failing: bool,
) -> Progress {
    let done = counted.completed_tasks;
    let all = match &service.spec.mode.replicated_job {
        Some(job) => job.total_completions.unwrap_or(1),
        None => done + counted.desired_tasks,
    };
    match trouble {
        _ if done == all && done > 0 => Progress::There { wanted: all },
        Some(reason) if counted.desired_tasks == 0 => Progress::Stuck {
            reason: format!(
                "job {} stopped with {done} of {all} tasks completed: {reason}",
                service.spec.name
            ),
        },
        trouble => Progress::Going { running: done, wanted: all, trouble, is_failing },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(id: &str, desired: &str, state: &str, error: &str) -> types::task::Task {
        types::task::Task {
            id: id.to_owned(),
            desired_state: desired.to_owned(),
            status: types::task::TaskStatus {
                state: state.to_owned(),
                err: error.to_owned(),
                ..types::task::TaskStatus::default()
            },
            ..types::task::Task::default()
        }
    }

    fn service(desired_tasks: u64, running_tasks: u64, state: &str) -> types::service::Service {
        let mut service = types::service::Service::default();
        service.spec.name = "web".to_owned();
        service.service_status = Some(types::service::ServiceStatus {
            running_tasks,
            desired_tasks,
            completed_tasks: 0,
        });
        service.update_status = Some(types::service::UpdateStatus {
            state: state.to_owned(),
            message: "too many failed".to_owned(),
            ..types::service::UpdateStatus::default()
        });
        service
    }

    #[test]
    fn only_new_tasks_that_run_count() {
        let tasks = [task("a", "running", "running", ""), task("b", "running", "running", "")];
        let both = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
        let one = BTreeSet::from(["a".to_owned()]);
        let there = Progress::There { wanted: 2 };
        assert_eq!(judge(&service(2, 2, "completed"), &tasks, &both), there);
        let going = Progress::Going { running: 1, wanted: 2, trouble: None, is_failing: false };
        assert_eq!(judge(&service(2, 2, "completed"), &tasks, &one), going);
        let rolling = judge(&service(2, 2, "updating"), &tasks, &both);
        assert!(matches!(rolling, Progress::Going { running: 2, .. }));
        let scaled_down = judge(&service(1, 2, ""), &tasks, &both);
        assert!(matches!(scaled_down, Progress::Going { .. }));
        // The API does not count tasks on lost boards, whatever was last said of them.
        let lost = judge(&service(2, 1, ""), &tasks, &both);
        assert!(matches!(lost, Progress::Going { running: 1, .. }));
    }

    #[test]
    fn trouble_is_told() {
        let current = BTreeSet::from(["a".to_owned()]);
        let judged = |state: &str, error: &str| {
            judge(&service(1, 0, ""), &[task("a", "running", state, error)], &current)
        };
        let going = |error: &str, is_failing| {
            let trouble = Some(error.to_owned());
            Progress::Going { running: 0, wanted: 1, trouble, is_failing }
        };
        assert_eq!(judged("pending", "no board has room"), going("no board has room", true));
        assert_eq!(
            judged("pending", "waits for db to start"),
            going("waits for db to start", false)
        );
        assert_eq!(judged("failed", "exit 1"), going("exit 1", false), "once is nothing");
        let reason = "service web is paused: too many failed".to_owned();
        let stuck = judge(&service(1, 0, "paused"), &[], &current);
        assert_eq!(stuck, Progress::Stuck { reason });
    }

    #[test]
    fn what_fails_again_and_again_is_failing_and_what_older_tasks_did_does_not_count() {
        let tasks = ["a", "b", "c"].map(|id| task(id, "shutdown", "failed", "exit 1"));
        let all = BTreeSet::from(["a", "b", "c"].map(str::to_owned));
        let failing = judge(&service(1, 0, ""), &tasks, &all);
        assert!(matches!(failing, Progress::Going { is_failing: true, .. }), "{failing:?}");
        let fresh = judge(&service(1, 0, ""), &tasks, &BTreeSet::new());
        let going = Progress::Going { running: 0, wanted: 1, trouble: None, is_failing: false };
        assert_eq!(fresh, going);
    }
}
