//! Explains the state of a service, a task or a node.

use bramble_api_types::{
    json::rfc3339,
    why::{Decision, Fact, Why},
};
use bramble_cluster::{ClusterState, DesiredState, Node, Service, Slot, Task};
use bramble_planner::{
    Subject,
    why::{self, Explanation},
};

use crate::{Control, ControlError, leader, lookup};

/// How many of the latest decisions are shown.
const DECISIONS: usize = 12;

/// Explains the service, task or node with this name.
pub fn explain(control: &Control, name: &str) -> Result<Why, ControlError> {
    let (state, now) = (control.cluster.state(), (control.cluster.now)());
    let named = Named::find(&state, name)?;
    let (kind, id, subject, explanation) = match named {
        Named::Service(it) => (
            "service",
            it.id.to_string(),
            Subject::Service(it.id),
            why::why_service(&state, now, it),
        ),
        Named::Task(it) => {
            ("task", it.id.to_string(), Subject::Task(it.id), why::why_task(&state, now, it))
        }
        Named::Node(it) => {
            ("board", it.id.to_string(), Subject::Node(it.id), why::why_board(&state, now, it))
        }
    };
    let decisions = (control.cluster.decisions)();
    let mut decisions: Vec<Decision> = decisions
        .into_iter()
        .filter(|decision| decision.concerns(subject, &state))
        .map(|it| Decision { at: rfc3339(it.at), text: it.reason.text })
        .collect();
    decisions.drain(..decisions.len().saturating_sub(DECISIONS));
    let Explanation { name, answer, is_fine, facts } = explanation;
    let facts = facts.into_iter().map(|it| Fact { about: it.about, text: it.text }).collect();
    let mut why = Why { kind: kind.to_owned(), id, name, answer, is_fine, facts, decisions };
    // A lost quorum overrides any other explanation.
    if let Err(lost) = leader::require_quorum(control) {
        why.is_fine = false;
        why.answer = format!("The cluster has no leader. Last known state: {}", why.answer);
        why.facts.insert(0, Fact { about: "cluster".to_owned(), text: lost.to_string() });
    }
    Ok(why)
}

/// The object to explain.
enum Named<'a> {
    Service(&'a Service),
    Task(&'a Task),
    Node(&'a Node),
}

impl<'a> Named<'a> {
    /// Services take precedence, because a node can also be named by its ID.
    fn find(state: &'a ClusterState, name: &str) -> Result<Self, ControlError> {
        let is_unknown = |error: &ControlError| matches!(error, ControlError::NotFound { .. });
        if let Some(service) = state.service_by_name(name) {
            return Ok(Self::Service(service));
        }
        if let Some(task) = task_in_slot(state, name) {
            return Ok(Self::Task(task));
        }
        match lookup::node(state, name) {
            Err(error) if is_unknown(&error) => {}
            found => return found.map(|node| Self::Node(node)),
        }
        match lookup::service(state, name) {
            Err(error) if is_unknown(&error) => {}
            found => return found.map(|service| Self::Service(service)),
        }
        // The name of a task's container ends with its id.
        let id = name.rsplit('.').next().unwrap_or(name);
        match lookup::task(state, id) {
            Err(error) if is_unknown(&error) => {
                Err(ControlError::NotFound { kind: "service, task or node", name: name.to_owned() })
            }
            found => found.map(|task| Self::Task(task)),
        }
    }
}

/// A slot's current task, by name: `web.2`, or `web.pi-1` for a global service.
fn task_in_slot<'a>(state: &'a ClusterState, name: &str) -> Option<&'a Task> {
    let (service, slot) = name.rsplit_once('.')?;
    let service = state.service_by_name(service)?;
    let slot = match slot.parse() {
        Ok(number) if !service.spec.mode.is_global() => Slot::Replica(number),
        _ => Slot::Node(lookup::node(state, slot).ok()?.id),
    };
    let tasks = state.tasks_in(service.id, slot);
    let latest = tasks.max_by_key(|task| (task.desired == DesiredState::Running, task.created));
    latest.map(AsRef::as_ref)
}
