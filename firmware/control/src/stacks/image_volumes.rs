//! Gives an image's `VOLUME` paths persistent volumes, also if a deployment could not read the image.
//!
//! Such a service is marked. Its node pulls the image, but does not start it while a path has no
//! mount. The leader then reads the image from that node, and adds the mounts.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bramble_cluster::{
    ClusterState, Command, Feature, Image, Service, ServiceId, ServiceSpec, StackDeployment,
};
use futures_util::{FutureExt, future::join_all};
use tokio::time::{sleep, timeout};

use super::layout::anonymous::persistent_mount;
use crate::{
    Control, ControlError,
    images::{config_of, stored_config},
    leader_loop,
};

/// The minimum time between reactions to changes of the cluster.
const PAUSE: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Marks the services that get a new image whose paths are not known to have mounts.
pub(super) async fn mark_unknown(
    control: &Control,
    state: &ClusterState,
    deployment: &mut StackDeployment,
) {
    if !state.supports(Feature::AwaitedImages) {
        return;
    }
    let checks = deployment.services.iter_mut().map(|(id, spec)| mark(control, state, *id, spec));
    join_all(checks).await;
}

async fn mark(control: &Control, state: &ClusterState, id: ServiceId, spec: &mut ServiceSpec) {
    let image = &spec.task.container.image;
    let is_kept =
        state.service(id).is_some_and(|service| service.spec.task.container.image == *image);
    // These have temporary volumes by design.
    if is_kept || spec.mode.is_job() || spec.may_leave_volumes() {
        return;
    }
    let config = match image.digest {
        Some(_) => config_of(control, spec).boxed().await,
        // The lookup has just failed, and the tag may move before the pull.
        None => None,
    };
    if config.is_none_or(|config| !spec.task.unmounted_paths(&config.volumes).is_empty()) {
        Arc::make_mut(&mut spec.task).requires_declared_mounts = true;
    }
}

/// Adds the mounts of marked services while this node leads.
///
/// # Errors
/// If the manager stops.
pub async fn run(control: Arc<Control>) -> Result<!, ControlError> {
    leader_loop::run(&control.cluster, "image volumes", &drop, || lead(&control).boxed()).await
}

async fn lead(control: &Control) -> Result<!, ControlError> {
    let mut states = control.cluster.states.clone();
    let mut settled = BTreeSet::new();
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        let earlier = std::mem::take(&mut settled);
        let mut has_failed = false;
        for service in
            state.services().values().filter(|service| service.spec.task.requires_declared_mounts)
        {
            let Some(image) = state.image(&service.spec.task.container.image) else { continue };
            let key = (service.id, service.spec_version, image.digest);
            if earlier.contains(&key) || add_mounts(control, service, image).boxed().await {
                settled.insert(key);
            } else {
                has_failed = true;
            }
        }
        drop(state);
        sleep(PAUSE).await;
        match has_failed {
            true => timeout(RETRY_INTERVAL, states.changed()).await.unwrap_or(Ok(()))?,
            false => states.changed().await?,
        }
    }
}

/// Returns whether all paths have mounts now. A service that needs none stays as it is.
async fn add_mounts(control: &Control, service: &Service, image: &Image) -> bool {
    let Some(config) = stored_config(control, image).await else { return false };
    let paths = service.spec.task.unmounted_paths(&config.volumes);
    if paths.is_empty() {
        return true;
    }
    let stack = service.spec.stack().unwrap_or_default();
    let mut spec = Box::new(service.spec.clone());
    let task = Arc::make_mut(&mut spec.task);
    task.container
        .mounts
        .extend(paths.iter().map(|path| persistent_mount(stack, &service.spec.name, path)));
    task.container.image.digest = Some(image.digest);
    task.requires_declared_mounts = false;
    let command = Command::UpdateService { id: service.id, version: service.version, spec };
    let result = control.cluster.change(command).await;
    if let Err(error) = &result {
        tracing::info!(service = service.spec.name, %error, "failed to add the volumes of an image");
    }
    result.is_ok()
}
