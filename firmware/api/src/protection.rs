//! The protection of applications.

use std::{collections::BTreeSet, sync::Arc};

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
    routing::{get, post},
};
use bramble_api_types::protection::{
    BackupSettings, KeyChange, KeyRequest, ProtectRequest, ProtectionPlan, ProtectionStatus,
};
use bramble_control::{
    Control,
    protection::{
        self, encryption,
        untracked::{self, Freshness},
    },
};

use crate::{
    body::JsonBody,
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/protection", get(status))
        .change("/bramble/protection", post(enable_backups).delete(disable_backups))
        .change("/bramble/protection/encryption", post(encrypt).delete(end_encryption))
        .change("/bramble/protection/keys", post(unlock))
        .read("/bramble/stacks/{name}/protection-plan", post(protect::<true>))
        .change("/bramble/stacks/{name}/protection", post(protect::<false>).delete(unprotect))
        .change("/bramble/stacks/{name}/failover", post(test_failover))
        .and_on(Target::Local)
        .change(untracked::ROUTE, post(untracked_data))
}

async fn untracked_data(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    JsonBody(paths): JsonBody<BTreeSet<String>>,
) -> Json<untracked::Report> {
    let freshness = if parameters.flag("recent") { Freshness::Recent } else { Freshness::Current };
    Json(untracked::report(&control, paths, freshness).await)
}

async fn status(State(control): State<Arc<Control>>) -> Result<Json<ProtectionStatus>, ApiError> {
    Ok(Json(protection::status(&control).await?))
}

async fn enable_backups(
    State(control): State<Arc<Control>>,
    JsonBody(settings): JsonBody<BackupSettings>,
) -> Result<StatusCode, ApiError> {
    protection::set_default(&control, Some(settings)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn disable_backups(State(control): State<Arc<Control>>) -> Result<StatusCode, ApiError> {
    protection::set_default(&control, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn encrypt(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<KeyRequest>,
) -> Result<Json<KeyChange>, ApiError> {
    Ok(Json(encryption::encrypt(&control, Some(request)).await?))
}

async fn end_encryption(State(control): State<Arc<Control>>) -> Result<StatusCode, ApiError> {
    encryption::encrypt(&control, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn unlock(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<KeyRequest>,
) -> Result<Json<KeyChange>, ApiError> {
    Ok(Json(encryption::unlock(&control, request).await?))
}

async fn protect<const IS_DRY_RUN: bool>(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<ProtectRequest>,
) -> Result<Json<ProtectionPlan>, ApiError> {
    Ok(Json(protection::protect(&control, name, request, IS_DRY_RUN).await?))
}

async fn unprotect(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    protection::unprotect(&control, name).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn test_failover(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    protection::test_failover(&control, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}
