//! Prometheus endpoints: `/metrics` of one node, `/metrics/cluster` of all, and `/metrics/targets` for
//! service discovery.

mod exposition;

use std::sync::Arc;

use axum::{
    Extension, Json,
    extract::State,
    http::{HeaderMap, header},
    response::IntoResponse,
    routing::get,
};
use bramble_cluster::{Metric, to_f64};
use bramble_control::{Control, metrics};
use serde_json::{Value, json};

use crate::{
    containers,
    routes::{Routes, Target},
};

/// The remote API port, used if the request specifies none.
const PORT: u16 = 2376;

/// The path prefix under which the API was reached.
#[derive(Debug, Clone, Copy)]
pub struct Prefix(pub &'static str);

pub(crate) fn routes() -> Routes {
    Routes::on(Target::NamedNode)
        .read("/metrics", get(of_node))
        .read(metrics::ROUTE, get(for_peers))
        .and_on(Target::Local)
        .read("/metrics/cluster", get(of_cluster))
        .read("/metrics/targets", get(targets))
}

/// `GET /metrics`
async fn of_node(State(control): State<Arc<Control>>) -> impl IntoResponse {
    let text = exposition::write(read(&control).await);
    ([(header::CONTENT_TYPE, exposition::CONTENT_TYPE)], text)
}

async fn for_peers(State(control): State<Arc<Control>>) -> Json<Vec<Metric>> {
    Json(read(&control).await)
}

/// `GET /metrics/cluster`
async fn of_cluster(State(control): State<Arc<Control>>) -> impl IntoResponse {
    let text = metrics::of_cluster(&control, read(&control), exposition::write).await;
    ([(header::CONTENT_TYPE, exposition::CONTENT_TYPE)], text)
}

/// This node's metrics as text for a support bundle, which must not contain label values.
pub(crate) async fn without_container_labels(control: &Control) -> String {
    let mut metrics = read(control).await;
    for sample in metrics.iter_mut().flat_map(|metric| &mut metric.samples) {
        sample.labels.retain(|(name, _)| !name.starts_with("container_label_"));
    }
    exposition::write(metrics)
}

async fn read(control: &Control) -> Vec<Metric> {
    metrics::local(control, of_containers(control)).await
}

async fn of_containers(control: &Control) -> Vec<Metric> {
    let (running, paused, stopped) = containers::count(control);
    let mut states = Metric::gauge(
        "engine_daemon_container_states_containers",
        "Containers on this node by state.",
    );
    for (state, count) in [("running", running), ("paused", paused), ("stopped", stopped)] {
        states.add(&[("state", state)], to_f64(count as u64));
    }
    let mut metrics = containers::metrics::metrics(control).await;
    metrics.push(states);
    metrics
}

/// `GET /metrics/targets`: the nodes for Prometheus's `http_sd_configs`, with the same port and
/// path prefix as this request.
async fn targets(
    State(control): State<Arc<Control>>,
    prefix: Option<Extension<Prefix>>,
    headers: HeaderMap,
) -> Json<Value> {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let port = host.parse::<axum::http::uri::Authority>().ok().and_then(|host| host.port_u16());
    let port = port.unwrap_or(PORT);
    let prefix = prefix.map_or("", |Extension(Prefix(prefix))| prefix);
    let map = control.node.network_map();
    let nodes = map.nodes.iter().filter_map(|(node, mapped)| {
        let address = std::net::SocketAddr::new(mapped.addresses.first()?.ip(), port);
        Some(json!({
            "targets": [address.to_string()],
            "labels": {
                "instance": mapped.hostname,
                "__metrics_path__": format!("{prefix}/metrics"),
                "__meta_bramble_node_id": node.to_string(),
            },
        }))
    });
    Json(nodes.collect())
}

#[cfg(test)]
mod tests;
