//! `/_ping`, `/version` and `/info`: information about the engine.

mod json;

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::HeaderValue,
    response::{IntoResponse, Response},
    routing::get,
};
use bramble_api_types::system::{SwarmInfo, SystemInfo};
use bramble_control::{Control, lookup, membership::MembershipState, swarm};
use serde_json::Value;

use crate::{
    containers,
    error::ApiError,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Local)
        .read("/_ping", get(ping))
        .read("/version", get(version))
        .read("/info", get(info))
        .read("/plugins", get(plugins))
        .and_on(Target::Leader)
        .read("/bramble/swarm-info/{id}", get(swarm_info))
}

async fn ping(State(control): State<Arc<Control>>) -> Response {
    let swarm = match control.membership.state() {
        MembershipState::Member => "active/manager",
        MembershipState::Discovering => "pending",
        MembershipState::Standalone => "inactive",
    };
    let headers = [
        ("Swarm", HeaderValue::from_static(swarm)),
        // Only clients without buildx heed this, and `/build` has no BuildKit for them.
        ("Builder-Version", HeaderValue::from_static("1")),
        ("Cache-Control", HeaderValue::from_static("no-cache, no-store, must-revalidate")),
        ("Pragma", HeaderValue::from_static("no-cache")),
        ("Content-Type", HeaderValue::from_static("text/plain; charset=utf-8")),
    ];
    (headers, "OK").into_response()
}

async fn version(State(control): State<Arc<Control>>) -> Json<Value> {
    Json(json::version(&control.node.facts()))
}

/// Plugins are not supported, so the list is always empty.
async fn plugins() -> Json<Value> {
    Json(Value::Array(Vec::new()))
}

async fn info(State(control): State<Arc<Control>>) -> Json<Value> {
    let facts = control.node.facts();
    let (running, paused, stopped) = containers::count(&control);
    let description = &facts.description;
    let shared = SystemInfo {
        name: description.hostname.clone(),
        operating_system: format!("Bramble {}", description.engine_version),
        kernel_version: facts.kernel.clone(),
        architecture: facts.machine.clone(),
        cpus: description.resources.nano_cpus / 1_000_000_000,
        mem_total: description.resources.memory_bytes,
        docker_root_dir: facts.data_dir.display().to_string(),
        images: control.images.list().len(),
        containers_running: running,
        containers_stopped: stopped,
        swarm: swarm::info::local(&control, &facts).await,
    };
    let mut info = json::info(&facts, &shared);
    info["ID"] = control.cluster.node.to_string().into();
    info["Containers"] = (running + paused + stopped).into();
    info["ContainersPaused"] = paused.into();
    info["SystemTime"] = jiff::Timestamp::now().to_string().into();
    Json(info)
}

async fn swarm_info(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<SwarmInfo>, ApiError> {
    let state = control.cluster.state();
    Ok(Json(swarm::info::of_cluster(&state, lookup::node(&state, &id)?.id)))
}

#[cfg(test)]
mod tests;
