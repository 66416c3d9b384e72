//! Sums a service's usage history over all nodes.

use std::collections::BTreeSet;

use crate::{Control, ControlError, lookup, peer::ask_others, usage_history::UsageReport};

/// The last hour of a service. Every node is queried, because the task history may not go back that
/// far. A node that is down, slow or too old is named if it has a task of the service.
pub async fn of_service(control: &Control, name: &str) -> Result<UsageReport, ControlError> {
    let state = control.cluster.state();
    let service = lookup::service(&state, name)?.id;
    let mut missing: BTreeSet<_> = state.tasks_of(service).filter_map(|task| task.node).collect();
    let mut report = control.usage.of_service(service);
    missing.remove(&control.cluster.node);
    let path = format!("/bramble/node/usage?service={service}");
    for answer in ask_others::<UsageReport>(control, &path).await {
        if answer.result.is_ok_and(|share| report.merge(&share)) {
            missing.remove(&answer.node);
        }
    }
    let nodes = missing.into_iter().filter_map(|node| state.node(node));
    report.missing = nodes.map(|node| node.description.hostname.clone()).collect();
    Ok(report)
}
