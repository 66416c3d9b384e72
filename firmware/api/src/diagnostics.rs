//! `/bramble/node/logs` and `/bramble/node/diagnostics`: a node's own logs and its redacted report.
//!
//! The named node responds from what it has, so neither route needs a leader or a cluster.

use std::{sync::Arc, time::Duration};

use axum::{Json, extract::State, response::Response, routing::get};
use bramble_api_types::{diagnostics::NodeReport, json::InvalidField};
use bramble_control::{
    Control, ControlError,
    diagnostics::{NodeLogQuery, NodeLogSource, ReportSources},
};
use futures_util::StreamExt;

use crate::{
    error::ApiError,
    metrics,
    parameters::Parameters,
    routes::{Routes, Target},
    streams::{self, NDJSON},
};

/// Read-only credentials are refused: logs name clients and Wi-Fi networks, and the kernel's log
/// covers the whole host.
pub(crate) fn routes() -> Routes {
    Routes::on(Target::NamedNode)
        .change("/bramble/node/logs", get(logs))
        .change("/bramble/node/diagnostics", get(report))
}

/// `GET /bramble/node/logs`: one JSON object per line; empty lines are heartbeats.
async fn logs(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let batches = control.node.node_log(query(&parameters)?).await?.map(|batch| {
        let lines = batch.iter().map(|line| serde_json::to_string(line).unwrap_or_default());
        Vec::from_iter(lines).join("\n") + "\n"
    });
    Ok(streams::respond(NDJSON, batches))
}

/// `GET /bramble/node/diagnostics`
async fn report(State(control): State<Arc<Control>>) -> Json<NodeReport> {
    let sources = ReportSources {
        cluster: control.cluster.clone(),
        membership: Arc::clone(&control.membership),
        system: Arc::clone(&control.system),
        engine: control.engine.clone(),
    };
    let (report, metrics) =
        tokio::join!(control.node.report(sources), metrics::without_container_labels(&control));
    Json(NodeReport { metrics, ..report })
}

fn query(parameters: &Parameters) -> Result<NodeLogQuery, ControlError> {
    let source = match parameters.get("source") {
        None | Some("daemon") => NodeLogSource::Daemon,
        Some("kernel") => NodeLogSource::Kernel,
        Some("panic") => NodeLogSource::Panic,
        Some(_) => {
            return Err(InvalidField::new("source", "expected daemon, kernel or panic").into());
        }
    };
    let tail = parameters.get("tail").filter(|tail| *tail != "all").map(str::parse);
    let tail =
        tail.transpose().map_err(|_| InvalidField::new("tail", "expected a number or all"))?;
    let since = Duration::from_nanos(parameters.instant("since")?.unwrap_or(0));
    Ok(NodeLogQuery { source, follow: parameters.flag("follow"), tail, since })
}

#[cfg(test)]
mod tests;
