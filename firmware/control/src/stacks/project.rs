//! Keeps a stack from sharing its data with the Compose project that it replaces.

use std::{collections::BTreeSet, time::Duration};

use bramble_cluster::{ClusterState, StackDeployment};
use bramble_planner::volumes::changes::data_of;
use futures_util::FutureExt;

use crate::{
    Control, ControlError,
    containers::compose::is_same_data,
    peer,
    volume_survey::{Query, survey_node},
};

/// A node that is down must not prevent a deployment.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Fails if a container of the Compose project with the stack's name writes to data that the
/// deployment adds to the stack, or would do so after a reboot. Returns a warning for each node
/// that does not answer.
pub(super) async fn require_ended(
    control: &Control,
    state: &ClusterState,
    deployment: &StackDeployment,
) -> Result<Vec<String>, ControlError> {
    let mut warnings = Vec::new();
    let added = added_data(state, deployment);
    if added.is_empty() {
        return Ok(warnings);
    }
    let project = &deployment.name;
    let query = Query { project: Some(project.clone()), ..Query::default() };
    let nodes =
        Vec::from_iter(state.task_nodes().filter(|node| !node.has_left).map(|node| node.id));
    let ask = |node| survey_node(control, node, &query).boxed();
    for answer in peer::ask_each(control, nodes, ANSWER_TIMEOUT, ask).await {
        let Ok(report) = answer.result else {
            warnings.push(format!(
                "node {} did not answer: if it has a Compose project named {project}, run `docker \
                 compose -p {project} down` there, so that only the stack writes to its data",
                answer.hostname
            ));
            continue;
        };
        let is_added = |data: &str| added.iter().any(|name| is_same_data(name, data));
        let mut writers = report.project_writers.iter();
        if let Some((data, container)) = writers.find(|(data, _)| is_added(data)) {
            return Err(ControlError::Conflict(format!(
                "container {container} of the Compose project {project} also writes to {data}: run \
                 `docker compose -p {project} down` on node {}, which keeps the volumes, and try \
                 again",
                answer.hostname
            )));
        }
    }
    Ok(warnings)
}

/// The volumes and paths that the deployment writes to, and that the stack does not mount yet.
fn added_data(state: &ClusterState, deployment: &StackDeployment) -> BTreeSet<String> {
    let mut added = BTreeSet::new();
    for (id, spec) in &deployment.services {
        let mounted = data_of(state, *id, spec).into_iter().map(|(_, data)| data);
        added.extend(mounted.filter(|data| !data.mount.is_read_only).map(|data| data.name));
    }
    for service in state.services_of(&deployment.name) {
        for (_, data) in data_of(state, service.id, &service.spec) {
            added.remove(&data.name);
        }
    }
    added
}
