//! The router of a node.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    http::{HeaderValue, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use bramble_control::{Control, peer::READ_ONLY};

use crate::{
    absent, acme, admin, admission, apps, backups, build, certificate, cluster_backup, containers,
    credential, diagnostics, disks, events, exec, images, ingress, live, logs, metrics, networks,
    nodes, notifications, operations, os, overview, prefix::API_VERSION, protection, redaction,
    registries, rehearsal, routes::Routes, secrets_and_configs, services, settings, stacks, swarm,
    system, tasks, trace, trash, usage, volumes, why,
};

/// Every resource that has routes.
const RESOURCES: &[fn() -> Routes] = &[
    credential::routes,
    acme::routes,
    apps::routes,
    crate::shared_folders::routes,
    crate::vpn::routes,
    build::routes,
    certificate::routes,
    containers::routes,
    diagnostics::routes,
    disks::routes,
    secrets_and_configs::routes,
    events::routes,
    exec::routes,
    images::routes,
    ingress::routes,
    live::routes,
    logs::routes,
    metrics::routes,
    networks::routes,
    nodes::routes,
    notifications::routes,
    os::routes,
    overview::routes,
    admin::routes,
    protection::routes,
    redaction::routes,
    registries::routes,
    rehearsal::routes,
    services::routes,
    settings::routes,
    stacks::routes,
    swarm::routes,
    system::routes,
    tasks::routes,
    trace::routes,
    trash::routes,
    usage::routes,
    volumes::routes,
    backups::routes,
    operations::routes,
    cluster_backup::routes,
    why::routes,
];

/// The whole API of a node. `extra` adds the routes of other crates.
pub fn router(control: Arc<Control>, extra: &[fn() -> Routes]) -> Router {
    admission::guarded_router(&control, &[RESOURCES, extra].concat())
        .fallback(absent::unknown)
        .method_not_allowed_fallback(absent::unknown)
        .layer(middleware::from_fn_with_state(Arc::clone(&control), finish_response))
        .with_state(control)
}

/// Adds Docker's headers to every response, and redacts it for read-only credentials.
async fn finish_response(
    State(control): State<Arc<Control>>,
    request: Request,
    next: Next,
) -> Response {
    let is_read_only = request.headers().contains_key(READ_ONLY);
    let mut response = next.run(request).await;
    if is_read_only {
        // Boxed, so that the futures of other requests stay small.
        response = Box::pin(redaction::redact(control, response)).await.into_response();
    }
    let headers = response.headers_mut();
    headers.insert("Api-Version", HeaderValue::from_static(API_VERSION));
    headers.insert("Docker-Experimental", HeaderValue::from_static("false"));
    headers.insert("Ostype", HeaderValue::from_static("linux"));
    headers.insert(header::SERVER, HeaderValue::from_static("Bramble"));
    response
}

#[cfg(test)]
mod tests;
