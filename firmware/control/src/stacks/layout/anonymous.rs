//! Names the anonymous volumes of a service after their target and slot, so that they survive
//! updates as they do under Compose.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use crate::services::data::{ANONYMOUS_LABEL, is_anonymous, keep_anonymous_volumes};
use bramble_api_types::service::STACK_LABEL;
use bramble_cluster::{DesiredState, Feature, Labels, Mount, MountKind, ServiceSpec, TaskState};
use bramble_compose::deploy::is_same_tag;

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
    let mut warnings =
        Vec::from_iter(declared.is_none().then(|| unknown_warning(facts, spec)).flatten());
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
    mounts.extend(
        spec.task.unmounted_paths(declared.into_iter().flatten()).into_iter().map(anonymous_mount),
    );
    for mount in mounts.iter_mut().filter(|mount| is_anonymous(mount)) {
        if let Some(node) = facts.outdated_node() {
            return Ok(vec![format!(
                "anonymous volumes are temporary until node {node} is updated"
            )]);
        }
        make_persistent(mount, &facts.stack, &spec.name);
        let target = &mount.target;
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

/// The warning for an image that could not be read; `None` if the service already runs it.
fn unknown_warning(facts: &Facts, spec: &ServiceSpec) -> Option<String> {
    let image = &spec.task.container.image.name;
    let consequence = match facts.previous(spec) {
        Some(previous) if is_same_tag(&previous.task.container.image.name, image) => return None,
        _ if !facts.state.supports(Feature::AwaitedImages) => {
            "any volumes that it declares are temporary until the next deployment"
        }
        None => "its tasks start after the pull, with any volumes that it declares",
        Some(_) => {
            "any new volumes that it declares are added after the pull, without the files that the \
             running tasks have outside their mounts: save those with `docker cp`"
        }
    };
    Some(format!("cannot inspect the image: {consequence}"))
}

/// The mount for a `VOLUME` of a service's image.
pub(in crate::stacks) fn persistent_mount(stack: &str, service: &str, target: &str) -> Mount {
    let mut mount = anonymous_mount(target);
    make_persistent(&mut mount, stack, service);
    mount
}

fn anonymous_mount(target: &str) -> Mount {
    let kind = MountKind::Volume {
        name: String::new(),
        labels: Labels::new(),
        no_copy: false,
        options: Labels::new(),
    };
    Mount { kind, target: target.to_owned(), is_read_only: false }
}

fn make_persistent(mount: &mut Mount, stack: &str, service: &str) {
    if let MountKind::Volume { name, labels, .. } = &mut mount.kind {
        *name = volume_name(service, &mount.target) + ".{{.Task.Slot}}";
        labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
        labels.insert(ANONYMOUS_LABEL.to_owned(), mount.target.clone());
    }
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
