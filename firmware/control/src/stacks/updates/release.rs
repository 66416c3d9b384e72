//! Keeps the services of one release on one version. `planner::updates::release` defines a release.

use std::{collections::BTreeMap, sync::Arc};

use bramble_cluster::{
    ClusterState, ImageName, Labels, Service, ServiceId, ServiceSpec, StackDeployment,
};
use bramble_planner::updates::{
    release::{Release, matching_tag, would_diverge},
    schedule::pins_image,
};
use futures_util::{FutureExt, future::join_all};
use hyper::StatusCode;

use super::retag::with_tag;
use crate::{
    Control, ControlError,
    images::{config_of, resolve},
    lookup,
};

/// The services of one release.
pub(super) type Members = Vec<Arc<Service>>;

/// Divides a stack's services into releases. One with a pinned or a local image is alone in its own.
pub(super) async fn group(control: &Control, services: &[Arc<Service>]) -> Vec<Members> {
    let named = Vec::from_iter(
        services.iter().map(|service| Release::of(&service.spec.task.container.image.name)),
    );
    let releases = services.iter().zip(&named).map(|(service, release)| {
        let is_shared = named.iter().filter(|other| *other == release).count() > 1;
        refine(control, service, release.clone().filter(|_| is_shared)).boxed()
    });
    let mut alone = Vec::new();
    let mut shared = BTreeMap::<Release, Members>::new();
    for (service, release) in services.iter().cloned().zip(join_all(releases).await) {
        match release {
            Some(release) => shared.entry(release).or_default().push(service),
            None => alone.push(vec![service]),
        }
    }
    shared.into_values().chain(alone).collect()
}

async fn refine(control: &Control, service: &Service, release: Option<Release>) -> Option<Release> {
    let release = release.filter(|_| !pins_image(&service.spec))?;
    if is_local(control, service).await {
        return None;
    }
    if !release.is_ambiguous() {
        return Some(release);
    }
    Some(release.with_labels(&labels(control, &service.spec).await))
}

/// Whether a service's image was built or loaded here. A registry's repository may only share its name.
pub(super) async fn is_local(control: &Control, service: &Service) -> bool {
    let state = control.cluster.state();
    let name = &service.spec.task.container.image.name;
    resolve::overrides_registry(control, lookup::image(&state, name).ok(), name).await
}

/// The tag that a service runs.
pub(super) fn running_tag(service: &Service) -> Option<String> {
    let name = service.spec.task.container.image.name.parse::<ImageName>().ok()?;
    name.tag().map(str::to_owned)
}

/// Adds the other services of a release to `moved`, which has image names by service. Returns warnings.
pub(super) async fn move_together(
    control: &Control,
    members: &Members,
    moved: &mut BTreeMap<String, String>,
) -> Result<Vec<String>, ControlError> {
    let mut warnings = Vec::new();
    let named = members.iter().find_map(|member| {
        let image = moved.get(&member.spec.name)?.parse::<ImageName>().ok()?;
        Some((&member.spec.name, image.tag()?.to_owned()))
    });
    let Some((first, new_tag)) = named else { return Ok(warnings) };
    for member in members {
        let name = &member.spec.name;
        let running = running_tag(member).unwrap_or_default();
        let tag = matching_tag(&running, &new_tag);
        if moved.contains_key(name) || tag == running {
            continue;
        }
        let image = with_tag(&member.spec.task.container.image.name, &tag);
        match resolve::of(control, &image, resolve::login_for(control, &member.spec)).await {
            Ok(_) => {
                warnings.push(format!(
                    "{name} belongs to the same release as {first}, and is updated too: to keep it, add `--tag {name}={running}`"
                ));
                moved.insert(name.clone(), image);
            }
            Err(error) if error.status() == StatusCode::NOT_FOUND => warnings.push(format!(
                "{name} stays at {running}, because {image} does not exist: if it belongs to the same release as {first}, wait for that image"
            )),
            Err(error) => return Err(ControlError::Conflict(format!("{error}; {name} must move together with {first}, so nothing was changed"))),
        }
    }
    Ok(warnings)
}

/// Describes the releases whose tags stay, but whose images a deployment would give different versions.
pub(in crate::stacks) async fn divergences(
    control: &Control,
    state: &ClusterState,
    deployment: &StackDeployment,
) -> Vec<String> {
    let new_spec = |service: &Service| {
        deployment.services.iter().find(|(id, _)| *id == service.id).map(|(_, spec)| spec)
    };
    let has_moved = |service: &Arc<Service>| {
        let old = &service.spec.task.container.image;
        new_spec(service)
            .map(|spec| &spec.task.container.image)
            .is_some_and(|new| new.name == old.name && new != old)
    };
    let services = Vec::from_iter(state.services_of(&deployment.name).cloned());
    if !services.iter().any(has_moved) {
        return Vec::new();
    }
    let mut found = Vec::new();
    for members in group(control, &services).await {
        if members.len() < 2 || !members.iter().any(has_moved) {
            continue;
        }
        let old = join_all(members.iter().map(|member| labels(control, &member.spec)));
        let new = join_all(
            members.iter().map(|member| labels(control, new_spec(member).unwrap_or(&member.spec))),
        );
        let (before, after) = tokio::join!(old, new);
        if would_diverge(&before, &after) {
            let names = Vec::from_iter(members.iter().map(|member| member.spec.name.as_str()));
            found.push(format!(
                "{} run one version, but their tags now have different ones",
                names.join(" and ")
            ));
        }
    }
    found
}

/// Empty if the image cannot be read.
async fn labels(control: &Control, spec: &ServiceSpec) -> Labels {
    config_of(control, spec).await.unwrap_or_default().labels
}

/// Refuses a deployment that would update one service of a release, while the image of another is
/// unknown. `failures` has the warnings of the failed lookups.
pub(in crate::stacks) fn require_whole(
    state: &ClusterState,
    deployment: &StackDeployment,
    failures: &BTreeMap<ServiceId, String>,
) -> Result<(), ControlError> {
    if failures.is_empty() {
        return Ok(());
    }
    let mut moving = BTreeMap::new();
    let mut unknown = Vec::new();
    for (id, spec) in &deployment.services {
        let image = &spec.task.container.image;
        let Some((service, release)) = state.service(*id).zip(Release::of(&image.name)) else {
            continue;
        };
        if image.digest.is_some() && *image != service.spec.task.container.image {
            moving.insert(release, &spec.name);
        } else if failures.contains_key(id) {
            unknown.push((release, spec));
        }
    }
    for (release, spec) in unknown {
        if let Some(other) = moving.get(&release) {
            return Err(ControlError::Conflict(format!(
                "failed to look up {} in its registry, and {} must be updated together with {other}; nothing was changed: try again later",
                spec.task.container.image.name, spec.name
            )));
        }
    }
    Ok(())
}
