//! The VPN for access from outside the home.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
    routing::{delete, get, post, put},
};
use bramble_api_types::vpn::{NewVpnDevice, VpnProfile, VpnSettings, VpnStatus};
use bramble_control::{Control, vpn};

use crate::{
    body::JsonBody,
    error::ApiError,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/vpn", get(status))
        .change("/bramble/vpn", put(enable).delete(disable))
        .change("/bramble/vpn/devices", post(add_device))
        .change("/bramble/vpn/devices/{name}", delete(remove_device))
}

async fn status(State(control): State<Arc<Control>>) -> Result<Json<VpnStatus>, ApiError> {
    Ok(Json(vpn::status(&control)?))
}

async fn enable(
    State(control): State<Arc<Control>>,
    JsonBody(settings): JsonBody<VpnSettings>,
) -> Result<StatusCode, ApiError> {
    vpn::enable(&control, &settings.endpoint).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn disable(State(control): State<Arc<Control>>) -> Result<StatusCode, ApiError> {
    vpn::disable(&control).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn add_device(
    State(control): State<Arc<Control>>,
    JsonBody(device): JsonBody<NewVpnDevice>,
) -> Result<Json<VpnProfile>, ApiError> {
    Ok(Json(vpn::add_device(&control, &device.name).await?))
}

async fn remove_device(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    vpn::remove_device(&control, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}
