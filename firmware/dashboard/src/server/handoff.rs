//! Sends browsers from the web ports to the dashboard's own port.
//!
//! A workload can take port 443 over, and with it that origin's local storage and saved passwords.
//! Scripts keep nothing in an origin, so they can still use every route here.

use axum::{
    extract::Request,
    http::{StatusCode, header},
    middleware::Next,
    response::{Html, IntoResponse, Response},
};
use bramble_api::ApiError;
use bramble_cluster::DASHBOARD_PORT;
use bramble_control::ControlError;

use crate::{files, html, origin};

/// Marks a request that arrived on a port that a workload can take over.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WebPort;

/// Responds with a page rather than a redirect, so that a script can end an earlier session.
pub(crate) async fn intercept(request: Request, next: Next) -> Response {
    if request.extensions().get::<WebPort>().is_none() {
        return next.run(request).await;
    }
    let headers = request.headers();
    let url = format!("https://{}:{DASHBOARD_PORT}/", origin::host(headers));
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    match request.uri().path() {
        "/" if accept.is_some_and(|types| types.contains("text/html")) => {
            Html(html::handoff(&url)).into_response()
        }
        "/main.js" => files::respond("/handoff.js", headers),
        "/sign-in" if headers.contains_key(header::ORIGIN) => {
            let (status, message) = (StatusCode::FORBIDDEN, format!("sign in at {url}"));
            ApiError::from(ControlError::Refused { status, message }).into_response()
        }
        _ => next.run(request).await,
    }
}
