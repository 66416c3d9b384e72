//! Collects the reports of all nodes through the connected one, without relying on a leader.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result, bail};
use bramble_api_types::{
    diagnostics::{ClusterSummary, NodeReport},
    node::NodeRole,
};
use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use tokio::time::timeout;

use crate::api::{Client, Query, is_unknown_route};

const PATH: &str = "/bramble/node/diagnostics";
/// How long one node may take.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Requests in flight. Each holds a node's logs in memory.
const CONCURRENCY: usize = 16;

/// The input of the checks and the bundle.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The nodes, by hostname.
    pub(super) nodes: Vec<SurveyedNode>,
    /// The newest copy of the cluster state on any node that responded.
    pub(super) cluster: Option<ClusterSummary>,
}

#[derive(Debug)]
pub(super) struct SurveyedNode {
    pub(super) id: String,
    pub(super) hostname: String,
    pub(super) report: Result<NodeReport, Failure>,
    /// A lower bound for the offset between the node's clock and this computer's.
    pub(super) clock_offset: Duration,
}

/// Why a node's report is missing.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("it runs an older release without diagnostics")]
    Outdated,
    #[error("{0}")]
    Unreachable(String),
}

impl Survey {
    /// Fails only if the connected node does.
    pub(super) async fn collect(client: &Client) -> Result<Self> {
        let (own, clock_offset) = match fetch(client, &Query::new()).await {
            Err(error) if is_unknown_route(&error) => bail!(
                "the connected node runs an older release without `bramble doctor`: update it, or \
                 connect to another node"
            ),
            fetched => fetched?,
        };
        let recorded = own
            .cluster
            .iter()
            .flat_map(|it| &it.nodes)
            .filter(|it| it.role != NodeRole::Witness)
            .map(|it| (&it.id, &it.hostname));
        let mapped = own.peers.iter().map(|it| (&it.id, &it.hostname));
        let others = mapped.chain(recorded).filter(|(id, _)| **id != own.id);
        let others: BTreeMap<_, _> = others.map(|(id, name)| (id.clone(), name.clone())).collect();
        let others = stream::iter(others).map(|(id, hostname)| visit(client, id, hostname));
        let mut nodes: Vec<_> = others.buffer_unordered(CONCURRENCY).collect().await;
        let (id, hostname) = (own.id.clone(), own.hostname.clone());
        nodes.push(SurveyedNode { id, hostname, report: Ok(own), clock_offset });
        nodes.sort_by(|one, other| (&one.hostname, &one.id).cmp(&(&other.hostname, &other.id)));
        let copies = nodes.iter_mut().filter_map(|node| node.report.as_mut().ok()?.cluster.take());
        let cluster = copies.max_by_key(|cluster| cluster.version);
        Ok(Self { nodes, cluster })
    }

    /// The reports of the nodes that responded.
    pub(super) fn reports(&self) -> impl Iterator<Item = &NodeReport> {
        self.nodes.iter().filter_map(|node| node.report.as_ref().ok())
    }
}

async fn visit(client: &Client, id: String, hostname: String) -> SurveyedNode {
    let (report, clock_offset) = match fetch(client, &Query::new().with("node", &id)).await {
        Ok((report, clock_offset)) => (Ok(report), clock_offset),
        Err(error) if is_unknown_route(&error) => (Err(Failure::Outdated), Duration::ZERO),
        Err(error) => (Err(Failure::Unreachable(format!("{error:#}"))), Duration::ZERO),
    };
    SurveyedNode { id, hostname, report, clock_offset }
}

async fn fetch(client: &Client, query: &Query) -> Result<(NodeReport, Duration)> {
    let sent = Timestamp::now().as_millisecond();
    let report: NodeReport = timeout(TIMEOUT, client.get(PATH, query))
        .await
        .ok()
        .with_context(|| format!("the node did not respond within {} s", TIMEOUT.as_secs()))??;
    let nearest = report.time_ms.min(Timestamp::now().as_millisecond()).max(sent);
    let offset = Duration::from_millis(report.time_ms.abs_diff(nearest));
    Ok((report, offset))
}
