//! Explains which mounts a task's user cannot write.

use std::{path::Path, time::Duration};

use bramble_api_types::why::Fact;
use bramble_cluster::{ClusterState, DIRECTORY_LABEL, FILE_LABEL, SUBPATH_LABEL, Task};
use bramble_containers::Unwritable;
use bramble_planner::Subject;
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::{
    Control,
    services::data::source_of,
    volume_survey::{Query, survey_node},
};

/// A node that does not respond must not delay the rest of the explanation.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The facts about tasks, and about the latest task of each service that had a container.
pub(super) async fn facts(
    control: &Control,
    state: &ClusterState,
    subjects: &[Subject],
) -> Vec<Fact> {
    let mut requests = Vec::new();
    for subject in subjects {
        if let Some(task) = task_with_mounts(state, *subject) {
            requests.push(of_task(control, state, task));
        }
    }
    join_all(requests).await.into_iter().flatten().flatten().collect()
}

fn task_with_mounts(state: &ClusterState, subject: Subject) -> Option<&Task> {
    let task = match subject {
        Subject::Task(id) => state.task(id)?,
        Subject::Service(id) => {
            let started = state.tasks_of(id).filter(|it| {
                it.started_at.is_some()
                    || it.status.exit_code.is_some()
                    || it.status.is_slow_start()
            });
            &**started.max_by_key(|task| task.created)?
        }
        _ => return None,
    };
    task.spec.container.mounts.iter().any(|mount| !mount.is_read_only).then_some(task)
}

async fn of_task(control: &Control, state: &ClusterState, task: &Task) -> Option<Vec<Fact>> {
    let (node, query) =
        (state.node(task.node?)?, Query { task: Some(task.id.to_string()), ..Query::default() });
    let report = timeout(TIMEOUT, survey_node(control, node.id, &query)).await;
    let found = report.ok()?.ok()?.unwritable.into_iter();
    Some(found.filter_map(|it| describe(state, task, &node.description.hostname, &it)).collect())
}

fn describe(state: &ClusterState, task: &Task, host: &str, found: &Unwritable) -> Option<Fact> {
    let Unwritable { target, path, user, owner, mode } = found;
    let mount = task.spec.container.mounts.iter().find(|it| Path::new(&it.target) == target)?;
    let [user, owner] = [user, owner].map(|(user, group)| format!("{user}:{group}"));
    let change =
        if user == owner { "chmod -R u+rwX".to_owned() } else { format!("chown -R {user}") };
    let data = state.volumes().of_task(task).find(|(it, _)| it.mount.target == mount.target);
    let source = data.as_ref().map_or_else(|| source_of(mount), |(it, _)| it.name.as_str());
    let inside = mount.label(SUBPATH_LABEL).map(|it| format!("/{it}")).unwrap_or_default();
    let on_node = format!(
        "run `docker run --rm -v {source}:/volume busybox {change} /volume{inside}` on {host}"
    );
    let remedy = match mount.label(DIRECTORY_LABEL) {
        Some(file) if mount.label(FILE_LABEL).is_some() => {
            format!("run `{change} {file}` and deploy again, or {on_node}")
        }
        Some(directory) => {
            format!("run `{change} {directory}{inside}` and deploy again, or {on_node}")
        }
        // A bind source may be a system directory, which a recursive change would break.
        None if source.is_empty() || source.starts_with('/') => {
            format!(
                "change the service's `user`, or the permissions of the mount's source on {host}"
            )
        }
        None => on_node,
    };
    let text = format!(
        "started as user {user}, who cannot write {path} (owner {owner}, mode {mode:o}): if it needs to, {remedy}"
    );
    Some(Fact { about: task.service_name.clone(), text })
}
