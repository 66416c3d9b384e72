//! Names the anonymous volumes of a service after their target and slot, so that they survive
//! updates as they do under Compose.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use crate::services::data::{ANONYMOUS_LABEL, is_anonymous, keep_anonymous_volumes};
use bramble_api_types::service::STACK_LABEL;
use bramble_cluster::{DesiredState, Labels, Mount, MountKind, ServiceSpec, TaskState};

use super::{facts::Facts, paths::volume_name};

/// `declared` holds the image's `VOLUME` paths, if they are known. Returns warnings.
pub(super) fn assign(
    facts: &Facts,
    spec: &mut ServiceSpec,
    declared: Option<&BTreeSet<String>>,
) -> Result<Vec<String>, String> {
    let previous = facts.previous(spec);
    keep_anonymous_volumes(spec, previous);
    // Every run of a job is a new container.
    if spec.mode.is_job() || spec.may_leave_volumes() {
        return Ok(Vec::new());
    }
    let mut warnings = Vec::from_iter((declared.is_none() && previous.is_none()).then(|| {
        "cannot inspect the image: any volumes that it declares are temporary until the next \
         deployment"
            .to_owned()
    }));
    let mut mounts = spec.task.container.mounts.clone();
    let is_declared =
        |path: &Path| declared.into_iter().flatten().any(|target| Path::new(target) == path);
    for Mount { target, .. } in mounts.iter().filter(|mount| !is_anonymous(mount)) {
        let path = Path::new(target);
        if has_temporary_volume(facts, &spec.name, path, is_declared(path)) {
            warnings.push(format!(
                "{target} loses the temporary volume of the running task: before you deploy, save \
                 its files with `docker cp` and add them to the new volume with `bramble volume cp`"
            ));
        }
    }
    for target in declared.into_iter().flatten().map(|target| target.trim_end_matches('/')) {
        let is_mounted = mounts.iter().any(|it| Path::new(&it.target) == Path::new(target));
        if target.starts_with('/') && !is_mounted {
            let (name, labels, options) = (String::new(), Labels::new(), Labels::new());
            let kind = MountKind::Volume { name, labels, no_copy: false, options };
            mounts.push(Mount { kind, target: target.to_owned(), is_read_only: false });
        }
    }
    for Mount { kind, target, .. } in mounts.iter_mut().filter(|mount| is_anonymous(mount)) {
        if let Some(node) = facts.outdated_node() {
            return Ok(vec![format!(
                "anonymous volumes are temporary until node {node} is updated"
            )]);
        }
        let MountKind::Volume { name, labels, .. } = kind else { continue };
        *name = volume_name(&spec.name, target) + ".{{.Task.Slot}}";
        labels.insert(STACK_LABEL.to_owned(), facts.stack.clone());
        labels.insert(ANONYMOUS_LABEL.to_owned(), target.clone());
        let path = Path::new(target);
        if has_temporary_volume(facts, &spec.name, path, is_declared(path)) {
            return Err(format!(
                "{target} gets a new, persistent volume without the files of the running tasks: save \
                 any that you need with `docker cp`, run `bramble service scale {}=0`, and deploy again",
                spec.name
            ));
        }
    }
    Arc::make_mut(&mut spec.task).container.mounts = mounts;
    Ok(warnings)
}

/// Whether a running task of a service has a volume at `target` that ends with the task.
fn has_temporary_volume(facts: &Facts, service: &str, target: &Path, is_declared: bool) -> bool {
    let service = facts.state.service_by_name(service).into_iter();
    let tasks = service.flat_map(|service| facts.state.tasks_of(service.id));
    tasks
        .filter(|task| {
            (task.status.state == TaskState::Running || task.status.is_slow_start())
                && task.desired == DesiredState::Running
        })
        .any(|task| {
            let mount =
                task.spec.container.mounts.iter().find(|it| Path::new(&it.target) == target);
            mount.map_or(is_declared, is_anonymous)
        })
}
