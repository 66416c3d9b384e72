//! Starts, follows and cancels operations. `planner::operation` decides their steps.

mod displaced;
pub mod driver;
pub mod jobs;
mod leftovers;
pub mod restore;
pub mod update;

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use bramble_api_types::{
    json::rfc3339,
    operation::{OperationState, OperationStatus},
};
use bramble_cluster::{
    ClusterState, Command, Feature, OperationId,
    operation::{Operation, OperationCommand, Phase},
};
use bramble_planner::operation::activity;

use crate::{Control, ControlError, leader, lookup, peer::Call, random::random};

const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// How long a wait lasts without a leader.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(120);

/// The ID that a client chose, or else a new one.
pub fn id_or_new(chosen: Option<&str>) -> Result<OperationId, ControlError> {
    match chosen {
        Some(text) => text.parse::<OperationId>().map_err(|error| ControlError::invalid(&error)),
        None => Ok(OperationId::from_random(u128::from_le_bytes(random()?))),
    }
}

/// Starts the operations of one request. The first one's ID is `batch`. Runs on the leader.
pub async fn start(
    control: &Control,
    batch: OperationId,
    mut operations: Vec<Operation>,
) -> Result<OperationStatus, ControlError> {
    control.cluster.state().require(Feature::Operations)?;
    displaced::record(&control.cluster.state(), &mut operations);
    for (index, operation) in (0..).zip(&mut operations) {
        (operation.id, operation.batch) =
            (OperationId::from_random(batch.bits() ^ index << 64), batch);
    }
    control.cluster.change(Command::Operation(OperationCommand::Start(operations))).await?;
    get(control, &batch.to_string())
}

/// The running and recent requests, newest first. Runs on the leader.
pub fn list(control: &Control) -> Result<Vec<OperationStatus>, ControlError> {
    leader::require_quorum(control)?;
    let state = control.cluster.state();
    Ok(batches(&state).into_iter().rev().map(|batch| describe(control, &state, batch)).collect())
}

/// A request by ID or ID prefix. Runs on the leader.
pub fn get(control: &Control, id: &str) -> Result<OperationStatus, ControlError> {
    leader::require_quorum(control)?;
    let state = control.cluster.state();
    Ok(describe(control, &state, find(&state, id)?))
}

/// Undoes a request, unless it has been committed. Runs on the leader.
pub async fn cancel(
    control: &Control,
    id: &str,
    is_forced: bool,
) -> Result<OperationStatus, ControlError> {
    let batch = find(&control.cluster.state(), id)?;
    control
        .cluster
        .change(Command::Operation(OperationCommand::Cancel { batch, is_forced }))
        .await?;
    get(control, id)
}

/// Commits an update that is trying its new version. Runs on the leader.
pub async fn accept(control: &Control, id: &str) -> Result<OperationStatus, ControlError> {
    control.cluster.state().require(Feature::Updates)?;
    let batch = find(&control.cluster.state(), id)?;
    control.cluster.change(Command::Operation(OperationCommand::Accept(batch))).await?;
    get(control, id)
}

/// Waits until a request has ended, from any node, and passes each new message to `report`. Fails
/// unless the request has succeeded.
pub async fn wait<F: Future<Output = ()>>(
    control: &Control,
    id: &str,
    report: impl Fn(String) -> F,
) -> Result<(), ControlError> {
    let (mut reached, mut seen) = (Instant::now(), BTreeSet::new());
    loop {
        let call = Call::get(format!("/bramble/operations/{id}"));
        match leader::run(control, call, async { get(control, id) }).await {
            Ok(OperationStatus { state, progress, activity, error, .. }) => {
                reached = Instant::now();
                for line in [progress, activity].concat() {
                    if seen.insert(line.clone()) {
                        report(line).await;
                    }
                }
                if state != OperationState::Running {
                    return error.map_or(Ok(()), |error| Err(ControlError::Conflict(error)));
                }
            }
            Err(error) if reached.elapsed() > OUTAGE_TIMEOUT => {
                return Err(ControlError::Uncertain(format!(
                    "cannot follow operation {id}: {error}"
                )));
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn batches(state: &ClusterState) -> Vec<OperationId> {
    let mut all: Vec<_> = state.operations().map(|operation| operation.batch).collect();
    all.dedup();
    all
}

fn find(state: &ClusterState, id: &str) -> Result<OperationId, ControlError> {
    let mut matching = batches(state);
    matching.retain(|batch| lookup::has_prefix(batch, id));
    lookup::only("operation", id, matching)
}

fn describe(control: &Control, state: &ClusterState, batch: OperationId) -> OperationStatus {
    let mut status = OperationStatus { id: batch.to_string(), ..OperationStatus::default() };
    let (mut errors, mut phase) = (Vec::new(), Phase::Finished);
    for operation in state.batch(batch) {
        (status.kind, status.created_at) = (operation.kind().into(), rfc3339(operation.created_at));
        status.stacks.extend(operation.stacks.iter().cloned());
        status.volumes.extend(operation.parts().iter().map(|part| part.name.clone()));
        status.activity.extend(activity(state, operation, (control.cluster.now)()));
        status.progress.extend(operation.progress.iter().cloned());
        // Each volume reports the same entry of the trash.
        status.progress.dedup();
        errors.extend(operation.error.clone().filter(|error| !errors.contains(error)));
        status.question = operation.update().and_then(|update| update.question.clone());
        if phase == Phase::Finished {
            phase = operation.phase;
        }
    }
    let state = match phase {
        Phase::Finished if errors.is_empty() => OperationState::Succeeded,
        Phase::Finished => OperationState::Failed,
        _ => OperationState::Running,
    };
    let error = (!errors.is_empty()).then(|| errors.join("; "));
    OperationStatus { state, error, phase: phase.into(), ..status }
}
