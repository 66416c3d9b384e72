//! The leader's loop, which carries out each operation's next step and records the result.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use bramble_cluster::{
    Command, OperationId, Version,
    operation::{Operation, OperationCommand, OperationStep},
};
use bramble_planner::operation::{Next, after_failure, next_step, update::question};
use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::time::{sleep, timeout};

use super::{
    jobs::{Job, JobFailure, JobOutput},
    leftovers,
    update::steps,
};
use crate::{
    Control, ControlError, backups::offsite, leader_loop, peer::NodeRequest, stacks::rollback,
};

/// How often a waiting operation checks its deadlines, and a failed request is repeated.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often a finished operation checks whether its checkpoint has expired.
const IDLE_INTERVAL: Duration = Duration::from_secs(600);
/// How long a job is retried after a transient failure.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// A step to record, with its messages.
type Outcome = (OperationStep, Vec<String>);

/// Drives operations whenever this node leads, and passes their health warnings to `warn`.
///
/// # Errors
/// If the manager stops.
pub async fn run(
    control: Arc<Control>,
    warn: impl Fn(Vec<String>) + Send + Sync,
) -> Result<!, ControlError> {
    leader_loop::run(&control.cluster, "operations", &warn, || drive_all(&control, &warn)).await
}

async fn drive_all(
    control: &Arc<Control>,
    warn: &(dyn Fn(Vec<String>) + Sync),
) -> Result<!, ControlError> {
    let warnings = Mutex::new(BTreeMap::new());
    let warn_about = |id: OperationId, warning: Option<String>| {
        let mut all = warnings.lock().unwrap_or_else(PoisonError::into_inner);
        let before = all.remove(&id);
        all.extend(warning.clone().map(|text| (id, text)));
        if before != warning {
            warn(all.values().cloned().collect());
        }
    };
    let (mut states, mut driven, mut drivers) =
        (control.cluster.states.clone(), BTreeSet::new(), FuturesUnordered::new());
    loop {
        for operation in states.borrow_and_update().operations() {
            if !operation.is_settled() && driven.insert(operation.id) {
                drivers.push(Driver { control, id: operation.id, warn: &warn_about }.run());
            }
        }
        tokio::select! {
            changed = states.changed() => changed?,
            Some(id) = drivers.next() => drop(driven.remove(&id)),
        }
    }
}

struct Driver<'a> {
    control: &'a Arc<Control>,
    id: OperationId,
    warn: &'a (dyn Fn(OperationId, Option<String>) + Sync),
}

impl Driver<'_> {
    async fn run(self) -> OperationId {
        while let Some((operation, next)) = self.plan() {
            let (id, version) = (self.id, operation.version);
            let outcome = tokio::select! {
                outcome = Box::pin(self.carry_out(&operation, &next)) => Some(outcome),
                () = self.until_outdated(version, &next) => None,
            };
            (self.warn)(id, None);
            let Some((step, notes)) = outcome else { continue };
            let command = Command::Operation(OperationCommand::Step { id, version, step, notes });
            if let Err(error) = self.control.cluster.change(command).await {
                tracing::warn!(%id, %error, "failed to record a step of an operation");
                sleep(INTERVAL).await;
            }
        }
        self.id
    }

    fn plan(&self) -> Option<(Operation, Next)> {
        // In this order, the state has every step that the clock has made.
        let (now, state) = ((self.control.cluster.now)(), self.control.cluster.state());
        let operation = state.operation(self.id).filter(|operation| !operation.is_settled())?;
        Some((operation.clone(), next_step(&state, operation, now)))
    }

    /// Completes when the step is no longer the next one, as after a cancellation or a lost node.
    async fn until_outdated(&self, version: Version, step: &Next) {
        let mut states = self.control.cluster.states.clone();
        let interval = if *step == Next::Idle { IDLE_INTERVAL } else { INTERVAL };
        while self
            .plan()
            .is_some_and(|(operation, next)| (operation.version, &next) == (version, step))
        {
            if let Ok(Err(_)) = timeout(interval, states.changed()).await {
                // The manager has stopped, which ends the whole loop.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Never completes for a step that only waits.
    async fn carry_out(&self, operation: &Operation, next: &Next) -> Outcome {
        match next.clone() {
            Next::Record(step, notes) => return (step, notes),
            Next::Prepare => return steps::prepare(self.control, operation).boxed().await,
            Next::Try => {
                (self.warn)(self.id, question(operation));
                return steps::try_version(self.control, operation).boxed().await;
            }
            Next::Revert if operation.update().is_some() => {
                return steps::revert(self.control, operation).boxed().await;
            }
            Next::Revert => return Box::pin(rollback::revert(self.control, operation)).await,
            Next::Import => {
                return match Box::pin(offsite::import(self.control, operation)).await {
                    Ok(notes) => (OperationStep::Commit, notes),
                    Err(error) => (
                        OperationStep::Fail { error: error.to_string(), is_unreadable: false },
                        Vec::new(),
                    ),
                };
            }
            Next::Job { part, node, action } => {
                let mut failing_since = None;
                loop {
                    let job = match operation.update() {
                        Some(work) => steps::act(self.control, work, (part, action), node).boxed(),
                        None => Job::new(&self.control.cluster.state(), operation, part, action)
                            .run_on(self.control, node)
                            .map(|answer| answer.map_err(JobFailure::unanswered).flatten())
                            .boxed(),
                    };
                    let JobFailure { error, is_unreadable, may_pass } = match job.await {
                        Ok(JobOutput { copy, notes }) => {
                            return (OperationStep::Done { part, action, copy }, notes);
                        }
                        Err(failure) => failure,
                    };
                    if !may_pass
                        || failing_since.get_or_insert_with(Instant::now).elapsed() > RETRY_TIMEOUT
                    {
                        if let Some(outcome) =
                            after_failure(operation, (part, action), &error, is_unreadable)
                        {
                            return outcome;
                        }
                        let warning = format!(
                            "a failed {} cannot put back the previous data: {error}; to give \
                             up, run `bramble operation cancel --force {:.12}`",
                            operation.kind(),
                            operation.batch
                        );
                        (self.warn)(self.id, Some(warning));
                    }
                    sleep(INTERVAL).await;
                }
            }
            Next::Remove(leftover) => loop {
                if let Err(error) = leftovers::remove(self.control, leftover).boxed().await {
                    tracing::debug!(?leftover, %error, "failed to remove a leftover");
                }
                sleep(INTERVAL).await;
            },
            Next::Blocked(warning) => (self.warn)(self.id, Some(warning)),
            Next::Idle | Next::Wait(_) => {}
        }
        std::future::pending().await
    }
}
