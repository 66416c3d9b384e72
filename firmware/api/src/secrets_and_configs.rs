//! `/secrets` and `/configs`.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
    routing::{delete, get, post},
};
use bramble_api_types::secret_or_config::{
    Comparison, SecretOrConfig, SecretOrConfigCreated, SecretOrConfigSpec,
};
use bramble_cluster::SecretOrConfigKind;
use bramble_control::{Control, lookup, secrets_and_configs};

use crate::{
    body::JsonBody,
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

const FILTERS: [&str; 4] = ["id", "label", "name", "names"];

pub(crate) fn routes() -> Routes {
    use SecretOrConfigKind::{Config, Secret};
    Routes::on(Target::Leader)
        .read("/secrets", get(|state, query| list(Secret, state, query)))
        .change("/secrets/create", post(|state, body| create(Secret, state, body)))
        .read("/secrets/{id}", get(|state, id| inspect(Secret, state, id)))
        .change("/secrets/{id}", delete(|state, id| remove(Secret, state, id)))
        .change(
            "/secrets/{id}/update",
            post(|state, id, query, body| update(Secret, state, id, query, body)),
        )
        .change("/bramble/secrets/{id}/compare", post(compare))
        .read("/configs", get(|state, query| list(Config, state, query)))
        .change("/configs/create", post(|state, body| create(Config, state, body)))
        .read("/configs/{id}", get(|state, id| inspect(Config, state, id)))
        .change("/configs/{id}", delete(|state, id| remove(Config, state, id)))
        .change(
            "/configs/{id}/update",
            post(|state, id, query, body| update(Config, state, id, query, body)),
        )
}

async fn list(
    kind: SecretOrConfigKind,
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Vec<SecretOrConfig>>, ApiError> {
    let filters = parameters.filters(&FILTERS)?;
    Ok(Json(secrets_and_configs::list(&control, kind, &filters)))
}

async fn inspect(
    kind: SecretOrConfigKind,
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<SecretOrConfig>, ApiError> {
    Ok(Json(SecretOrConfig::from_cluster(lookup::secret_or_config(
        &control.cluster.state(),
        kind,
        &id,
    )?)))
}

async fn create(
    kind: SecretOrConfigKind,
    State(control): State<Arc<Control>>,
    JsonBody(spec): JsonBody<SecretOrConfigSpec>,
) -> Result<(StatusCode, Json<SecretOrConfigCreated>), ApiError> {
    Ok((StatusCode::CREATED, Json(secrets_and_configs::create(&control, kind, spec).await?)))
}

async fn update(
    kind: SecretOrConfigKind,
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
    JsonBody(spec): JsonBody<SecretOrConfigSpec>,
) -> Result<(), ApiError> {
    Ok(secrets_and_configs::update(&control, kind, &id, parameters.version()?, spec).await?)
}

async fn compare(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    JsonBody(spec): JsonBody<SecretOrConfigSpec>,
) -> Result<Json<Comparison>, ApiError> {
    Ok(Json(secrets_and_configs::compare(&control, &id, spec)?))
}

async fn remove(
    kind: SecretOrConfigKind,
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<StatusCode, ApiError> {
    secrets_and_configs::remove(&control, kind, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests;
