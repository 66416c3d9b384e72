//! `/metrics`: the board, its containers, the consensus and the planner, as Prometheus reads them.
//! `/metrics/cluster` has them of all boards, `/metrics/targets` tells Prometheus which boards there are.
//!
//! Nothing is counted for this: it is read when somebody asks.

mod cluster;
mod exposition;

use std::sync::Arc;

use axum::{
    Extension, Json,
    extract::State,
    http::{HeaderMap, header},
    response::IntoResponse,
    routing::get,
};
use bramble_cluster::Metric;
use bramble_control::{Control, peer::query_all};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::{
    containers,
    routes::{Answerer, Routes},
};

/// For boards, which put those of several together.
const OF_BOARD: &str = "/bramble/metrics";
/// The port at which computers with an access find a board, if the request does not tell another.
const PORT: u16 = 2376;

/// Who asks for all boards' at the same time: an answer holds them all in memory.
static TURNS: Semaphore = Semaphore::const_new(2);

/// What stands before the API's paths where a request came in.
#[derive(Debug, Clone, Copy)]
pub struct Prefix(pub &'static str);

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::NamedBoard)
        .read("/metrics", get(of_board))
        .read(OF_BOARD, get(for_boards))
        .and_by(Answerer::ThisBoard)
        .read("/metrics/cluster", get(of_cluster))
        .read("/metrics/targets", get(targets))
}

/// `GET /metrics`
async fn of_board(State(control): State<Arc<Control>>) -> impl IntoResponse {
    let text = exposition::write(read(&control).await);
    ([(header::CONTENT_TYPE, exposition::CONTENT_TYPE)], text)
}

async fn for_boards(State(control): State<Arc<Control>>) -> Json<Vec<Metric>> {
    Json(read(&control).await)
}

/// `GET /metrics/cluster`: those of all boards, each with its board as `instance`.
async fn of_cluster(State(control): State<Arc<Control>>) -> impl IntoResponse {
    // It is never closed.
    let _turn = TURNS.acquire().await;
    let (own, others) = tokio::join!(read(&control), query_all::<Vec<Metric>>(&control, OF_BOARD));
    let map = control.node.network_map();
    let mut all = Vec::new();
    for (node, mut metrics) in others.into_iter().chain([(control.cluster.node, own)]) {
        let hostname = map.boards.get(&node).map(|board| board.hostname.clone());
        let hostname = hostname.unwrap_or_else(|| control.node.facts().description.hostname);
        for sample in metrics.iter_mut().flat_map(|metric| &mut metric.samples) {
            sample.labels.insert(0, ("instance".to_owned(), hostname.clone()));
        }
        all.extend(metrics);
    }
    ([(header::CONTENT_TYPE, exposition::CONTENT_TYPE)], exposition::write(all))
}

/// This node's metrics as text for a support bundle, which must not contain label values.
pub(crate) async fn without_container_labels(control: &Control) -> String {
    let mut metrics = read(control).await;
    for sample in metrics.iter_mut().flat_map(|metric| &mut metric.samples) {
        sample.labels.retain(|(name, _)| !name.starts_with("container_label_"));
    }
    exposition::write(metrics)
}

/// All metrics of this board.
async fn read(control: &Control) -> Vec<Metric> {
    let (mut metrics, containers) =
        tokio::join!(control.node.metrics(), containers::metrics::metrics(control));
    let whole_board = traffic_of_board(&metrics);
    metrics.extend(containers);
    metrics.extend(whole_board);
    metrics.extend(control.backups.metrics());
    metrics.extend(cluster::of_member(control));
    if control.cluster.leadership.borrow().is_leader_here {
        metrics.extend(cluster::of_leader(&control.cluster.state()));
    }
    metrics
}

/// What passes by the board's interfaces, as cAdvisor has it: of a container that is the whole board.
fn traffic_of_board(metrics: &[Metric]) -> Vec<Metric> {
    let named = ["receive_bytes_total", "transmit_bytes_total"].into_iter().filter_map(|name| {
        let found = metrics.iter().find(|it| it.name == format!("node_network_{name}"))?;
        let mut metric = Metric::counter(format!("container_network_{name}"), &found.help);
        for sample in &found.samples {
            let interface = sample.labels.first().map_or("", |(_, value)| value);
            metric.add(&[("id", "/"), ("interface", interface)], sample.value);
        }
        Some(metric)
    });
    named.collect()
}

/// `GET /metrics/targets`: the boards, as Prometheus wants them told (`http_sd_configs`). They are found where
/// this one was: by the same port and path.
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
    let boards = map.boards.iter().filter_map(|(node, board)| {
        let address = std::net::SocketAddr::new(board.addresses.first()?.ip(), port);
        Some(json!({
            "targets": [address.to_string()],
            "labels": {
                "instance": board.hostname,
                "__metrics_path__": format!("{prefix}/metrics"),
                "__meta_bramble_node_id": node.to_string(),
            },
        }))
    });
    Json(boards.collect())
}

#[cfg(test)]
mod tests;
