//! Routes for backup targets and backup coverage.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json,
    extract::State,
    http::StatusCode,
    routing::{get, post},
};
use bramble_control::{
    Control, ControlError,
    backups::{
        self,
        protection::{self, COVERAGE_ROUTE, Coverage, SOURCES_ROUTE},
    },
};
use bramble_storage::backup::SourceFacts;

use crate::{
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

pub(super) fn add_routes(routes: Routes) -> Routes {
    routes
        .and_on(Target::NamedNode)
        .change("/bramble/backups/targets/accept", post(accept))
        .and_on(Target::Local)
        .read(SOURCES_ROUTE, get(sources))
        .and_on(Target::Leader)
        .read(COVERAGE_ROUTE, get(coverage))
}

/// `POST /bramble/backups/targets/accept?location=[&node=]`
async fn accept(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let target = backups::location(parameters.text("location"))?;
    backups::local(&control).accept_target(&target).await.map_err(ControlError::from)?;
    Ok(StatusCode::NO_CONTENT)
}

async fn sources(State(control): State<Arc<Control>>) -> Json<BTreeMap<String, SourceFacts>> {
    Json(backups::local(&control).source_facts().await)
}

async fn coverage(State(control): State<Arc<Control>>) -> Json<Coverage> {
    Json(protection::coverage(&control.cluster.state()))
}
