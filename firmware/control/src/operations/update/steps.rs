//! Carries out the steps of an update on the leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::{
    ClusterState, DesiredState, NodeId, NodeState, Slot,
    operation::{Baseline, Check, Operation, OperationStep, PartAction, Update},
};
use bramble_planner::{
    detached_task,
    operation::update::{Observation, Sample, Trial, baseline, probed_ports, spare},
};
use futures_util::{
    FutureExt,
    future::{BoxFuture, join_all, try_join_all},
};
use hyper::StatusCode;
use tokio::time::{sleep, timeout};

use super::jobs::{Job, JobResponse, PartJob, on_parts};
use crate::{
    Control, ControlError,
    operations::jobs::{JobFailure, JobOutput},
    peer::NodeRequest,
    stacks::rollback,
};

/// The minimum and maximum probe interval. It grows so that probes do not count as activity.
const PROBE_INTERVALS: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(15)];
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a step is retried while a node does not respond.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// A step to record, with its messages.
type Outcome = (OperationStep, Vec<String>);

pub(crate) async fn prepare(control: &Arc<Control>, operation: &Operation) -> Outcome {
    let work = &operation.update().cloned().unwrap_or_default();
    match retry(|| pull_and_probe(control, work).boxed()).await {
        Ok(baseline) => (OperationStep::Prepared(baseline), Vec::new()),
        Err(error) => failure(error.to_string()),
    }
}

pub(crate) async fn try_version(control: &Arc<Control>, operation: &Operation) -> Outcome {
    let (work, started) = (operation.update().cloned().unwrap_or_default(), Instant::now());
    let mut trial = Trial::default();
    loop {
        sleep((started.elapsed() / 30).clamp(PROBE_INTERVALS[0], PROBE_INTERVALS[1])).await;
        let mut observed = observe(control, &control.cluster.state(), &work).await;
        match timeout(PROBE_TIMEOUT, on_parts(control, operation, PartJob::CheckFull)).await {
            Ok(Ok(answers)) => {
                observed.full =
                    (0..answers.len()).filter(|index| answers[*index].1.is_full).collect()
            }
            _ => observed.is_incomplete = true,
        }
        let now = (control.cluster.now)();
        if let Some(outcome) = trial.observe(&control.cluster.state(), &work, &observed, now) {
            return outcome;
        }
    }
}

/// Plans the previous definition, if the whole checkpoint can replace the stopped stack's data.
pub(crate) async fn revert(control: &Arc<Control>, operation: &Operation) -> Outcome {
    let work = &operation.update().cloned().unwrap_or_default();
    let concerns = match retry(|| inspect(control, operation).boxed()).await {
        // A concern becomes the update's risk, so that the displaced files of all volumes are kept.
        Ok(concerns) if concerns.is_empty() || (work.has_consent && work.risk.is_some()) => {
            concerns
        }
        Ok(concerns) => return failure(concerns.join("; ")),
        Err(error) => return failure(format!("its checkpoint is unusable: {error}")),
    };
    match retry(|| rollback::plan_checkpoint(control, work).boxed()).await {
        Ok((deployment, warnings)) => {
            let warnings =
                concerns.iter().chain(&warnings).map(|warning| format!("warning: {warning}"));
            let notes =
                [format!("rolling back stack {}", deployment.name)].into_iter().chain(warnings);
            (OperationStep::Revert(Box::new(deployment)), notes.collect())
        }
        Err(error) => failure(format!("the previous version cannot be deployed: {error}")),
    }
}

pub(crate) async fn act(
    control: &Arc<Control>,
    work: &Update,
    (index, action): (usize, PartAction),
    node: NodeId,
) -> Result<JobOutput, JobFailure> {
    let job = match action {
        PartAction::Stage => PartJob::Precopy,
        PartAction::Quiesce | PartAction::Load => PartJob::Seal,
        PartAction::Switch | PartAction::Undo => {
            PartJob::Revert { is_disposable: work.risk.is_none() }
        }
        PartAction::Clean => PartJob::Clean { keeps_displaced: work.risk.is_some() },
    };
    if action == PartAction::Clean {
        retire(control, work, index, node).boxed().await;
    }
    let first = work.parts[index].node;
    if action == PartAction::Clean && first != node && is_up(&control.cluster.state(), first) {
        // A volume that was converted since has left its checkpoint there. Otherwise this fails.
        let _ = Job::of_part(work, index, job).run_on(control, first).await;
    }
    match Job::of_part(work, index, job).run_on(control, node).await {
        Ok(JobResponse { copy, notes, .. }) => Ok(JobOutput { copy, notes }),
        Err(error) => Err(JobFailure {
            may_pass: may_pass(&error),
            error: error.to_string(),
            is_unreadable: false,
        }),
    }
}

/// The reasons why a rollback could lose or misplace data. Fails if a checkpoint is missing.
pub(super) async fn inspect(
    control: &Arc<Control>,
    operation: &Operation,
) -> Result<Vec<String>, ControlError> {
    let answers = on_parts(control, operation, PartJob::Inspect).await?;
    Ok(answers.into_iter().flat_map(|(_, answer)| answer.notes).collect())
}

/// Offers a part to its node as a spare. If the node fails, or its release has no spares, the job
/// that follows deletes the part.
async fn retire(control: &Arc<Control>, work: &Update, index: usize, node: NodeId) {
    let stack = &work.change.stack;
    let part = &work.parts[index];
    let now = (control.cluster.now)();
    let is_superseded = control.cluster.state().checkpoint_of(stack, now).is_some();
    if spare::is_kept(work, part, is_superseded) {
        let job = Job::Retire(work.checkpoint, index, Box::new(part.clone()), stack.clone());
        if let Err(error) = job.run_on(control, node).await {
            tracing::debug!(volume = part.name, %error, "failed to keep a spare checkpoint");
        }
    }
}

async fn pull_and_probe(control: &Arc<Control>, work: &Update) -> Result<Baseline, ControlError> {
    let (state, deployment) =
        (control.cluster.state(), work.change.deployment.clone().unwrap_or_default());
    let after = state.after_deployment(&deployment).map_err(|refusal| refusal.2)?;
    let mut pulls = Vec::new();
    for service in
        after.services_of(&deployment.name).filter(|service| service.spec_version > state.version())
    {
        let tasks = state.tasks_of(service.id).filter(|task| task.desired == DesiredState::Running);
        let mut nodes = BTreeSet::from_iter(
            tasks.filter_map(|task| task.node).filter(|node| is_up(&state, *node)),
        );
        if nodes.is_empty() {
            // The node that gets the task copies the image from there.
            nodes.extend(work.parts.first().map(|part| part.node));
        }
        let task = Box::new(detached_task(&after, service, Slot::Replica(1)).0);
        pulls.extend(nodes.into_iter().map(|node| Job::Pull(task.clone()).run_on(control, node)));
    }
    try_join_all(pulls).await?;
    let state = control.cluster.state();
    match observe(control, &state, work).await {
        Observation { is_incomplete: true, .. } => {
            Err(ControlError::Unavailable("a node of the stack did not respond".to_owned()))
        }
        observed => Ok(baseline(&state, &deployment.name, &observed)),
    }
}

async fn observe(control: &Arc<Control>, state: &ClusterState, work: &Update) -> Observation {
    let mut requests = BTreeMap::<NodeId, Vec<_>>::new();
    for service in state.services_of(&work.change.stack) {
        let mut ports = probed_ports(service);
        if let Some(baseline) = &work.baseline {
            let passed = |check| {
                baseline.get(&service.spec.name).is_some_and(|checks| checks.contains(&check))
            };
            ports.retain(|port, _| passed(Check::Tcp(*port)));
            ports
                .iter_mut()
                .filter(|(port, _)| !passed(Check::Http(**port)))
                .for_each(|(_, host)| host.clear());
        }
        for task in state.tasks_of(service.id).filter(|task| task.is_alive()) {
            if let Some(node) = task.node.filter(|node| is_up(state, *node)) {
                requests.entry(node).or_default().push((task.id, ports.clone()));
            }
        }
    }
    let calls = Vec::from_iter(requests.iter().map(|(node, tasks)| {
        timeout(PROBE_TIMEOUT, Job::Probe(tasks.clone()).run_on(control, *node))
    }));
    let mut observed = Observation::default();
    for (answer, tasks) in join_all(calls).await.into_iter().zip(requests.values()) {
        let Ok(Ok(answer)) = answer else {
            observed.is_incomplete = true;
            continue;
        };
        for (sample, (task, _)) in answer.samples.into_iter().zip(tasks) {
            observed
                .tasks
                .extend(sample.map(|(passed, cpu, bytes)| (*task, Sample { passed, cpu, bytes })));
        }
    }
    observed
}

async fn retry<'a, T>(
    attempt: impl Fn() -> BoxFuture<'a, Result<T, ControlError>>,
) -> Result<T, ControlError> {
    let mut failing_since = None;
    loop {
        match attempt().await {
            Err(error)
                if may_pass(&error)
                    && failing_since.get_or_insert_with(Instant::now).elapsed() < RETRY_TIMEOUT =>
            {
                sleep(Duration::from_secs(1)).await;
            }
            result => return result,
        }
    }
}

fn may_pass(error: &ControlError) -> bool {
    error.status() == StatusCode::SERVICE_UNAVAILABLE
}

fn is_up(state: &ClusterState, node: NodeId) -> bool {
    state.member(node).is_some_and(|node| node.status.state != NodeState::Down)
}

const fn failure(error: String) -> Outcome {
    (OperationStep::Fail { error, is_unreadable: false }, Vec::new())
}
