//! Presents the planner's health model to the front ends.

use bramble_api_types::{live::Problem, problem as json, task};
use bramble_cluster::{ClusterState, Metric, Timestamp, to_f64};
pub use bramble_planner::waits::of_tasks as waits;
use bramble_planner::{
    health::{self, Object},
    problems::{
        self, Action, Consequence, Peers, ProblemKind, Remedy, Severity, Subject, SubjectKind,
    },
    waits::TaskWait,
};
use futures_util::{FutureExt, TryFutureExt};

use crate::{
    Control, leader,
    peer::{self, Call},
};

/// The problems in this node's copy of the state, grouped by cause.
pub fn current(control: &Control) -> Vec<problems::Problem> {
    problems::list(&control.cluster.state(), (control.cluster.now)())
}

/// The problems in `state`, after a lost quorum if there is one.
pub fn conditions(control: &Control, state: &ClusterState) -> Vec<json::Problem> {
    let lost = leader::require_quorum(control).err().map(|_| managers(control, state));
    with_quorum(control, state, lost)
}

/// A description of the lost quorum, if this node has noticed one.
pub fn lost_quorum(control: &Control) -> Option<String> {
    leader::require_quorum(control).err()?;
    let state = control.cluster.state();
    let problem =
        with_quorum(control, &state, Some(managers(control, &state))).into_iter().next()?;
    Some(format!("{}. {}", problem.title, problem.cause))
}

/// [`conditions`] for a request that no other leader has answered. Without a quorum, this node tries
/// to reach the others.
pub async fn list(control: &Control) -> Vec<json::Problem> {
    let state = control.cluster.state();
    // A worker has no state of its own.
    let is_lost = leader::require_quorum(control).is_err() || state.cluster().is_none();
    let lost = if is_lost { Some(peers(control).await) } else { None };
    with_quorum(control, &state, lost)
}

/// Tries to reach every other node.
pub(crate) async fn peers(control: &Control) -> Peers {
    let mut peers = managers(control, &control.cluster.state());
    let map = control.node.network_map();
    let others = map.nodes.keys().copied().filter(|node| *node != control.cluster.node);
    let ping = Call::get("/_ping");
    let ask = |node| peer::open(control, node, &ping).map_ok(drop).boxed();
    for answer in peer::ask_each(control, others.collect(), peer::QUERY_TIMEOUT, ask).await {
        *peers.reachable.entry(answer.hostname).or_default() |= answer.result.is_ok();
    }
    peers
}

/// The other voters, as Raft sees them. They include a witness, which serves no requests.
fn managers(control: &Control, state: &ClusterState) -> Peers {
    let leadership = control.cluster.leadership.borrow().clone();
    let others = leadership.voters.iter().filter(|node| **node != control.cluster.node);
    let reachable = others.map(|node| (state.hostname(*node), leadership.reachable.contains(node)));
    let observer = match state.node(control.cluster.node) {
        Some(node) => node.description.hostname.clone(),
        None => control.node.facts().description.hostname,
    };
    Peers { observer, reachable: reachable.collect() }
}

fn with_quorum(control: &Control, state: &ClusterState, lost: Option<Peers>) -> Vec<json::Problem> {
    let now = (control.cluster.now)();
    // A worker does not know when the leader was lost.
    let since =
        Some(control.cluster.leadership.borrow().since).filter(|at| *at != Timestamp::default());
    let lost = lost.map(|peers| match control.membership.is_removed() {
        true => problems::removed(state, since.unwrap_or(now)),
        false => problems::no_quorum(state, since.unwrap_or(now), &peers),
    });
    lost.into_iter().chain(problems::list(state, now)).map(present).collect()
}

/// A problem as the API returns it.
pub fn present(problem: problems::Problem) -> json::Problem {
    let subject = |Subject { kind, id, name, stack }| json::Subject {
        kind: subject_kind(kind),
        id,
        name,
        stack,
    };
    let remedy = |Remedy { action, target, label, command }| json::Remedy {
        action: remedy_action(action),
        target,
        label,
        command,
    };
    let consequence = |it: Consequence| json::Consequence {
        key: it.key,
        subject: subject(it.subject),
        text: it.text,
    };
    json::Problem {
        key: problem.key,
        kind: problem_kind(problem.kind),
        subject: subject(problem.subject),
        severity: severity(problem.severity),
        since: problem.since.as_millis(),
        title: problem.title,
        cause: problem.cause,
        detail: problem.detail,
        remedies: problem.remedies.into_iter().map(remedy).collect(),
        consequences: problem.consequences.into_iter().map(consequence).collect(),
        link: problem.link,
        task: problem.task.map(|id| id.to_string()),
        is_planned: problem.is_planned,
    }
}

/// The symptoms of every object, most urgent first.
pub fn problems(state: &ClusterState, now: Timestamp) -> Vec<Problem> {
    let present = |health::Problem { kind, object, name, text }| {
        let (object, id) = match object {
            Object::Node(id) => (json::SubjectKind::Node, id.to_string()),
            Object::Service(id) => (json::SubjectKind::Service, id.to_string()),
            Object::Volume(id) => (json::SubjectKind::Volume, id.to_string()),
        };
        Problem {
            kind: problem_kind(kind.into()),
            label: kind.label().into(),
            object,
            id,
            name,
            text,
            is_starting: false,
        }
    };
    health::of_cluster(state, now).into_iter().map(present).collect()
}

/// [`problems()`], and the settings that have no effect.
pub fn monitored(state: &ClusterState, now: Timestamp) -> Vec<Problem> {
    let settings = problems::of_settings(state).into_iter().map(|problem| Problem {
        kind: problem_kind(problem.kind),
        label: problem.title.clone(),
        object: subject_kind(problem.subject.kind),
        id: problem.subject.id,
        name: problem.subject.name,
        text: format!("has a setting without effect: {}", problem.title),
        is_starting: false,
    });
    problems(state, now).into_iter().chain(settings).collect()
}

/// The problems as metrics. Texts are left out, because each change would start a new series.
pub(crate) fn metrics(state: &ClusterState, now: Timestamp) -> [Metric; 4] {
    let problems = monitored(state, now);
    let total = Metric::gauge("bramble_problems", "Number of problems in the cluster.")
        .with(&[], to_f64(problems.len() as u64));
    let mut active =
        Metric::gauge("bramble_problem", "An active problem of a node, service or volume.");
    for Problem { kind, object, id, name, .. } in &problems {
        let labels =
            [("kind", kind.as_str()), ("object", object.as_str()), ("id", id), ("name", name)];
        active.add(&labels, 1.0);
    }
    let mut exits =
        Metric::gauge("bramble_service_crash_loop_exits", "Consecutive exits in a crash loop.");
    let mut codes =
        Metric::gauge("bramble_service_crash_loop_exit_code", "Last exit code in a crash loop.");
    for service in state.services().values() {
        let Some(worst) = health::longest_crash_loop(state, now, service) else { continue };
        let labels = [("service_name", &*service.spec.name)];
        exits.add(&labels, to_f64(worst.exits as u64));
        if let Some(code) = worst.exit_code {
            codes.add(&labels, f64::from(code));
        }
    }
    [total, active, exits, codes]
}

/// The wait of a task as the API returns it.
pub fn present_wait(wait: TaskWait) -> task::TaskWait {
    match wait {
        TaskWait::Starting => task::TaskWait::Starting,
        TaskWait::Blocked => task::TaskWait::Blocked,
        TaskWait::Unplaceable => task::TaskWait::Unplaceable,
    }
}

fn problem_kind(kind: ProblemKind) -> json::ProblemKind {
    kind.name().into()
}

fn severity(severity: Severity) -> json::Severity {
    match severity {
        Severity::Critical => json::Severity::Critical,
        Severity::Warning => json::Severity::Warning,
        Severity::Info => json::Severity::Info,
    }
}

fn subject_kind(kind: SubjectKind) -> json::SubjectKind {
    match kind {
        SubjectKind::Cluster => json::SubjectKind::Cluster,
        SubjectKind::Node => json::SubjectKind::Node,
        SubjectKind::Stack => json::SubjectKind::Stack,
        SubjectKind::Service => json::SubjectKind::Service,
        SubjectKind::Volume => json::SubjectKind::Volume,
        SubjectKind::Certificate => json::SubjectKind::Certificate,
    }
}

fn remedy_action(action: Action) -> json::RemedyAction {
    match action {
        Action::ViewLogs => json::RemedyAction::ViewLogs,
        Action::EditFiles => json::RemedyAction::EditFiles,
        Action::RestartService => json::RemedyAction::RestartService,
        Action::RollbackService => json::RemedyAction::RollbackService,
        Action::RollbackStack => json::RemedyAction::RollbackStack,
        Action::EditStack => json::RemedyAction::EditStack,
        Action::RestoreVolume => json::RemedyAction::RestoreVolume,
        Action::BackUpVolume => json::RemedyAction::BackUpVolume,
        Action::UseCopies => json::RemedyAction::UseCopies,
        Action::DismissCopies => json::RemedyAction::DismissCopies,
        Action::RemoveNode => json::RemedyAction::RemoveNode,
        Action::ActivateNode => json::RemedyAction::ActivateNode,
        Action::PruneImages => json::RemedyAction::PruneImages,
        Action::ViewNodeLogs => json::RemedyAction::ViewNodeLogs,
        Action::Renumber => json::RemedyAction::Renumber,
        Action::RetireNode => json::RemedyAction::RetireNode,
        Action::RunCommand => json::RemedyAction::RunCommand,
        Action::Inspect => json::RemedyAction::Inspect,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_api_knows_every_kind_of_problem() {
        for kind in ProblemKind::ALL {
            let is_known = !matches!(problem_kind(*kind), json::ProblemKind::Other(_));
            assert!(
                is_known,
                "add {kind} to api-types/src/problem.rs, and run `cargo dashboard-types`"
            );
        }
    }
}
