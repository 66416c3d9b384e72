//! Operations on stored stacks. They run on the leader.

use std::collections::BTreeMap;

use bramble_api_types::{
    json::rfc3339,
    stack::{ListedStack, Outcome, Revision, StackSources, StackSpec},
};
use bramble_cluster::{
    CONTENT_LABEL, ClusterState, Command, Feature, Rejection, RevisionOutcome, StackRevision,
    operation::Operation,
};
use bramble_images::Credentials;
use bramble_planner::{revision::is_open, stack_restart};
use futures_util::future::try_join_all;

use crate::{Control, ControlError, images::resolve, leader, lookup, services::request};

/// Lists the stacks that have services, whichever client deployed them.
pub fn list(control: &Control) -> Result<Vec<ListedStack>, ControlError> {
    leader::require_quorum(control)?;
    let (state, mut stacks) = (control.cluster.state(), BTreeMap::new());
    for service in state.services().values() {
        let Some(name) = service.spec.stack() else { continue };
        let listed = stacks.entry(name).or_insert_with(|| {
            let revision = state.stacks().get(name).and_then(|stack| stack.revisions.last());
            ListedStack {
                name: name.to_owned(),
                services: 0,
                revision: revision.map(|it| it.number),
                stopped: true,
                owner: state.stacks().get(name).map(|stack| stack.owner).unwrap_or_default(),
            }
        });
        listed.services += 1;
        listed.stopped &= service.is_stopped;
    }
    Ok(stacks.into_values().collect())
}

/// Describes the revisions of a stack, oldest first, without their files and variables.
pub fn history(control: &Control, name: &str) -> Result<Vec<Revision>, ControlError> {
    let state = control.cluster.state();
    let open = state.stacks().get(name).filter(|stack| is_open(&state, stack));
    let pending = open.and_then(|stack| Some(stack.revisions.last()?.number));
    let describe = |revision: &StackRevision| {
        let (outcome, error) = match &revision.outcome {
            RevisionOutcome::Unknown if pending == Some(revision.number) => {
                (Outcome::Pending, None)
            }
            RevisionOutcome::Unknown => (Outcome::Unknown, None),
            RevisionOutcome::Succeeded => (Outcome::Succeeded, None),
            RevisionOutcome::Failed(reason) => (Outcome::Failed, Some(reason.clone())),
        };
        let services = decode(revision).unwrap_or_default().services.into_iter();
        Revision {
            revision: revision.number,
            created_at: rfc3339(revision.created_at),
            restores: revision.restores,
            outcome,
            error,
            size: revision.content.len(),
            images: services.map(|it| (it.name, it.task_template.container_spec.image)).collect(),
        }
    };
    Ok(revisions(&state, name)?.iter().map(describe).collect())
}

/// The files and variables of a revision, by default the current one. They may hold secrets.
pub fn export(
    control: &Control,
    name: &str,
    number: Option<u64>,
) -> Result<StackSources, ControlError> {
    Ok(spec(control, name, number)?.sources)
}

/// The number of a stack's current revision.
pub(crate) fn current_number(state: &ClusterState, name: &str) -> Result<u64, ControlError> {
    find(state, name, None).map(|revision| revision.number)
}

/// The full specification of a revision, by default the current one. It may hold secrets.
pub fn spec(control: &Control, name: &str, number: Option<u64>) -> Result<StackSpec, ControlError> {
    decode(find(&control.cluster.state(), name, number)?)
}

/// Fails unless the cluster or a registry has all images of a stack.
pub(crate) async fn require_images(
    control: &Control,
    spec: &StackSpec,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let available = spec.services.iter().map(|service| async {
        let container = &service.task_template.container_spec;
        let current = state.service_by_name(&service.name).map(|it| &it.spec);
        let login = request::stored_login(&service.clone().into_cluster(None)?, current);
        resolve::of(control, &container.image, Credentials::read(&login)).await?;
        let volumes = container.mounts.iter().filter_map(|it| it.volume_options.as_ref());
        let mut contents = volumes.filter_map(|options| options.labels.get(CONTENT_LABEL));
        contents.try_for_each(|digest| lookup::image(&state, digest).map(drop))
    });
    try_join_all(available).await.map(drop)
}

/// Fails if a stack is stopped, or one of its services.
pub(crate) fn require_started(state: &ClusterState, name: &str) -> Result<(), ControlError> {
    let Some(stopped) = state.services_of(name).find(|service| service.has_stopped_slot()) else {
        return Ok(());
    };
    let message = if state.services_of(name).all(|service| service.is_stopped) {
        format!("stack {name} is stopped: start it first")
    } else {
        format!("service {} is stopped: run `bramble stack start {name}` first", stopped.spec.name)
    };
    Err(ControlError::Conflict(message))
}

/// Stops or starts all services of a stack. They keep their specifications, ports and addresses.
pub async fn set_stopped(
    control: &Control,
    name: String,
    is_stopped: bool,
) -> Result<(), ControlError> {
    control.cluster.state().require(Feature::Stacks)?;
    control.cluster.change(Command::SetStackStopped { name, is_stopped }).await.map(drop)
}

/// Replaces the tasks of a stack in dependency order, and starts it if it is stopped.
pub async fn restart(control: &Control, name: &str) -> Result<(), ControlError> {
    leader::require_quorum(control)?;
    let state = control.cluster.state();
    // The operation would treat the restart as an edit and cancel its automatic rollback.
    if state.operations().filter_map(Operation::active_rollback).any(|work| work.stack == name) {
        return Err(ControlError::Conflict(format!(
            "stack {name} is still being deployed or rolled back: wait for that operation, or cancel it"
        )));
    }
    let commands = stack_restart::commands(&state, name)?;
    if commands.is_empty() {
        return Ok(());
    }
    let outcomes = (control.cluster.propose)(commands.clone()).await?;
    for (command, outcome) in commands.into_iter().zip(outcomes) {
        // The leader also changes a service, to record the progress of a rollout.
        if let (Command::UpdateService { id, .. }, Err(Rejection::Stale { .. })) =
            (command, &outcome)
            && let Some(retry) =
                control.cluster.state().service(id).map(stack_restart::forced_update)
        {
            control.cluster.change(retry).await?;
        } else {
            outcome?;
        }
    }
    Ok(())
}

fn revisions<'a>(state: &'a ClusterState, name: &str) -> Result<&'a [StackRevision], ControlError> {
    match state.stacks().get(name) {
        Some(stack) => Ok(&stack.revisions),
        None if state.services_of(name).next().is_some() => Ok(&[]),
        None => Err(ControlError::NotFound { kind: "stack", name: name.to_owned() }),
    }
}

/// The revision with a number, or else the current one.
pub(super) fn find<'a>(
    state: &'a ClusterState,
    name: &str,
    number: Option<u64>,
) -> Result<&'a StackRevision, ControlError> {
    let all = revisions(state, name)?;
    let found = match number {
        Some(number) => all.iter().find(|revision| revision.number == number),
        None => all.last(),
    };
    found.ok_or_else(|| {
        ControlError::Missing(match number {
            Some(number) if !all.is_empty() => {
                format!("stack {name} has no revision {number}: see `bramble stack history {name}`")
            }
            _ => format!("stack {name} has no stored files: deploy it with `bramble stack deploy`"),
        })
    })
}

pub(super) fn decode(revision: &StackRevision) -> Result<StackSpec, ControlError> {
    // The parser's message could quote a secret.
    serde_json::from_slice(&revision.content).map_err(|_| {
        let cause =
            if revision.content.is_empty() { "was too large to store" } else { "is unreadable" };
        ControlError::Conflict(format!("revision {} {cause}", revision.number))
    })
}
