//! `/bramble/ingress/acme` and `/bramble/ingress/ca`: the certificates of ingress routes.

use std::sync::Arc;

use axum::{
    Json,
    extract::State,
    routing::{get, post},
};
use bramble_api_types::acme::{
    AcmeStatus, AcmeUpdate, CertificateRequest, LocalCaStatus, LocalCaUpdate,
};
use bramble_control::{Control, acme, local_ca};

use crate::{
    body::JsonBody,
    error::ApiError,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/ingress/acme", get(status))
        .change("/bramble/ingress/acme", post(configure))
        .change("/bramble/ingress/acme/renew", post(renew))
        .change("/bramble/ingress/acme/remove", post(remove))
        .read(local_ca::ROUTE, get(ca_status))
        .change(local_ca::ROUTE, post(configure_ca))
        .change("/bramble/ingress/ca/remove", post(remove_ca))
}

/// `GET /bramble/ingress/ca`
async fn ca_status(State(control): State<Arc<Control>>) -> Json<LocalCaStatus> {
    Json(local_ca::status(&control.cluster.state()))
}

/// `POST /bramble/ingress/ca`
async fn configure_ca(
    State(control): State<Arc<Control>>,
    JsonBody(update): JsonBody<LocalCaUpdate>,
) -> Result<Json<LocalCaStatus>, ApiError> {
    local_ca::configure(&control.cluster, update).await?;
    Ok(ca_status(State(control)).await)
}

/// `POST /bramble/ingress/ca/remove`
async fn remove_ca(State(control): State<Arc<Control>>) -> Result<Json<LocalCaStatus>, ApiError> {
    local_ca::remove(&control.cluster).await?;
    Ok(ca_status(State(control)).await)
}

/// `GET /bramble/ingress/acme`
async fn status(State(control): State<Arc<Control>>) -> Json<AcmeStatus> {
    Json(acme::list(&control.cluster.state()))
}

/// `POST /bramble/ingress/acme`
async fn configure(
    State(control): State<Arc<Control>>,
    JsonBody(update): JsonBody<AcmeUpdate>,
) -> Result<Json<AcmeStatus>, ApiError> {
    acme::configure(&control.cluster, update).await?;
    Ok(status(State(control)).await)
}

/// `POST /bramble/ingress/acme/renew`
async fn renew(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<CertificateRequest>,
) -> Result<Json<AcmeStatus>, ApiError> {
    acme::renew(&control.cluster, &request.name).await?;
    Ok(status(State(control)).await)
}

/// `POST /bramble/ingress/acme/remove`
async fn remove(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<CertificateRequest>,
) -> Result<Json<AcmeStatus>, ApiError> {
    acme::remove(&control.cluster, &request.name).await?;
    Ok(status(State(control)).await)
}
