//! `/bramble/live`: the live view, as lines of JSON.

use std::{convert::Infallible, sync::Arc};

use axum::{body::Body, extract::State, http::header, response::IntoResponse, routing::get};
use bramble_control::{Control, live};
use futures_util::StreamExt;

use crate::routes::{Answerer, Routes};

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::Leader).read("/bramble/live", get(follow))
}

async fn follow(State(control): State<Arc<Control>>) -> impl IntoResponse {
    let lines = live::follow(&control).map(Ok::<_, Infallible>);
    ([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines))
}

#[cfg(test)]
mod tests;
