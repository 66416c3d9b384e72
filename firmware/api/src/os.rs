//! `/bramble/os` and `/bramble/power`: OS and power control for this node or the one in `?node=`.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::StatusCode,
    response::Response,
    routing::{get, post},
};
use bramble_api_types::os::{OsStatus, OsUpdates, RolloutRequest, RolloutStatus};
use bramble_cluster::{Feature, OsRolloutCommand};
use bramble_control::{
    Control, ControlError, operating_system::Power, os, os_rollout::OsRollouts,
    transfers::async_reader,
};

use crate::{
    body::JsonBody,
    error::ApiError,
    routes::{Routes, Target},
    streams,
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::NamedNode)
        .read("/bramble/os", get(status))
        .change("/bramble/os", post(install))
        .change("/bramble/os/try", post(start_trial_boot))
        .change("/bramble/os/commit", post(commit))
        .change("/bramble/power/reboot", post(reboot))
        .change("/bramble/power/off", post(power_off))
        .and_on(Target::Leader)
        .read("/bramble/os/updates", get(updates))
        .change("/bramble/os/updates/check", post(check))
        .read("/bramble/os/offers", get(offers))
        .change("/bramble/os/offers/{id}/stage", post(stage_offer))
        .read("/bramble/os/rollout", get(rollout))
        .change("/bramble/os/rollout", post(start_rollout))
        .change("/bramble/os/rollout/cancel", post(cancel_rollout))
}

/// `GET /bramble/os`
async fn status(State(control): State<Arc<Control>>) -> Json<OsStatus> {
    Json(control.system.status().await)
}

/// `POST /bramble/os`: writes an update to the inactive slot, and streams the progress.
async fn install(State(control): State<Arc<Control>>, body: Body) -> Result<Response, ApiError> {
    Ok(streams::progress(os::install(&control, Box::new(async_reader(body))).await?))
}

/// `POST /bramble/os/try`: reboots into the slot that an update was written to.
async fn start_trial_boot(State(control): State<Arc<Control>>) -> Result<StatusCode, ApiError> {
    control.system.start_trial_boot().await?;
    Ok(StatusCode::ACCEPTED)
}

/// `POST /bramble/os/commit`: commits a trial boot without waiting for it to prove healthy.
async fn commit(State(control): State<Arc<Control>>) -> Result<StatusCode, ApiError> {
    control.system.commit().await?;
    Ok(StatusCode::OK)
}

/// `GET /bramble/os/updates`
async fn updates(State(control): State<Arc<Control>>) -> Json<OsUpdates> {
    Json(os::updates::status(&control))
}

/// `POST /bramble/os/updates/check`
async fn check(State(control): State<Arc<Control>>) -> Json<OsUpdates> {
    Json(os::updates::check(&control).await)
}

/// `GET /bramble/os/offers`: the offered version by node ID.
async fn offers(State(control): State<Arc<Control>>) -> Json<BTreeMap<String, String>> {
    let versions = control.os_offer.borrow().versions();
    Json(versions.into_iter().map(|(node, version)| (node.to_string(), version)).collect())
}

/// `POST /bramble/os/offers/{id}/stage`
async fn stage_offer(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Response, ApiError> {
    Ok(streams::progress(os::updates::start_staging(control, &id).await?))
}

/// `GET /bramble/os/rollout`
async fn rollout(State(control): State<Arc<Control>>) -> Json<RolloutStatus> {
    Json(RolloutStatus {
        is_replicated: control.cluster.state().supports(Feature::OsRollouts),
        rollout: OsRollouts(&control.cluster).latest().as_ref().map(Into::into),
    })
}

/// `POST /bramble/os/rollout`
async fn start_rollout(
    State(control): State<Arc<Control>>,
    JsonBody(RolloutRequest { version: target, nodes }): JsonBody<RolloutRequest>,
) -> Result<Json<RolloutStatus>, ApiError> {
    let state = control.cluster.state();
    let member = |id: &String| {
        let node = id.parse().ok().filter(|id| state.member(*id).is_some());
        node.ok_or_else(|| {
            ControlError::BadRequest(format!("invalid node `{id}`: expected a member's ID"))
        })
    };
    let nodes = nodes.iter().map(member).collect::<Result<_, _>>()?;
    OsRollouts(&control.cluster).submit(OsRolloutCommand::Start { target, nodes }).await?;
    Ok(rollout(State(control)).await)
}

/// `POST /bramble/os/rollout/cancel`
async fn cancel_rollout(
    State(control): State<Arc<Control>>,
) -> Result<Json<RolloutStatus>, ApiError> {
    OsRollouts(&control.cluster).submit(OsRolloutCommand::Cancel).await?;
    Ok(rollout(State(control)).await)
}

/// `POST /bramble/power/reboot`
async fn reboot(State(control): State<Arc<Control>>) -> Result<StatusCode, ApiError> {
    control.system.shut_down(Power::Reboot)?;
    Ok(StatusCode::ACCEPTED)
}

/// `POST /bramble/power/off`
async fn power_off(State(control): State<Arc<Control>>) -> Result<StatusCode, ApiError> {
    control.system.shut_down(Power::Off)?;
    Ok(StatusCode::ACCEPTED)
}

#[cfg(test)]
mod tests;
