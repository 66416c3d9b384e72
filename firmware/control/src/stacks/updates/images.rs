//! The deployment that changes only a stack's images.

use std::{collections::BTreeMap, sync::Arc};

use bramble_api_types::{
    container::write_image,
    stack::{ImageState, StackSpec},
    stack_update::UpdateRequest,
};
use bramble_cluster::{
    ClusterState, Command, ImageName, ImageReference, Service, ServiceId, ServiceSpec,
    StackDeployment, UpdateState, limits,
};
use bramble_compose::stack::IMAGE_LABEL;
use bramble_planner::prefetch::kept_image;
use futures_util::future::try_join_all;

use super::{
    compare,
    newer::build_of,
    release,
    retag::{retag, with_tag},
    services_of,
};
use crate::{Control, ControlError, images::resolve, stacks::stored};

/// Resolves a request's tags. The deployment has no services if all are current.
pub(super) async fn plan(
    control: &Control,
    state: &ClusterState,
    name: &str,
    request: &UpdateRequest,
) -> Result<(StackDeployment, Vec<String>), ControlError> {
    let services = services_of(state, name)?;
    let find = |reference: &String| {
        let named = |full: &str| services.iter().find(|service| service.spec.name == full);
        named(reference).or_else(|| named(&format!("{name}_{reference}"))).ok_or_else(|| {
            ControlError::BadRequest(format!("stack {name} has no service `{reference}`"))
        })
    };
    let mut selected = request.services.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    let mut moved = BTreeMap::new();
    for (reference, tag) in &request.tags {
        let spec = &find(reference)?.spec;
        moved.insert(spec.name.clone(), image_with_tag(spec, tag)?);
    }
    let mut content = stored::find(state, name, None).and_then(stored::decode).ok();
    let mut warnings = Vec::new();
    let mut chosen = Vec::new();
    for members in release::group(control, &services).await {
        if members.iter().any(|member| moved.contains_key(&member.spec.name)) {
            chosen.extend(members.iter().map(|member| member.id));
        }
        warnings.extend(release::move_together(control, &members, &mut moved).await?);
        if members.iter().any(|member| selected.contains(&member)) {
            selected.extend(services.iter().filter(|service| members.contains(service)));
        }
    }
    if !moved.is_empty() {
        if let Some(mut stored) = content.take_if(|it| !it.sources.compose.is_empty()) {
            let name = name.to_owned();
            let edit = bramble_threads::spawn_blocking(move || {
                retag(&name, &mut stored, &mut moved).map(|notes| (Some(stored), moved, notes))
            });
            let notes;
            (content, moved, notes) =
                edit.await.map_err(|error| ControlError::internal(&error))??;
            warnings.extend(notes);
        }
        warnings.push("change the tag in your own copy of the Compose files too: deploying the old one would downgrade".to_owned());
    }
    let mut lookups = Vec::new();
    for service in &services {
        let written = moved.get(&service.spec.name);
        if written.is_some() || selected.is_empty() || selected.contains(&service) {
            lookups.push(updated(control, service, written));
        }
    }
    let mut changed = Vec::from_iter(try_join_all(lookups).await?.into_iter().flatten());
    if changed.is_empty() {
        require_finished(state, &services)?;
    }
    for (id, spec) in &mut changed {
        // The update's plan checks the volumes of the new image.
        Arc::make_mut(&mut spec.task).requires_declared_mounts = false;
        if let Some(old) = state.service(*id).filter(|_| moved.contains_key(&spec.name)) {
            warnings.extend(age_warning(control, &old.spec, spec).await);
        }
    }
    let deployment = deployment(state, name, content, changed);
    // An owner who names a service's tag has chosen its version, but not that of another release.
    let mut unchosen = deployment.clone();
    unchosen.services.retain(|(id, _)| !chosen.contains(id));
    release::require_one_version(control, state, &unchosen).await?;
    if !chosen.is_empty() {
        warnings.extend(release::divergences(control, state, &deployment).await);
    }
    Ok((deployment, warnings))
}

/// A stack is not up to date while an earlier update waits for its images.
fn require_finished(state: &ClusterState, services: &[Arc<Service>]) -> Result<(), ControlError> {
    let waiting =
        Vec::from_iter(services.iter().filter(|service| kept_image(state, service).is_some()));
    let Some(first) = waiting.first().map(|service| &service.spec.name) else { return Ok(()) };
    let paused = waiting.iter().filter(|service| {
        service.update_status.as_ref().is_some_and(|status| status.state == UpdateState::Paused)
    });
    let commands = Vec::from_iter(
        paused.map(|service| format!("`bramble service update --detach {}`", service.spec.name)),
    );
    let advice = match commands.is_empty() {
        true => format!("see `bramble why {first}`"),
        false => format!("resume it with {}", commands.join(" and ")),
    };
    Err(ControlError::Conflict(format!(
        "{first} still runs its previous image, because an earlier update has not finished: {advice}"
    )))
}

fn image_with_tag(spec: &ServiceSpec, tag: &str) -> Result<String, ControlError> {
    let image = with_tag(&spec.task.container.image.name, tag);
    if !image.parse::<ImageName>().is_ok_and(|parsed| parsed.tag() == Some(tag)) {
        return Err(ControlError::BadRequest(format!(
            "invalid tag `{tag}`: expected a tag without the image's name, such as 1.2.3"
        )));
    }
    Ok(image)
}

async fn age_warning(control: &Control, old: &ServiceSpec, new: &ServiceSpec) -> Option<String> {
    let (before, after) = tokio::try_join!(build_of(control, old), build_of(control, new)).ok()?;
    let image = &new.task.container.image.name;
    after.predates(&before).then(|| {
        format!(
            "{}: {image} was built before the running image, so it may be a downgrade",
            new.name
        )
    })
}

/// Deploys `services`, and stores `content` with their images as the next revision.
pub(super) fn deployment(
    state: &ClusterState,
    name: &str,
    mut content: Option<StackSpec>,
    services: Vec<(ServiceId, ServiceSpec)>,
) -> StackDeployment {
    for stored in content.iter_mut().flat_map(|content| &mut content.services) {
        if let Some((_, spec)) = services.iter().find(|(_, spec)| spec.name == stored.name) {
            stored.task_template.container_spec.image = write_image(&spec.task.container.image);
            stored.labels.extend(
                spec.labels.get(IMAGE_LABEL).map(|image| (IMAGE_LABEL.to_owned(), image.clone())),
            );
        }
    }
    let content = content.and_then(|content| serde_json::to_vec(&content).ok());
    StackDeployment {
        name: name.to_owned(),
        planned_at: state.version(),
        services,
        retired_networks: state
            .stacks()
            .get(name)
            .map(|stack| stack.retired_networks.clone())
            .unwrap_or_default(),
        content: content
            .filter(|json| json.len() <= limits::STACK_REVISION_BYTES)
            .unwrap_or_default()
            .into(),
        ..StackDeployment::default()
    }
}

/// Applies a deployment's services in one log entry, without a revision. A stack of
/// `docker stack deploy` then keeps Swarm's life cycle.
pub(super) async fn update_services(
    control: &Control,
    deployment: StackDeployment,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    // Each command of an entry is accepted on its own, so all are checked first.
    state.after_deployment(&deployment).map_err(|refusal| refusal.2)?;
    let mut commands = Vec::new();
    for (id, spec) in deployment.services {
        let removed = || ControlError::NotFound { kind: "service", name: spec.name.clone() };
        let version = state.service(id).ok_or_else(removed)?.version;
        commands.push(Command::UpdateService { id, version, spec: Box::new(spec) });
    }
    control.cluster.change_all(commands).await
}

/// The service with the current image of `written`, or else of its own tag; `None` if it has that.
async fn updated(
    control: &Control,
    service: &Service,
    written: Option<&String>,
) -> Result<Option<(ServiceId, ServiceSpec)>, ControlError> {
    let mut spec = service.spec.clone();
    if let Some(written) = written {
        let name =
            written.parse::<ImageName>().map_err(|error| ControlError::invalid(&error))?.familiar();
        let digest =
            Some(resolve::of(control, written, resolve::login_for(control, &spec)).await?.digest);
        Arc::make_mut(&mut spec.task).container.image = ImageReference { name, digest };
        spec.labels.insert(IMAGE_LABEL.to_owned(), written.clone());
    } else {
        let (update, latest) = compare(control, service).await;
        match update.state {
            ImageState::Outdated => Arc::make_mut(&mut spec.task).container.image.digest = latest,
            ImageState::Current | ImageState::Pinned => {}
            ImageState::Unknown => {
                return Err(ControlError::Conflict(format!(
                    "failed to look up {} in its registry: try again later, or use --service to update only services of another release",
                    update.image
                )));
            }
        }
    }
    Ok((spec.task != service.spec.task).then_some((service.id, spec)))
}
