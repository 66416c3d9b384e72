//! `/secrets` and `/configs`: what containers get as files. What is in a secret, no answer says.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    routing::{delete, get, post},
};
use bramble_api_types::document::{Comparison, Document, DocumentCreated, DocumentSpec};
use bramble_cluster::{Command, DocumentId, DocumentKind};

use crate::{
    api::Api,
    body,
    error::ApiError,
    filters::Filters,
    lookup,
    parameters::{Parameters, parameter, version},
    random::random,
    routes::{Answerer, Routes},
};

const FILTERS: [&str; 4] = ["id", "label", "name", "names"];

pub(crate) fn routes() -> Routes {
    use DocumentKind::{Config, Secret};
    Routes::answered_by(Answerer::Leader)
        .read("/secrets", get(|api, parameters| list(Secret, api, parameters)))
        .change("/secrets/create", post(|api, head, body| create(Secret, api, head, body)))
        .read("/secrets/{id}", get(|api, id| inspect(Secret, api, id)))
        .change("/secrets/{id}", delete(|api, id| remove(Secret, api, id)))
        .change(
            "/secrets/{id}/update",
            post(|api, id, parameters, head, body| {
                update(Secret, api, (id, parameters), head, body)
            }),
        )
        .change("/bramble/secrets/{id}/compare", post(compare))
        .read("/configs", get(|api, parameters| list(Config, api, parameters)))
        .change("/configs/create", post(|api, head, body| create(Config, api, head, body)))
        .read("/configs/{id}", get(|api, id| inspect(Config, api, id)))
        .change("/configs/{id}", delete(|api, id| remove(Config, api, id)))
        .change(
            "/configs/{id}/update",
            post(|api, id, parameters, head, body| {
                update(Config, api, (id, parameters), head, body)
            }),
        )
}

async fn list(
    kind: DocumentKind,
    State(api): State<Arc<Api>>,
    parameters: Parameters,
) -> Result<Json<Vec<Document>>, ApiError> {
    let filters = Filters::parse(parameter(&parameters, "filters"), &FILTERS)?;
    let state = api.cluster.state();
    let documents = state.documents().values().filter(|document| {
        let name = &document.spec.name;
        document.spec.kind == kind
            && filters.admits("id", |value| lookup::begins(document.id, value))
            && filters.admits("name", |value| name.contains(value))
            && filters.admits("names", |value| name.starts_with(value))
            && filters.admits_labels("label", &document.spec.labels)
    });
    Ok(Json(documents.map(|document| Document::from_cluster(document)).collect()))
}

async fn inspect(
    kind: DocumentKind,
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
) -> Result<Json<Document>, ApiError> {
    let state = api.cluster.state();
    Ok(Json(Document::from_cluster(lookup::document(&state, kind, &id)?)))
}

async fn create(
    kind: DocumentKind,
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<DocumentCreated>), ApiError> {
    let spec: DocumentSpec = body::read(body::json(&headers, body).await?)?;
    let spec = Box::new(spec.into_cluster(kind, None)?);
    let id = DocumentId::from_random(u128::from_le_bytes(random()?));
    api.cluster.change(Command::CreateDocument { id, spec }).await?;
    Ok((StatusCode::CREATED, Json(DocumentCreated { id: id.to_string() })))
}

/// Docker changes labels alone; here what is in it may change, too, and the services that use it get it.
async fn update(
    kind: DocumentKind,
    State(api): State<Arc<Api>>,
    (Path(id), parameters): (Path<String>, Parameters),
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let version = version(&parameters)?;
    let spec: DocumentSpec = body::read(body::json(&headers, body).await?)?;
    let state = api.cluster.state();
    let document = lookup::document(&state, kind, &id)?;
    if spec.name != document.spec.name {
        let message = "rpc error: code = InvalidArgument desc = only updates to Labels are allowed";
        return Err(ApiError::BadRequest(message.to_owned()));
    }
    let spec = Box::new(spec.into_cluster(kind, Some(&document.spec))?);
    api.cluster.change(Command::UpdateDocument { id: document.id, version, spec }).await?;
    Ok(StatusCode::OK)
}

/// `POST /bramble/secrets/{id}/compare`: whether a secret has what is sent in it, so that a plan can say
/// what would change. Who may ask could mount the secret as well.
async fn compare(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Comparison>, ApiError> {
    let spec: DocumentSpec = body::read(body::json(&headers, body).await?)?;
    let state = api.cluster.state();
    let secret = lookup::document(&state, DocumentKind::Secret, &id)?;
    let asked = spec.into_cluster(DocumentKind::Secret, None)?;
    Ok(Json(Comparison { is_same: asked.content == secret.spec.content }))
}

async fn remove(
    kind: DocumentKind,
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let id = lookup::document(&api.cluster.state(), kind, &name)?.id;
    api.cluster.change(Command::RemoveDocument { id }).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests;
