//! Services.

pub mod data;
pub mod edit;
mod preflight;
mod replicated_mounts;
pub(crate) mod request;

use std::sync::Arc;

use bramble_api_types::{
    InvalidField,
    service::{Service, ServiceCreated, ServiceSpec, ServiceStatus, spelling},
    submitted::Submitted,
};
use bramble_cluster::{
    Applied, Command, Kind, Rejection, ServiceId, Version, ingress::PROXY_SERVICE,
};
use bramble_images::Credentials;

use crate::{
    Control, ControlError, apps::retained, filters::Filters, images::resolve, ingress, leader,
    lookup, peer::Call, random::random,
};

/// The registry credentials with which the tasks of an updated service pull.
#[derive(Debug)]
pub enum RegistryAuth {
    /// The credentials of the current specification.
    Current,
    /// The credentials of the previous specification, if there is one.
    Previous,
    /// New credentials.
    New(Credentials),
}

/// Whether a service passes the filters of a list.
pub fn matches(filters: &Filters, service: &bramble_cluster::Service) -> bool {
    filters.accepts("id", |value| lookup::has_prefix(service.id, value))
        && filters.accepts("name", |value| service.spec.name.starts_with(value))
        && filters.accepts("mode", |value| value == service.spec.mode.name())
        && filters.accepts("runtime", |value| value == "container")
        && filters.matches_labels("label", &service.spec.labels)
}

/// Lists services with their task counts, from any node.
pub async fn list(control: &Control, filters: &Filters) -> Result<Vec<Service>, ControlError> {
    let call = Call::get(format!("/services?status=true&{}", filters.to_query()));
    leader::run_unlocked(control, call, async {
        leader::require_quorum(control)?;
        let state = control.cluster.state();
        let services = state.services().values().filter(|service| matches(filters, service));
        let services = services.map(|service| Service {
            service_status: Some(ServiceStatus::of(&state, service)),
            ..Service::from_cluster(&state, service)
        });
        Ok(services.collect())
    })
    .await
}

/// Creates a service.
pub async fn create(
    control: &Control,
    spec: Submitted<ServiceSpec>,
    credentials: Option<Credentials>,
) -> Result<ServiceCreated, ControlError> {
    let id = ServiceId::from_random(u128::from_le_bytes(random()?));
    let sent = spec.value.clone();
    let (mut spec, mut warnings) = request::translate(&control.cluster.state(), spec, None)?;
    spelling::record(&sent, &mut spec);
    if spec.name.is_empty() {
        spec.name = format!("service-{:.8}", id.to_string());
    }
    spec.registry_login = credentials.map(|it| it.write().into()).unwrap_or_default();
    warnings.extend(resolve::pin(control, &mut spec, None).await?);
    let state = control.cluster.state();
    if let Some(other) = state.service_by_name(&spec.name) {
        let (kind, id) = (Kind::Service, other.id.to_string());
        return Err(Rejection::NameTaken { kind, name: spec.name, id }.into());
    }
    data::protect(control, &mut spec, None).await?;
    warnings.extend(data::writer_warnings(&state, &spec));
    let spec = request::pin(&state, spec, None)?;
    ingress::admit(control, id, &spec).await?;
    let command = Command::CreateService { id, spec };
    let id = match control.cluster.change(command).await? {
        Applied::ServiceCreated(id) => id,
        Applied::Done | Applied::Unchanged => id,
    };
    Ok(ServiceCreated { id: id.to_string(), warnings })
}

/// Replaces the specification of a service, and returns warnings for the user.
pub async fn update(
    control: &Control,
    name: &str,
    version: Version,
    mut spec: Submitted<ServiceSpec>,
    auth: RegistryAuth,
) -> Result<Vec<String>, ControlError> {
    let state = control.cluster.state();
    let service = lookup::service(&state, name)?;
    let sent = spec.value.clone();
    spelling::keep_unchanged_image(&mut spec.value, &service.spec);
    let (mut spec, mut warnings) = request::translate(&state, spec, Some(&service.spec))?;
    spelling::record(&sent, &mut spec);
    if spec.name != service.spec.name {
        let reason = format!("a service cannot be renamed: its name is `{}`", service.spec.name);
        return Err(InvalidField::new("Name", reason).into());
    }
    spec.registry_login = match (auth, &service.previous_spec) {
        (RegistryAuth::New(credentials), _) => credentials.write().into(),
        (RegistryAuth::Previous, Some(previous)) => request::stored_login(&spec, Some(previous)),
        _ => request::stored_login(&spec, Some(&service.spec)),
    };
    warnings.extend(resolve::pin(control, &mut spec, Some(&service.spec)).await?);
    if service.id == PROXY_SERVICE {
        let (id, spec) = (service.id, proxy_update(&service.spec, &spec)?);
        let command = |version| Command::UpdateService { id, version, spec: spec.clone() };
        change(control, id, version, command).await?;
        let note = "is managed by the cluster: only a restart or a newer image is applied";
        return Ok(vec![format!("{} {note}", spec.name)]);
    }
    data::protect(control, &mut spec, Some(&service.spec)).await?;
    warnings.extend(data::writer_warnings(&state, &spec));
    warnings.extend(edit::stopped_warning(service));
    let spec = request::pin(&state, spec, Some(&service.spec))?;
    ingress::admit(control, service.id, &spec).await?;
    let command = |version| Command::UpdateService { id: service.id, version, spec: spec.clone() };
    change(control, service.id, version, command).await?;
    Ok(warnings)
}

/// The ingress proxy can be restarted, and pinned to another digest of its image.
fn proxy_update(
    current: &bramble_cluster::ServiceSpec,
    requested: &bramble_cluster::ServiceSpec,
) -> Result<Box<bramble_cluster::ServiceSpec>, ControlError> {
    let mut spec = Box::new(current.clone());
    let (task, image) = (Arc::make_mut(&mut spec.task), &requested.task.container.image);
    task.force_update = requested.task.force_update;
    if task.container.image.name == image.name {
        task.container.image.digest = image.digest;
    }
    let is_edited = ServiceSpec::from_cluster(requested) != ServiceSpec::from_cluster(current);
    if is_edited && *spec == *current { Err(ingress::managed(&current.name)) } else { Ok(spec) }
}

/// Returns a service to its previous specification.
pub async fn roll_back(
    control: &Control,
    name: &str,
    version: Version,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let service = lookup::service(&state, name)?;
    if service.previous_spec.is_none() {
        return Err(ControlError::BadRequest(format!(
            "service {} has no previous specification to roll back to: it was never updated",
            service.spec.name
        )));
    }
    let (id, message) = (service.id, "manually requested rollback");
    let command = |version| Command::RollbackService {
        id,
        version,
        message: message.to_owned(),
        reason: None,
    };
    change(control, id, version, command).await
}

/// Proposes a change to a service that a client read at version `read`. The status of a rolling
/// update also advances the version, but that is not a conflict between clients.
async fn change(
    control: &Control,
    id: ServiceId,
    read: Version,
    command: impl Fn(Version) -> Command,
) -> Result<(), ControlError> {
    let equivalent = || match control.cluster.state().service(id) {
        Some(service) if has_same_spec_since(service, read) => service.version,
        _ => read,
    };
    loop {
        let version = equivalent();
        match control.cluster.change(command(version)).await {
            Err(ControlError::Conflict(_)) if equivalent() > version => {}
            result => return result.map(drop),
        }
    }
}

/// Only a change that replaced the tasks records its version, so this is false after any other.
fn has_same_spec_since(service: &bramble_cluster::Service, version: Version) -> bool {
    service.previous_spec.as_ref().is_some_and(|previous| previous.task != service.spec.task)
        && (service.spec_version..=service.version).contains(&version)
}

/// Removes a service.
pub async fn remove(control: &Control, name: &str) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let service = lookup::service(&state, name)?;
    if service.id == PROXY_SERVICE && !state.routes().is_empty() {
        return Err(ingress::managed(name));
    }
    bramble_planner::shared_folders::check_removal(&state, service.id)
        .map_err(ControlError::Conflict)?;
    retained::save_files(control, &service.spec).await;
    control.cluster.change(Command::RemoveService { id: service.id }).await?;
    retained::prune_icons(control, &service.spec).await;
    Ok(())
}
