//! Presents the planner's health model to the front ends.

use bramble_api_types::{live::Problem, problem as json};
use bramble_cluster::{ClusterState, Metric, Timestamp, to_f64};
pub use bramble_planner::waits::of_tasks as waits;
use bramble_planner::{
    health::{self, Object},
    problems::{self, Consequence, Remedy, Subject},
};

use crate::{Control, leader};

/// The problems in this node's copy of the state, grouped by cause.
pub fn current(control: &Control) -> Vec<problems::Problem> {
    problems::list(&control.cluster.state(), (control.cluster.now)())
}

/// The problems in `state`, after a lost quorum if there is one.
pub fn conditions(control: &Control, state: &ClusterState) -> Vec<json::Problem> {
    let since = control.cluster.leadership.borrow().since;
    let lost = leader::require_quorum(control).err().map(|_| problems::no_quorum(state, since));
    lost.into_iter().chain(problems::list(state, (control.cluster.now)())).map(present).collect()
}

/// A problem as the API returns it.
pub fn present(problem: problems::Problem) -> json::Problem {
    let subject = |Subject { kind, id, name, stack }| json::Subject {
        kind: kind.name().to_owned(),
        id,
        name,
        stack,
    };
    let remedy = |Remedy { action, target, label, command }| {
        let action = serde_json::json!(action).as_str().unwrap_or_default().to_owned();
        json::Remedy { action, target, label, command }
    };
    let consequence = |it: Consequence| json::Consequence {
        key: it.key,
        subject: subject(it.subject),
        text: it.text,
    };
    json::Problem {
        key: problem.key,
        kind: problem.kind.to_owned(),
        subject: subject(problem.subject),
        severity: problem.severity.name().to_owned(),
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
        let (kind, label) = kind.names();
        let (object, id) = match object {
            Object::Node(id) => ("node", id.to_string()),
            Object::Service(id) => ("service", id.to_string()),
            Object::Volume(id) => ("volume", id.to_string()),
        };
        Problem {
            kind: kind.into(),
            label: label.into(),
            object: object.into(),
            id,
            name,
            text,
            is_starting: false,
        }
    };
    health::of_cluster(state, now).into_iter().map(present).collect()
}

/// The problems as metrics. Texts are left out, because each change would start a new series.
pub(crate) fn metrics(state: &ClusterState, now: Timestamp) -> [Metric; 4] {
    let problems = problems(state, now);
    let total = Metric::gauge("bramble_problems", "Number of problems in the cluster.")
        .with(&[], to_f64(problems.len() as u64));
    let mut active =
        Metric::gauge("bramble_problem", "An active problem of a node, service or volume.");
    for Problem { kind, object, id, name, .. } in &problems {
        active.add(&[("kind", kind), ("object", object), ("id", id), ("name", name)], 1.0);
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
