//! `/bramble/node/logs` and `/bramble/node/diagnostics`: a node's own logs and its redacted report.
//!
//! The named node responds from what it has, so neither route needs a leader or a cluster.

use std::{convert::Infallible, fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use axum::{
    Json,
    body::Body,
    extract::State,
    http::header,
    response::{IntoResponse, Response},
    routing::get,
};
use bramble_api_types::{
    diagnostics::{LogLine, NodeReport},
    json::InvalidField,
};
use bramble_engine::Engine;
use futures_util::{StreamExt, stream::BoxStream};

use crate::{
    api::Api,
    board::BoardError,
    cluster::Cluster,
    error::ApiError,
    membership::Membership,
    metrics,
    operating_system::OperatingSystem,
    parameters::{Parameters, flag, instant, parameter},
    routes::{Answerer, Routes},
};

/// The source of a node's logs and report.
#[async_trait]
pub trait Diagnostics: Send + Sync + 'static {
    /// Opens a log and yields its lines in batches. An empty batch is a heartbeat.
    async fn node_log(&self, query: NodeLogQuery) -> Result<NodeLogStream, BoardError>;

    /// The node's redacted report, without metrics.
    async fn report(&self, sources: ReportSources) -> NodeReport;
}

/// The parts of a node that its report draws on.
pub struct ReportSources {
    /// Its view of the cluster.
    pub cluster: Cluster,
    /// Its membership.
    pub membership: Arc<dyn Membership>,
    /// Its operating system.
    pub system: Arc<dyn OperatingSystem>,
    /// Its standalone containers and volumes.
    pub engine: Engine,
}

impl fmt::Debug for ReportSources {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ReportSources").finish_non_exhaustive()
    }
}

/// Batches of log lines, oldest first.
pub type NodeLogStream = BoxStream<'static, Vec<LogLine>>;

/// Which lines of which log to read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeLogQuery {
    /// The log.
    pub source: NodeLogSource,
    /// Whether to wait for new lines.
    pub follow: bool,
    /// How many of the existing lines to return; `None` for all.
    pub tail: Option<usize>,
    /// The time of the oldest line to return, since the Unix epoch.
    pub since: Duration,
}

/// One of a node's logs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NodeLogSource {
    /// The daemon and its supervisor.
    #[default]
    Daemon,
    /// The kernel's ring buffer.
    Kernel,
    /// The last saved kernel panic.
    Panic,
}

/// Read-only credentials are refused: logs name clients and Wi-Fi networks, and the kernel's log
/// covers the whole host.
pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::NamedBoard)
        .change("/bramble/node/logs", get(logs))
        .change("/bramble/node/diagnostics", get(report))
}

/// `GET /bramble/node/logs`: one JSON object per line; empty lines are heartbeats.
async fn logs(State(api): State<Arc<Api>>, parameters: Parameters) -> Result<Response, ApiError> {
    let batches = api.board.node_log(query(&parameters)?).await?.map(|batch| {
        let lines = batch.iter().map(|line| serde_json::to_string(line).unwrap_or_default());
        Ok::<_, Infallible>(Vec::from_iter(lines).join("\n") + "\n")
    });
    let content_type = [(header::CONTENT_TYPE, "application/x-ndjson")];
    Ok((content_type, Body::from_stream(batches)).into_response())
}

/// `GET /bramble/node/diagnostics`
async fn report(State(api): State<Arc<Api>>) -> Json<NodeReport> {
    let sources = ReportSources {
        cluster: api.cluster.clone(),
        membership: Arc::clone(&api.membership),
        system: Arc::clone(&api.system),
        engine: api.engine.clone(),
    };
    let (report, metrics) =
        tokio::join!(api.board.report(sources), metrics::without_container_labels(&api));
    Json(NodeReport { metrics, ..report })
}

fn query(parameters: &Parameters) -> Result<NodeLogQuery, ApiError> {
    let source = match parameter(parameters, "source") {
        None | Some("daemon") => NodeLogSource::Daemon,
        Some("kernel") => NodeLogSource::Kernel,
        Some("panic") => NodeLogSource::Panic,
        Some(_) => {
            return Err(InvalidField::new("source", "expected daemon, kernel or panic").into());
        }
    };
    let tail = parameter(parameters, "tail").filter(|tail| *tail != "all").map(str::parse);
    let tail =
        tail.transpose().map_err(|_| InvalidField::new("tail", "expected a number or all"))?;
    let since = Duration::from_nanos(instant(parameters, "since")?.unwrap_or(0));
    Ok(NodeLogQuery { source, follow: flag(parameters, "follow"), tail, since })
}

#[cfg(test)]
mod tests;
