//! `/services`: what people want to run.

pub(crate) mod data;
pub(crate) mod written;

mod request;

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, StatusCode, header},
    response::IntoResponse,
    routing::{delete, get, post},
};
use bramble_api_types::{
    json::InvalidField,
    service::{Service, ServiceCreated, ServiceStatus},
};
use bramble_cluster::{Applied, ClusterState, Command, Content, Kind, Rejection, ServiceId};
use serde_json::{Value, json};

use crate::{
    api::Api,
    body,
    error::ApiError,
    filters::Filters,
    images::{credentials, meaning},
    leader, lookup,
    parameters::{Parameters, flag, parameter, version},
    random::random,
    routes::{Answerer, Routes},
};

const FILTERS: [&str; 5] = ["id", "label", "mode", "name", "runtime"];

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::Leader)
        .read("/services", get(list))
        .change("/services/create", post(create))
        .read("/services/{id}", get(inspect))
        .change("/services/{id}", delete(remove))
        .change("/services/{id}/update", post(update))
        .read("/bramble/services/{id}/data", get(data_sources))
}

async fn list(
    State(api): State<Arc<Api>>,
    parameters: Parameters,
) -> Result<impl IntoResponse, ApiError> {
    let filters = Filters::parse(parameter(&parameters, "filters"), &FILTERS)?;
    filters.check_words("mode", &["replicated", "global", "replicated-job", "global-job"])?;
    leader::has_one(&api)?;
    let has_status = flag(&parameters, "status");
    let state = api.cluster.state();
    let mut list = vec![b'['];
    for service in state.services().values().filter(|service| is_admitted(&filters, service)) {
        if list.len() > 1 {
            list.push(b',');
        }
        write(&api, &state, service, has_status, &mut list)
            .map_err(|error| ApiError::internal(&error))?;
    }
    list.push(b']');
    api.cluster.written.forget_lost(&state);
    Ok(([(header::CONTENT_TYPE, "application/json")], list))
}

/// Writes a service into a list. What its tasks do changes often, and so does what a job says of them.
fn write(
    api: &Api,
    state: &ClusterState,
    service: &Arc<bramble_cluster::Service>,
    has_status: bool,
    list: &mut Vec<u8>,
) -> serde_json::Result<()> {
    let anew = || serde_json::to_vec(&Service::from_cluster(state, service));
    let written = match service.spec.mode.is_job() {
        true => anew()?.into(),
        false => api.cluster.written.of(service, anew)?,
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

fn is_admitted(filters: &Filters, service: &bramble_cluster::Service) -> bool {
    filters.admits("id", |value| lookup::begins(service.id, value))
        && filters.admits("name", |value| service.spec.name.starts_with(value))
        && filters.admits("mode", |value| value == service.spec.mode.name())
        && filters.admits("runtime", |value| value == "container")
        && filters.admits_labels("label", &service.spec.labels)
}

async fn inspect(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
) -> Result<Json<Service>, ApiError> {
    let state = api.cluster.state();
    Ok(Json(Service::from_cluster(&state, lookup::service(&state, &id)?)))
}

/// The volumes and paths in which a service keeps node-local data.
async fn data_sources(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
) -> Result<Json<Vec<String>>, ApiError> {
    let state = api.cluster.state();
    let mounts = data::mounts(&lookup::service(&state, &id)?.spec);
    Ok(Json(
        mounts.filter(|it| data::holds_data(it)).map(|it| data::source_of(it).into()).collect(),
    ))
}

async fn create(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<ServiceCreated>), ApiError> {
    let request = body::json(&headers, body).await?;
    let id = ServiceId::from_random(u128::from_le_bytes(random()?));
    let (mut spec, mut warnings) = request::translate(request, None)?;
    if spec.name.is_empty() {
        // Docker makes a name up as well; this one tells which service it is.
        spec.name = format!("service-{:.8}", id.to_string());
    }
    spec.registry_login = login(&headers).unwrap_or_default();
    warnings.extend(meaning::pin(&api, &mut spec, None).await?);
    let state = api.cluster.state();
    if let Some(other) = state.service_by_name(&spec.name) {
        let (kind, id) = (Kind::Service, other.id.to_string());
        return Err(Rejection::NameTaken { kind, name: spec.name, id }.into());
    }
    data::protect(&api, &mut spec, None).await?;
    let command = Command::CreateService { id, spec: request::settle(&state, spec, None)? };
    let id = match api.cluster.change(command).await? {
        Applied::ServiceCreated(id) => id,
        Applied::Done | Applied::Unchanged => id,
    };
    Ok((StatusCode::CREATED, Json(ServiceCreated { id: id.to_string(), warnings })))
}

async fn update(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Value>, ApiError> {
    let version = version(&parameters)?;
    let request = body::json(&headers, body).await?;
    let state = api.cluster.state();
    let service = lookup::service(&state, &id)?;
    let name = &service.spec.name;
    let (command, warnings) = match parameter(&parameters, "rollback") {
        Some("previous") if service.previous_spec.is_none() => {
            let message = format!(
                "service {name} has no previous specification to roll back to: it was never \
                 updated"
            );
            return Err(ApiError::BadRequest(message));
        }
        Some("previous") => {
            let message = "manually requested rollback".to_owned();
            (Command::RollbackService { id: service.id, version, message }, Vec::new())
        }
        // Docker client 29 sends `none` with every ordinary update.
        None | Some("" | "none") => {
            let (mut spec, mut warnings) = request::translate(request, Some(&service.spec))?;
            if spec.name != *name {
                let reason = format!("a service cannot be renamed: its name is `{name}`");
                return Err(InvalidField::new("Name", reason).into());
            }
            // Who pulls is who did, unless it is said anew.
            let known = match (parameter(&parameters, "registryAuthFrom"), &service.previous_spec) {
                (Some("previous-spec"), Some(previous)) => &previous.registry_login,
                _ => &service.spec.registry_login,
            };
            spec.registry_login = login(&headers).unwrap_or_else(|| known.clone());
            warnings.extend(meaning::pin(&api, &mut spec, Some(&service.spec)).await?);
            data::protect(&api, &mut spec, Some(&service.spec)).await?;
            let spec = request::settle(&state, spec, Some(&service.spec))?;
            (Command::UpdateService { id: service.id, version, spec }, warnings)
        }
        Some(other) => {
            let message = format!("invalid rollback `{other}`: expected `previous` or `none`");
            return Err(ApiError::BadRequest(message));
        }
    };
    api.cluster.change(command).await?;
    Ok(Json(json!({"Warnings": warnings})))
}

/// What a request says of who pulls the image.
fn login(headers: &HeaderMap) -> Option<Content> {
    credentials::of_request(headers).map(|credentials| credentials.write().into())
}

async fn remove(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
) -> Result<StatusCode, ApiError> {
    let id = lookup::service(&api.cluster.state(), &id)?.id;
    api.cluster.change(Command::RemoveService { id }).await?;
    Ok(StatusCode::OK)
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod translation;
