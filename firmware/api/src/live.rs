//! `/bramble/live`: the live view, as lines of JSON.

use std::sync::Arc;

use axum::{extract::State, response::IntoResponse, routing::get};
use bramble_control::{Control, live};

use crate::{
    routes::{Routes, Target},
    streams::{self, NDJSON},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader).read("/bramble/live", get(follow))
}

async fn follow(State(control): State<Arc<Control>>) -> impl IntoResponse {
    streams::respond(NDJSON, live::follow(&control))
}

#[cfg(test)]
mod tests;
