//! `/bramble/applicants`: boards without a key that want to join, and the owner's word that they may.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
    routing::{get, post},
};
use bramble_api_types::live as json;
use bramble_peering::Applicant;

use crate::{
    api::Api,
    error::ApiError,
    routes::{Answerer, Routes},
};

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::Leader)
        .read("/bramble/applicants", get(async |State(api): State<Arc<Api>>| Json(list(&api))))
        .change("/bramble/applicants/{name}/admit", post(admit))
}

/// Those who are no members by now.
fn waiting(api: &Api) -> impl Iterator<Item = Applicant> {
    let state = api.cluster.state();
    api.membership.applicants().into_iter().filter(move |it| state.node(it.node).is_none())
}

pub(crate) fn list(api: &Api) -> Vec<json::Applicant> {
    let shown = waiting(api).map(|it| json::Applicant {
        id: it.key.hex(),
        name: it.hostname,
        address: it.address.to_string(),
        is_admitted: it.has_consent,
    });
    shown.collect()
}

/// By its name, its address, or the digest of its key.
async fn admit(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let is_meant =
        |it: &Applicant| [&it.hostname, &it.address.to_string(), &it.key.hex()].contains(&&name);
    match waiting(&api).filter(is_meant).collect::<Vec<_>>().as_slice() {
        [one] if api.membership.consent(one.key) => {
            tracing::info!(name = one.hostname, address = %one.address, "the administrator approved a pending node");
            Ok(StatusCode::ACCEPTED)
        }
        [] | [_] => Err(ApiError::Missing(format!(
            "no pending node named {name}: list pending nodes with `bramble node admit`"
        ))),
        _ => Err(ApiError::Conflict(format!(
            "several pending nodes are named {name}: specify one by its address"
        ))),
    }
}
