//! `/bramble/why`: explains a service, a task or a node. `/bramble/problems` lists the problems.

use std::sync::Arc;

use axum::{Json, extract::State, routing::get};
use bramble_api_types::{problem::ProblemList, why::Why};
use bramble_control::{Control, health, why};

use crate::{
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/why", get(explain))
        .and_on(Target::LeaderIfReachable)
        .read("/bramble/problems", get(problems))
}

async fn problems(State(control): State<Arc<Control>>) -> Json<ProblemList> {
    Json(ProblemList { problems: health::list(&control).await })
}

/// `GET /bramble/why[?of=SERVICE|TASK|NODE][&backups=1]`
async fn explain(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Why>, ApiError> {
    Ok(Json(match parameters.non_empty("of") {
        Some(name) => {
            let mut why = why::explain(&control, name).await?;
            if parameters.flag("backups") {
                why.facts.extend(why::backup_facts(&control, name).await?);
            }
            why
        }
        None => why::explain_cluster(&control).await,
    }))
}

#[cfg(test)]
mod tests;
