//! `/services`.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode, header},
    response::IntoResponse,
    routing::{delete, get, post},
};
use bramble_api_types::service::ServiceUpdated;
use bramble_api_types::{
    container::{read_image, write_image},
    json::nanoseconds,
    service::{Service, ServiceCreated, ServiceSpec, ServiceStatus},
    submitted::Submitted,
};
use bramble_cluster::ClusterState;
use bramble_control::{
    Control, ControlError,
    containers::GRACE_PERIOD_DEFAULT,
    lookup,
    services::{self, RegistryAuth, data},
};
use serde_json::Value;

use crate::{
    body::{self, JsonBody},
    error::ApiError,
    images::credentials,
    parameters::Parameters,
    routes::{Routes, Target},
};

const FILTERS: [&str; 5] = ["id", "label", "mode", "name", "runtime"];

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/services", get(list))
        .change("/services/create", post(create))
        .read("/services/{id}", get(inspect))
        .change("/services/{id}", delete(remove))
        .change("/services/{id}/update", post(update))
        .read("/bramble/services/{id}/data", get(data_sources))
}

async fn list(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<impl IntoResponse, ApiError> {
    let filters = parameters.filters(&FILTERS)?;
    filters.check_values("mode", &["replicated", "global", "replicated-job", "global-job"])?;
    bramble_control::leader::require_quorum(&control)?;
    let has_status = parameters.flag("status");
    let state = control.cluster.state();
    let mut list = vec![b'['];
    for service in state.services().values().filter(|service| services::matches(&filters, service))
    {
        if list.len() > 1 {
            list.push(b',');
        }
        write(&control, &state, service, has_status, &mut list)
            .map_err(|error| ControlError::internal(&error))?;
    }
    list.push(b']');
    control.cluster.service_cache.evict_removed(&state);
    Ok(([(header::CONTENT_TYPE, "application/json")], list))
}

/// Appends a service to a list. Task counts and job status change frequently.
fn write(
    control: &Control,
    state: &ClusterState,
    service: &Arc<bramble_cluster::Service>,
    has_status: bool,
    list: &mut Vec<u8>,
) -> serde_json::Result<()> {
    let serialize = || serde_json::to_vec(&Service::from_cluster(state, service));
    let written = match service.spec.mode.is_job() {
        true => serialize()?.into(),
        false => control.cluster.service_cache.of(service, serialize)?,
    };
    let Some(fields) = written.strip_suffix(b"}").filter(|_| has_status) else {
        list.extend_from_slice(&written);
        return Ok(());
    };
    list.extend_from_slice(fields);
    list.extend_from_slice(b",\"ServiceStatus\":");
    serde_json::to_writer(&mut *list, &ServiceStatus::of(state, service))?;
    list.push(b'}');
    Ok(())
}

async fn inspect(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Json<Service>, ApiError> {
    let state = control.cluster.state();
    let mut service = Service::from_cluster(&state, lookup::service(&state, &id)?);
    if parameters.flag("insertDefaults") {
        // Other defaults are always shown, except the restart delay: it is an exponential backoff.
        let period = &mut service.spec.task_template.container_spec.stop_grace_period;
        period.get_or_insert_with(|| nanoseconds(GRACE_PERIOD_DEFAULT));
    }
    Ok(Json(service))
}

/// The volumes and paths in which a service keeps node-local data.
async fn data_sources(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<Vec<String>>, ApiError> {
    let state = control.cluster.state();
    Ok(Json(data::sources(&state, lookup::service(&state, &id)?)))
}

/// Adds an image's default tag, which scripts expect to read back. Ansible and the SDK that it uses
/// expect their own spelling instead, and would update the service on every run.
fn complete_image(headers: &HeaderMap, mut spec: Submitted<ServiceSpec>) -> Submitted<ServiceSpec> {
    let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    let compares =
        |agent: &str| agent.starts_with("docker-sdk-python") || agent.starts_with("ansible");
    let image = &mut spec.value.task_template.container_spec.image;
    if let Some(parsed) = read_image(image).ok().filter(|_| !agent.is_some_and(compares)) {
        *image = write_image(&parsed);
    }
    spec
}

async fn create(
    State(control): State<Arc<Control>>,
    headers: HeaderMap,
    JsonBody(spec): JsonBody<Submitted<ServiceSpec>>,
) -> Result<(StatusCode, Json<ServiceCreated>), ApiError> {
    let spec = complete_image(&headers, spec);
    let created = services::create(&control, spec, credentials::of_request(&headers)).await?;
    Ok((StatusCode::CREATED, Json(created)))
}

async fn update(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
    JsonBody(request): JsonBody<Value>,
) -> Result<Json<ServiceUpdated>, ApiError> {
    let version = parameters.version()?;
    let warnings = match parameters.get("rollback") {
        Some("previous") => {
            services::roll_back(&control, &id, version).await.map(|()| Vec::new())?
        }
        // Docker client 29 sends `none` with every ordinary update.
        None | Some("" | "none") => {
            let source = parameters.get("registryAuthFrom");
            let auth = match credentials::of_request(&headers) {
                Some(credentials) => RegistryAuth::New(credentials),
                None if source == Some("previous-spec") => RegistryAuth::Previous,
                None => RegistryAuth::Current,
            };
            let spec = complete_image(&headers, body::read(request)?);
            services::update(&control, &id, version, spec, auth).await?
        }
        Some(other) => {
            let message = format!("invalid rollback `{other}`: expected `previous` or `none`");
            return Err(ControlError::BadRequest(message).into());
        }
    };
    Ok(Json(ServiceUpdated { warnings }))
}

async fn remove(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<(), ApiError> {
    Ok(services::remove(&control, &id).await?)
}

#[cfg(test)]
mod round_trip;
#[cfg(test)]
mod tests;
