//! The steps of an update. `cluster::operation::Update` describes its phases.
//!
//! From the checkpoint until the commit, the stack is held or closed to clients. A rollback in that
//! time therefore discards no acknowledged write. Where clients cannot be kept out, it needs consent.

mod coverage;
mod exposure;
pub mod spare;
mod trial;

use bramble_cluster::{
    ClusterState, NodeId, Timestamp,
    operation::{Operation, PartAction, Phase, RestorePart, Update},
};

pub use self::{
    coverage::{Coverage, EXCLUDE_LABEL},
    trial::{Observation, Sample, Trial, baseline, probed_ports},
};
use super::{Next, restore::Progress};

/// Begins the result that names the volumes which a failed update has restored.
const RESTORED: &str = "the rollback restored ";

pub(super) fn next(progress: &Progress<'_>, work: &Update) -> Next {
    let cleaning =
        || progress.reachable_job(PartAction::Clean).filter(|_| has_expired(progress, work));
    match progress.operation.phase {
        Phase::Staging if work.baseline.is_none() => Next::Prepare,
        Phase::Staging => {
            progress.advance(PartAction::Stage).unwrap_or(Next::enter(Phase::Stopping))
        }
        Phase::Stopping => progress.stop().unwrap_or(Next::enter(Phase::Loading)),
        Phase::Loading => progress.advance(PartAction::Load).unwrap_or(Next::enter(Phase::Trying)),
        Phase::Trying => outage(progress, work).unwrap_or(Next::Try),
        Phase::Undoing => {
            outage(progress, work).or_else(|| progress.stop()).unwrap_or(Next::Revert)
        }
        Phase::Switching => progress
            .reachable_job(PartAction::Switch)
            .or_else(|| outage(progress, work))
            .unwrap_or(Next::enter(Phase::Finishing)),
        Phase::Finishing => cleaning().unwrap_or_else(|| finish(progress, work)),
        Phase::Finished => cleaning().unwrap_or(Next::Idle),
    }
}

/// The node that has each part of a checkpoint now.
pub fn nodes(state: &ClusterState, operation: &Operation) -> Vec<NodeId> {
    let progress = Progress { state, operation, now: Timestamp::default() };
    operation.parts().iter().map(|part| progress.node(part)).collect()
}

/// The operation that returns a stack to its checkpoint. It has no ID yet.
///
/// # Errors
/// If there is no checkpoint, or its volumes are not where it was taken.
pub fn plan_rollback(
    state: &ClusterState,
    stack: &str,
    now: Timestamp,
) -> Result<Operation, String> {
    let earlier = state.checkpoint_of(stack, now).and_then(Operation::update).ok_or_else(|| {
        format!("stack {stack} has no checkpoint: `bramble stack update` keeps one for a week; see `bramble stack backups {stack}`")
    })?;
    for part in &earlier.parts {
        let volume = part.existing.and_then(|id| state.volumes().get(id));
        let (name, host) = (&part.name, state.hostname(part.node));
        let Some(volume) = volume.filter(|volume| !volume.is_superseded) else {
            return Err(format!(
                "volume {name} was replaced or removed after the checkpoint: see `bramble stack backups {stack}`"
            ));
        };
        if state.node(part.node).is_none() && volume.replication.is_none() {
            return Err(format!(
                "the checkpoint of volume {name} was on a node that has been removed: see `bramble stack backups {stack}`"
            ));
        }
        if volume.node != part.node && volume.replication.is_none() {
            return Err(format!(
                "the checkpoint of volume {name} has stayed on {host}: before a rollback, run `bramble volume move {name} {host}`"
            ));
        }
        coverage::require_usable(state, volume)?;
    }
    let risk = Some("clients have used the new version".to_owned());
    let work = Update { risk, has_consent: true, ..earlier.clone() };
    Ok(Operation { phase: Phase::Undoing, ..coverage::operation(state, work) })
}

/// The health warning of an update that waits for the administrator.
pub fn question(operation: &Operation) -> Option<String> {
    let work = operation.update()?;
    Some(format!(
        "the update of stack {} needs a decision: {}. Keep the new version with `bramble operation accept {2:.12}`, or restore the previous images and data with `bramble operation cancel {2:.12}`",
        work.change.stack,
        work.question.as_ref()?,
        operation.batch
    ))
}

/// The results that say what a rollback has restored, and where the newer files are. Unlike other
/// messages, they never quote an application's output.
pub(crate) fn rollback_report(operation: &Operation) -> impl Iterator<Item = &str> {
    let lines = || operation.progress.iter().map(String::as_str);
    let displaced = lines().filter(|line| line.contains("`bramble trash restore "));
    lines().filter(|line| line.starts_with(RESTORED)).chain(displaced)
}

/// Neither a verdict nor a rollback is possible without all of the data.
fn outage(progress: &Progress<'_>, work: &Update) -> Option<Next> {
    let is_awaited = |part: &&RestorePart| {
        !part.has(PartAction::Switch) && progress.unavailable_since(part).is_some()
    };
    let part = work.parts.iter().find(is_awaited)?;
    let (host, operation) = (progress.state.hostname(progress.node(part)), progress.operation);
    let command = match operation.phase {
        Phase::Switching => "cancel --force",
        _ if work.checkpoint == operation.id => "accept",
        _ => "cancel",
    };
    Some(Next::Blocked(format!(
        "the {} of stack {} waits for volume {} on {host}; if that node will not return, run `bramble operation {command} {:.12}` and restore a backup",
        operation.kind(),
        work.change.stack,
        part.name,
        operation.batch
    )))
}

fn has_expired(progress: &Progress<'_>, work: &Update) -> bool {
    let exists = |part: &RestorePart| {
        part.existing.is_some_and(|id| progress.state.volumes().get(id).is_some())
    };
    work.kept_until <= Some(progress.now) || !work.parts.iter().any(exists)
}

/// The result of a failed update. One that has failed before its trial has restored nothing.
fn restored_volumes(operation: &Operation, work: &Update) -> Option<String> {
    let was_tried = work.checkpoint == operation.id && work.taken_at != Timestamp::default();
    let copied = work.parts.iter().filter(|part| part.is_copied());
    let names = Vec::from_iter(copied.map(|part| part.name.as_str()));
    (was_tried && !names.is_empty())
        .then(|| format!("{RESTORED}{}{}, and no other data", names.join(", "), work.exceptions()))
}

fn finish(progress: &Progress<'_>, work: &Update) -> Next {
    let (operation, stack) = (progress.operation, &work.change.stack);
    match &operation.error {
        Some(_) => progress.finish_with(Vec::from_iter(restored_volumes(operation, work))),
        None if work.checkpoint == operation.id => Next::enter(Phase::Finished),
        None => progress.finish_with(vec![format!(
            "stack {stack} has the images and data of its checkpoint{}",
            work.exceptions()
        )]),
    }
}
