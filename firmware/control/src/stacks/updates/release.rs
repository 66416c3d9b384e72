//! Keeps the services of one release on one version. `planner::updates::release` defines a release.

use std::{collections::BTreeMap, sync::Arc};

use bramble_cluster::{
    ClusterState, ImageName, Labels, Service, ServiceId, ServiceSpec, StackDeployment,
};
use bramble_planner::updates::{
    release::{Release, divide, has_version, matching_tag, would_diverge},
    schedule::pins_image,
};
use futures_util::{
    FutureExt,
    future::{join_all, try_join_all},
};
use hyper::StatusCode;

use super::retag::with_tag;
use crate::{
    Control, ControlError,
    images::{
        config_of,
        resolve::{self, Origin},
    },
    lookup,
};

/// The services of one release.
pub(super) type Members = Vec<Arc<Service>>;

/// Divides a stack's services into releases. One with a pinned or a local image is alone in its own.
pub(super) async fn group(control: &Control, services: &[Arc<Service>]) -> Vec<Members> {
    let mut releases = Vec::new();
    let mut named = BTreeMap::<Release, Members>::new();
    for service in services.iter().cloned() {
        match release_of(&service).filter(|_| !pins_image(&service.spec)) {
            Some(release) => named.entry(release).or_default().push(service),
            None => releases.push(vec![service]),
        }
    }
    let parts = named.iter().map(|(release, members)| refine(control, release, members).boxed());
    releases.extend(join_all(parts).await.into_iter().flatten());
    releases
}

fn release_of(service: &Service) -> Option<Release> {
    Release::of(&service.spec.task.container.image.name)
}

/// Separates services whose image names suggest one release, if they are known to be unrelated.
async fn refine(control: &Control, release: &Release, named: &Members) -> Vec<Members> {
    if named.len() == 1 {
        return vec![named.clone()];
    }
    let origins = join_all(named.iter().map(|service| origin(control, service))).await;
    let mut parts = Vec::new();
    let mut members = Members::new();
    for (service, origin) in named.iter().cloned().zip(origins) {
        match origin {
            Origin::User => parts.push(vec![service]),
            Origin::Registry | Origin::Unknown => members.push(service),
        }
    }
    if release.is_ambiguous() {
        let images = members.iter().map(|member| labels(control, &member.spec).map(Result::ok));
        for indexes in divide(&join_all(images).await) {
            parts.push(indexes.into_iter().map(|index| Arc::clone(&members[index])).collect());
        }
    } else if !members.is_empty() {
        parts.push(members);
    }
    parts
}

/// Where a service's image came from. A registry's repository may only share its name.
pub(super) async fn origin(control: &Control, service: &Service) -> Origin {
    let state = control.cluster.state();
    let name = &service.spec.task.container.image.name;
    resolve::origin(control, lookup::image(&state, name).ok(), name).await
}

/// The tag of a service's image.
pub(super) fn tag_of(spec: &ServiceSpec) -> Option<String> {
    let name = spec.task.container.image.name.parse::<ImageName>().ok()?;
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
        let tag = image.tag()?.to_owned();
        // A service that is held back at its running tag leads no other.
        (tag_of(&member.spec)? != tag).then_some((&member.spec.name, tag))
    });
    let Some((first, new_tag)) = named else { return Ok(warnings) };
    for member in members {
        let name = &member.spec.name;
        let running = tag_of(&member.spec).unwrap_or_default();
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
            Err(error) if error.status() == StatusCode::NOT_FOUND => {
                if !may_be_unrelated(control, member).await {
                    return Err(ControlError::Conflict(format!(
                        "{name} must move together with {first}, but {image} is not published; nothing was changed: wait for that image, or add `--tag {name}={running}` to keep the service as it is"
                    )));
                }
                warnings.push(format!(
                    "{name} stays at {running}, because {image} does not exist: if it belongs to the same release as {first}, wait for that image"
                ));
            }
            Err(error) => {
                return Err(ControlError::Conflict(format!(
                    "{error}; {name} must move together with {first}, so nothing was changed"
                )));
            }
        }
    }
    Ok(warnings)
}

/// Whether neither its tag nor its labels show a version that a service shares with its release.
async fn may_be_unrelated(control: &Control, service: &Service) -> bool {
    release_of(service).is_none_or(|release| release.is_ambiguous())
        && labels(control, &service.spec).await.is_ok_and(|labels| !has_version(&labels))
}

/// Refuses a deployment that has [`divergences`].
pub(super) async fn require_one_version(
    control: &Control,
    state: &ClusterState,
    deployment: &StackDeployment,
) -> Result<(), ControlError> {
    let found = divergences(control, state, deployment).boxed().await;
    if found.is_empty() {
        return Ok(());
    }
    Err(ControlError::Conflict(format!(
        "{}; nothing was changed: try again once all of their images are available, or name a tag with `bramble stack update {} --tag SERVICE=TAG` to update anyway",
        found.join("; "),
        deployment.name
    )))
}

/// Describes the releases whose tags stay, but whose images a deployment may give different versions.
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
        let old = try_join_all(members.iter().map(|member| labels(control, &member.spec)));
        let new = try_join_all(
            members.iter().map(|member| labels(control, new_spec(member).unwrap_or(&member.spec))),
        );
        let names = Vec::from_iter(members.iter().map(|member| member.spec.name.as_str()));
        let names = names.join(" and ");
        match tokio::try_join!(old, new) {
            Ok((before, after)) if would_diverge(&before, &after) => found
                .push(format!("{names} run one version, but their tags now have different ones")),
            Ok(_) => {}
            Err(reason) => found.push(format!("{reason}, so {names} could get different versions")),
        }
    }
    found
}

async fn labels(control: &Control, spec: &ServiceSpec) -> Result<Labels, String> {
    let name = &spec.task.container.image.name;
    let config = config_of(control, spec).await;
    config.map(|config| config.labels).ok_or_else(|| format!("failed to read the image {name}"))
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
