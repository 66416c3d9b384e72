//! Presents the planner's health model to the front ends.

use bramble_api_types::live::Problem;
use bramble_cluster::{ClusterState, Metric, Timestamp, whole};
use bramble_planner::health::{self, Object};

/// All problems of the cluster, most urgent first.
pub fn problems(state: &ClusterState, now: Timestamp) -> Vec<Problem> {
    let present = |health::Problem { kind, object, name, text }| {
        let (kind, label) = kind.names();
        let (object, id) = match object {
            Object::Node(id) => ("node", id.to_string()),
            Object::Service(id) => ("service", id.to_string()),
            Object::Volume(id) => ("volume", id.to_string()),
        };
        Problem { kind: kind.into(), label: label.into(), object: object.into(), id, name, text }
    };
    health::of_cluster(state, now).into_iter().map(present).collect()
}

/// The problems as metrics. Texts are left out, because each change would start a new series.
pub(crate) fn metrics(state: &ClusterState, now: Timestamp) -> [Metric; 4] {
    let problems = problems(state, now);
    let total = Metric::gauge("bramble_problems", "Number of problems in the cluster.")
        .with(&[], whole(problems.len() as u64));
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
        exits.add(&labels, whole(worst.exits as u64));
        if let Some(code) = worst.exit_code {
            codes.add(&labels, f64::from(code));
        }
    }
    [total, active, exits, codes]
}
