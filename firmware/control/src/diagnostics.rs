//! The interface to a node's own logs and its redacted report.

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use bramble_api_types::diagnostics::{LogLine, NodeReport};
use bramble_engine::Engine;
use futures_util::stream::BoxStream;

use crate::{
    NodeError, cluster::Cluster, membership::Membership, operating_system::OperatingSystem,
};

/// The source of a node's logs and report.
#[async_trait]
pub trait Diagnostics: Send + Sync + 'static {
    /// Opens a log and yields its lines in batches. An empty batch is a heartbeat.
    async fn node_log(&self, query: NodeLogQuery) -> Result<NodeLogStream, NodeError>;

    /// The node's redacted report, without metrics.
    async fn report(&self, sources: ReportSources) -> NodeReport;
}

/// The parts of a node that its report reads.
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
