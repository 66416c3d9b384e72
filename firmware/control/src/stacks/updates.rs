//! Finds and installs newer images for the tags that a stack uses. Runs on the leader.

pub mod available;
pub mod daily;
pub(super) mod databases;
mod entry;
mod images;
mod mounts;
mod newer;
pub mod offered;
mod proposal;
pub(super) mod release;
mod retag;
pub mod trial;
pub mod unattended;

use std::sync::Arc;

use bramble_api_types::stack::{ImageState, ImageUpdate};
use bramble_cluster::{ClusterState, Command, Digest, Service};
use futures_util::future::join_all;

use super::{image_volumes, stored};
use crate::{Control, ControlError, images::resolve};

/// Compares the image of each service with the current digest of its tag.
pub async fn check(control: &Control, name: &str) -> Result<Vec<ImageUpdate>, ControlError> {
    let services = services_of(&control.cluster.state(), name)?;
    let checks = services.iter().map(|service| compare(control, service));
    Ok(join_all(checks).await.into_iter().map(|(update, _)| update).collect())
}

/// Updates the releases of the `selected` services, or of all if there are none, and returns the
/// services that changed.
/// Nothing else about them changes. A stored stack gets a new revision, so it can be rolled back.
pub async fn install(
    control: &Control,
    name: &str,
    selected: &[String],
) -> Result<Vec<ImageUpdate>, ControlError> {
    let mut services = services_of(&control.cluster.state(), name)?;
    for requested in selected {
        if services.iter().all(|service| service.spec.name != *requested) {
            return Err(ControlError::NotFound { kind: "service", name: requested.clone() });
        }
    }
    let mut releases = release::group(control, &services).await;
    releases.retain(|members| {
        selected.is_empty() || members.iter().any(|member| selected.contains(&member.spec.name))
    });
    services.retain(|service| releases.iter().flatten().any(|member| member.id == service.id));
    let results = join_all(services.iter().map(|service| compare(control, service))).await;
    let state = control.cluster.state();
    super::stored::require_started(&state, name)?;
    let (mut installed, mut targets) = (Vec::new(), Vec::new());
    for ((update, latest), checked) in results.into_iter().zip(&services) {
        if update.state == ImageState::Unknown {
            let message = format!("failed to look up {} in its registry", update.image);
            return Err(ControlError::Unavailable(message));
        }
        let Some(digest) = latest.filter(|_| update.state == ImageState::Outdated) else {
            continue;
        };
        let Some(service) = state.service(checked.id).filter(|it| it.spec == checked.spec) else {
            let message = format!("service {} changed during the check: retry", update.service);
            return Err(ControlError::Conflict(message));
        };
        let mut spec = service.spec.clone();
        Arc::make_mut(&mut spec.task).container.image.digest = Some(digest);
        targets.push((service.id, spec));
        installed.push(update);
    }
    if targets.is_empty() {
        return Ok(installed);
    }
    let content = stored::find(&state, name, None).and_then(stored::decode).ok();
    let is_stored = content.is_some();
    let mut deployment = images::deployment(&state, name, content, targets);
    release::require_one_version(control, &state, &deployment).await?;
    if is_stored {
        image_volumes::mark_unknown(control, &state, &mut deployment).await;
        control.cluster.change(Command::DeployStack(Box::new(deployment))).await?;
    } else {
        images::update_services(control, deployment).await?;
    }
    Ok(installed)
}

fn services_of(state: &ClusterState, name: &str) -> Result<Vec<Arc<Service>>, ControlError> {
    let mut services: Vec<_> = state.services_of(name).cloned().collect();
    if services.is_empty() {
        return Err(ControlError::NotFound { kind: "stack", name: name.to_owned() });
    }
    services.sort_by(|one, other| one.spec.name.cmp(&other.spec.name));
    Ok(services)
}

async fn compare(control: &Control, service: &Service) -> (ImageUpdate, Option<Digest>) {
    let (spec, image) = (&service.spec, &service.spec.task.container.image);
    let is_pinned = bramble_planner::updates::schedule::pins_image(spec);
    let latest = if is_pinned {
        None
    } else {
        resolve::published_digest(control, spec).await.ok().flatten()
    };
    let running = bramble_planner::prefetch::kept_image(&control.cluster.state(), service)
        .unwrap_or(image)
        .digest;
    let state = match latest {
        None if is_pinned => ImageState::Pinned,
        None => ImageState::Unknown,
        Some(_) if latest == running => ImageState::Current,
        Some(_) => ImageState::Outdated,
    };
    let update = ImageUpdate {
        service: spec.name.clone(),
        image: image.name.clone(),
        running: running.map(|digest| digest.to_string()),
        latest: latest.map(|digest| digest.to_string()),
        state,
    };
    (update, latest)
}
