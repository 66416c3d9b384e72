//! Starts updates with a checkpoint, and rollbacks to one. Runs on the leader.

pub mod jobs;
mod space;
pub(super) mod steps;

use std::{sync::Arc, time::Duration};

use bramble_api_types::{
    json::rfc3339,
    operation::OperationStatus,
    stack::StackSpec,
    stack_update::{Checkpoint, TrialOptions, TrialPlan},
};
use bramble_cluster::{
    ClusterState, Command, Feature, ServiceMode, StackDeployment, UpdateSettings, limits,
    operation::{Operation, OperationCommand, Rollback, Update},
};
use bramble_planner::{
    data::names::resolve,
    operation::{
        RestorePlanner,
        update::{Coverage, plan_rollback},
    },
    updates::databases::external_warnings,
};
use futures_util::future::join_all;
use tokio::time::timeout;

use self::jobs::Job;
use crate::{
    Control, ControlError,
    backups::stack::definition,
    peer::{self, NodeRequest},
    stacks::rollback,
};

const MONITOR_SECONDS: u32 = 30;
const IDLE_TIMEOUT_SECONDS: u32 = 600;
/// How long a discard waits for a node to delete its spares. The node continues afterwards.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

/// An update that has been checked and not started.
#[derive(Debug)]
pub struct PlannedUpdate {
    /// Its description. If that says it is rolling, the caller deploys it as usual.
    pub plan: TrialPlan,
    operation: Operation,
    /// Stores the administrator's choices.
    choices: Option<Command>,
}

impl PlannedUpdate {
    /// Plans the trial of a deployment, and has the nodes measure its checkpoint.
    pub async fn new(
        control: &Arc<Control>,
        deployment: StackDeployment,
        options: &TrialOptions,
    ) -> Result<Self, ControlError> {
        let (state, name) = (control.cluster.state(), deployment.name.clone());
        state.require(Feature::Updates)?;
        state.check_stack_unlocked(&name)?;
        if state.services_of(&name).next().is_none() {
            return Err(ControlError::NotFound { kind: "stack", name });
        }
        crate::stacks::stored::require_started(&state, &name)?;
        let after = state.after_deployment(&deployment).map_err(|refusal| refusal.2)?;
        let changed = Vec::from_iter(
            after.services_of(&name).filter(|service| service.spec_version > state.version()),
        );
        if let Some(first) = changed.first()
            && changed
                .iter()
                .all(|service| service.spec.mode == ServiceMode::Replicated { replicas: 0 })
        {
            return Err(ControlError::Conflict(format!(
                "service {} has no replicas, so its update cannot be tried: scale it up first",
                first.spec.name
            )));
        }
        let settings = settings(&after, &name, options).map_err(ControlError::BadRequest)?;
        let coverage = Coverage::of(&state, &after, &name, &settings.excluded)
            .map_err(ControlError::Conflict)?;
        let shares = coverage
            .shares
            .iter()
            .map(|share| format!("{share} is a network share and has no checkpoint"));
        let mut plan = TrialPlan {
            is_rolling: coverage.is_stateless(),
            warnings: shares.collect(),
            ..TrialPlan::default()
        };
        let work = work(&state, deployment, options)?;
        plan.monitor_seconds = work.monitor.as_secs();
        let operation = Operation { id: work.checkpoint, ..coverage.into_operation(&state, work) };
        plan.asks_because =
            operation.update().and_then(|work| work.risk.clone()).filter(|_| !plan.is_rolling);
        plan.warnings.extend(sharers(&operation));
        plan.warnings.extend(external_warnings(&after, &name, plan.is_rolling));
        (plan.volumes, plan.obstacle) =
            Box::pin(space::measure(control, &operation, &settings, &mut plan.warnings)).await?;
        let is_new = state.stacks().get(&name).is_some_and(|stack| stack.updates != settings);
        Ok(Self {
            plan,
            operation,
            choices: is_new.then(|| Command::SetUpdateSettings(name, Box::new(settings))),
        })
    }

    /// Starts the operation, unless the plan has an obstacle.
    pub async fn start(self, control: &Control) -> Result<OperationStatus, ControlError> {
        if let Some(obstacle) = self.plan.obstacle {
            return Err(ControlError::Conflict(obstacle));
        }
        if let Some(choices) = self.choices {
            control.cluster.change(choices).await?;
        }
        super::start(control, self.operation.id, vec![self.operation]).await
    }
}

/// The checkpoint that a stack can return to.
pub fn checkpoint(control: &Control, stack: &str) -> Option<Checkpoint> {
    let (state, now) = (control.cluster.state(), (control.cluster.now)());
    let work = state.checkpoint_of(stack, now)?.update()?;
    Some(describe(work, Vec::from_iter(plan_rollback(&state, stack, now).err())))
}

/// Checks that a stack can return to its checkpoint, and changes nothing.
pub async fn preview_rollback(
    control: &Arc<Control>,
    stack: &str,
) -> Result<Checkpoint, ControlError> {
    Ok(Box::pin(checked_rollback(control, stack)).await?.1)
}

/// Returns a stack to the checkpoint with the ID `confirmed`. The newer files are kept.
pub async fn roll_back(
    control: &Arc<Control>,
    stack: &str,
    confirmed: &str,
) -> Result<OperationStatus, ControlError> {
    let (operation, checkpoint) = Box::pin(checked_rollback(control, stack)).await?;
    if checkpoint.id != confirmed {
        return Err(ControlError::Conflict(format!(
            "stack {stack} has another checkpoint, taken at {}; nothing was changed",
            checkpoint.created_at
        )));
    }
    super::start(control, super::id_or_new(None)?, vec![operation]).await
}

/// Deletes a stack's checkpoint and spares. The files of failed updates stay in the trash.
pub async fn discard(control: &Arc<Control>, stack: &str) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let mut kept = state
        .operations()
        .filter(|operation| !operation.is_settled())
        .filter_map(Operation::update);
    if !kept.any(|work| work.change.stack == stack && work.kept_until.is_some()) {
        return match discard_spares(control, stack).await {
            true => Ok(()),
            false => Err(ControlError::Missing(format!("stack {stack} has no checkpoint"))),
        };
    }
    control
        .cluster
        .change(Command::Operation(OperationCommand::DiscardCheckpoints(stack.to_owned())))
        .await?;
    discard_spares(control, stack).await;
    Ok(())
}

/// Returns whether a node has deleted a spare, or is still working on the request.
async fn discard_spares(control: &Arc<Control>, stack: &str) -> bool {
    let mut calls = Vec::new();
    for node in peer::others(control).into_iter().chain([control.cluster.node]) {
        let job = Job::DiscardSpares(stack.to_owned());
        calls.push(timeout(DISCARD_TIMEOUT, job.run_on(control, node)));
    }
    let mut had_spares = false;
    for response in join_all(calls).await {
        match response {
            Ok(Ok(response)) => had_spares |= response.had_spares,
            Ok(Err(error)) => tracing::warn!(stack, %error, "failed to discard spare checkpoints"),
            Err(_) => had_spares = true,
        }
    }
    had_spares
}

async fn checked_rollback(
    control: &Arc<Control>,
    stack: &str,
) -> Result<(Operation, Checkpoint), ControlError> {
    let state = control.cluster.state();
    state.check_stack_unlocked(stack)?;
    let operation =
        plan_rollback(&state, stack, (control.cluster.now)()).map_err(ControlError::Conflict)?;
    let work = operation.update().cloned().unwrap_or_default();
    let mut warnings = steps::inspect(control, &operation).await?;
    rollback::require_checkpoint_images(control, &work).await?;
    warnings.extend(rollback::plan_checkpoint(control, &work).await?.1);
    let planner = RestorePlanner::new(&state, None);
    let restored = work.parts.iter().filter(|part| part.is_copied());
    warnings.extend(restored.filter_map(|part| planner.affected(part, Some(stack))));
    Ok((operation, describe(&work, warnings)))
}

fn describe(work: &Update, mut warnings: Vec<String>) -> Checkpoint {
    let exceptions = work.exceptions();
    warnings
        .extend((!exceptions.is_empty()).then(|| format!("it has the stack's data{exceptions}")));
    Checkpoint {
        id: work.checkpoint.to_string(),
        created_at: rfc3339(work.taken_at),
        expires_at: rfc3339(work.kept_until.unwrap_or_default()),
        revision: work.change.revision,
        volumes: work
            .parts
            .iter()
            .filter(|part| part.is_copied())
            .map(|part| part.name.clone())
            .collect(),
        warnings,
    }
}

fn sharers(operation: &Operation) -> impl Iterator<Item = String> {
    operation
        .services
        .iter()
        .map(|name| format!("service {name} uses the same data: it is restarted too, and a rollback also takes back its writes"))
}

/// The stored settings with the request's choices. Names of volumes are stored, because a path in a
/// container could come to mean another service's database.
fn settings(
    state: &ClusterState,
    stack: &str,
    options: &TrialOptions,
) -> Result<UpdateSettings, String> {
    let mut settings =
        state.stacks().get(stack).map(|stored| stored.updates.clone()).unwrap_or_default();
    let position = |name: &String| {
        let found = resolve(state, stack, name).into_iter();
        let found = Vec::from_iter(
            found.map(|(name, path)| if path.is_empty() { name } else { format!("{name}/{path}") }),
        );
        match &found[..] {
            [only] => Ok(only.clone()),
            [] => Err(format!(
                "stack {stack} has no mount `{name}`: expected a volume name, a bind source or a path in a container"
            )),
            several => Err(format!("`{name}` is ambiguous: name one of {}", several.join(", "))),
        }
    };
    let included = options.include.iter().map(position).collect::<Result<Vec<_>, _>>()?;
    settings
        .excluded
        .retain(|path| !included.iter().any(|root| bramble_cluster::is_within(path, root)));
    settings.included.extend(included.iter().cloned());
    for name in &options.exclude {
        let path = position(name)?;
        if included.contains(&path) {
            return Err(format!("{path} cannot be both included and excluded"));
        }
        settings.included.remove(&path);
        settings.excluded.insert(path);
    }
    Ok(settings)
}

fn work(
    state: &ClusterState,
    deployment: StackDeployment,
    options: &TrialOptions,
) -> Result<Update, ControlError> {
    let stack = deployment.name.clone();
    let seconds = |chosen: Option<u32>, default: u32, name: &str| match chosen.unwrap_or(default) {
        seconds @ 1..=86_400 => Ok(Duration::from_secs(seconds.into())),
        _ => Err(ControlError::BadRequest(format!("invalid {name}: expected between 1s and 24h"))),
    };
    let running = definition::manifest(state, &stack).spec;
    let objects = StackSpec { sources: Default::default(), tree: Default::default(), ..running };
    let objects = serde_json::to_vec(&objects).map_err(|error| ControlError::internal(&error))?;
    if objects.len() > limits::STACK_REVISION_BYTES {
        return Err(ControlError::Conflict(format!(
            "the definition of stack {stack} exceeds {} MiB, so it cannot be rolled back",
            limits::STACK_REVISION_BYTES >> 20
        )));
    }
    let current = state.stacks().get(&stack).and_then(|stored| stored.revisions.last());
    Ok(Update {
        previous_content: current.map(|revision| revision.content.clone()).unwrap_or_default(),
        previous_images: definition::images(state, &stack),
        checkpoint: super::id_or_new(options.operation.as_deref())?,
        monitor: seconds(options.monitor_seconds, MONITOR_SECONDS, "monitoring period")?,
        idle_timeout: seconds(options.idle_timeout_seconds, IDLE_TIMEOUT_SECONDS, "idle timeout")?,
        risk: options.manual_rollback.then(|| "a manual rollback was requested".to_owned()),
        change: Rollback {
            stack,
            deployment: Some(Box::new(deployment)),
            revision: current.map(|revision| revision.number),
            objects: objects.into(),
            ..Rollback::default()
        },
        ..Update::default()
    })
}
