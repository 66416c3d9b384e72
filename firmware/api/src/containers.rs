//! `/containers`: standalone and task containers.

mod attach;
mod change;
mod commit;
mod create;
mod files;
mod health;
mod inspect;
mod list;
mod listed;
mod logs;
pub(crate) mod metrics;
mod mounts;
mod networking;
mod stats;
mod top;

use axum::routing::{delete, get, post};
use bramble_cluster::{Labels, TaskId};
use bramble_containers::now;
use bramble_control::{
    Control,
    containers::{Subject, task_state},
};
use serde_json::Value;

use self::listed::ListedContainer;
use crate::{
    routes::{Routes, Target},
    view::View,
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::NamedNode)
        .read("/containers/json", get(list::list))
        .and_on(Target::Local)
        .change("/containers/create", post(create::create))
        .change("/containers/prune", post(change::prune))
        .and_on(Target::Container)
        .read("/containers/{id}/json", get(inspect::inspect))
        .read("/containers/{id}/logs", get(logs::logs))
        .read("/containers/{id}/wait", post(change::wait))
        .read("/containers/{id}/top", get(top::top))
        .read("/containers/{id}/stats", get(stats::stats))
        .read("/containers/{id}/changes", get(files::changes))
        .change("/containers/{id}/export", get(files::export))
        .change(
            "/containers/{id}/archive",
            get(files::copy_out).head(files::stat_path).put(files::copy_in),
        )
        .change("/commit", post(commit::commit))
        .change("/containers/{id}", delete(change::remove))
        .change("/containers/{id}/{alias}", delete(change::remove_link))
        .change("/containers/{id}/start", post(change::start))
        .change("/containers/{id}/stop", post(change::stop))
        .change("/containers/{id}/restart", post(change::restart))
        .change("/containers/{id}/kill", post(change::kill))
        .change("/containers/{id}/pause", post(change::set_paused::<true>))
        .change("/containers/{id}/unpause", post(change::set_paused::<false>))
        .change("/containers/{id}/rename", post(change::rename))
        .change("/containers/{id}/update", post(change::update))
        .change("/containers/{id}/resize", post(attach::resize))
        .change("/containers/{id}/attach", post(attach::attach))
        .change("/containers/{id}/attach/ws", get(attach::attach_by_websocket))
}

/// This node's containers for `docker system df`.
pub(crate) async fn disk_usage(control: &Control) -> Vec<Value> {
    let now = now();
    let mut containers = all(control);
    measure(control, &mut containers).await;
    containers.iter().map(|container| container.to_json(now)).collect()
}

/// Adds each container's disk usage.
async fn measure(control: &Control, containers: &mut [ListedContainer]) {
    let usage = control.images.usage().await;
    for container in containers {
        let name = if container.is_task { bramble_workload::TASK_ROOTFS } else { "" };
        let written = control.images.writable_layer_size(&format!("{name}{}", container.id)).await;
        let image = container.image_id.parse().map_or(0, |image| usage.of(image));
        container.sizes = Some((written, written + image));
    }
}

/// All containers on this node.
fn all(control: &Control) -> Vec<ListedContainer> {
    Subject::all(control)
        .iter()
        .map(|subject| ListedContainer::new(control, subject, View::Node))
        .collect()
}

/// The event attributes of a task's container: labels, image and name.
pub(crate) fn attributes(control: &Control, task: TaskId, view: View) -> Labels {
    let Ok(subject) = Subject::find(control, &task.to_string()) else { return Labels::new() };
    let ListedContainer { mut labels, image, name, .. } =
        ListedContainer::new(control, &subject, view);
    labels.extend([("image".to_owned(), image), ("name".to_owned(), name)]);
    labels
}

/// Counts this node's running, paused and stopped containers.
pub(crate) fn count(control: &Control) -> (usize, usize, usize) {
    let mut all: Vec<_> = control.engine.list().iter().map(|it| it.state.status()).collect();
    all.extend(control.containers.list().iter().map(|it| task_state(it).status()));
    let in_state = |states: &[&str]| all.iter().filter(|it| states.contains(it)).count();
    let (running, paused) = (in_state(&["running", "restarting"]), in_state(&["paused"]));
    (running, paused, all.len() - running - paused)
}

#[cfg(test)]
mod tests;
