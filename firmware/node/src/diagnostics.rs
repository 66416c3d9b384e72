//! This node's logs, and its report for `bramble doctor`.
//!
//! The report is redacted here, because only the node knows which values are secret.

mod advice;
mod logs;
mod redactor;
mod sensitive;
mod settings;

use std::{collections::BTreeSet, sync::Arc};

use async_trait::async_trait;
use bramble_api_types::diagnostics::{
    ClusterSummary, ContainerSummary, HardwareRow, HardwareStatus, HealthWarning, MembershipReport,
    NodeReport, Peer,
};
use bramble_cluster::NodeId;
use bramble_control::{
    NodeError,
    diagnostics::{Diagnostics, NodeLogQuery, NodeLogSource, NodeLogStream, ReportSources},
    health::present,
    local_node::{Containers, LocalNode},
    membership::MembershipState,
};
use bramble_engine::Container;
use bramble_host::{
    SystemPaths,
    hardware::{self, Observation, Status},
    node_log::NodeLog,
};
use bramble_planner::problems::{self, Reporter};
use futures_util::StreamExt;

use self::sensitive::Sensitive;
use crate::ThisNode;

/// The lines of each log in a report. A Linux host's kernel log can be much longer.
const REPORT_LINES: usize = 10_000;
const LOGS: [(&str, NodeLogSource); 3] = [
    ("daemon", NodeLogSource::Daemon),
    ("kernel", NodeLogSource::Kernel),
    ("panic", NodeLogSource::Panic),
];

#[async_trait]
impl Diagnostics for ThisNode {
    async fn node_log(&self, query: NodeLogQuery) -> Result<NodeLogStream, NodeError> {
        let log = match query.source {
            NodeLogSource::Daemon => NodeLog::daemon(self.supervisor.layout().run_dir()),
            NodeLogSource::Kernel => NodeLog::kernel(&SystemPaths::default())
                .map_err(|error| NodeError::Unsupported(error.to_string()))?,
            NodeLogSource::Panic => NodeLog::last_panic(&self.data_dir),
        };
        let stream = logs::stream(log, query).await;
        stream.map_err(|error| NodeError::Failed(format!("failed to read the log: {error}")))
    }

    async fn report(&self, sources: ReportSources) -> NodeReport {
        let mut report =
            NodeReport { os: sources.system.status().await, ..describe(self, &sources) };
        for (name, source) in LOGS {
            let query = NodeLogQuery { source, tail: Some(REPORT_LINES), ..Default::default() };
            match self.node_log(query).await {
                Ok(lines) => drop(report.logs.insert(name.to_owned(), lines.concat().await)),
                Err(error) => drop(report.log_errors.insert(name.to_owned(), error.to_string())),
            }
        }
        let (containers, volumes) = (sources.engine.list(), sources.engine.volumes().list().await);
        let (boot, map, tasks) = (self.report.clone(), self.network_map(), self.list());
        let state = Arc::clone(&sources.cluster.states.borrow());
        let (config, now) = (self.config.clone(), (sources.cluster.now)());
        bramble_threads::blocking(move || {
            let observed = hardware::observe(&SystemPaths::default(), boot.as_ref());
            report.hardware = observed.into_iter().map(hardware_row).collect();
            report.containers = containers.iter().map(|it| summarize(it)).collect();
            report.cluster = ClusterSummary::from_cluster(&state);
            if let Some(cluster) = &mut report.cluster {
                let all = problems::list(&state, now).into_iter();
                cluster.problems =
                    all.filter(|it| it.reporter == Reporter::State).map(present).collect();
            }

            let mut sensitive = Sensitive::default();
            sensitive.add_config(&config);
            sensitive.add_cluster(&state);
            sensitive.add_network_map(&map);
            for task in tasks.into_iter().filter_map(|container| container.task) {
                sensitive.add_assigned_task(&task);
            }
            containers.iter().for_each(|container| sensitive.add_container(container));
            volumes.iter().for_each(|volume| sensitive.add_volume(volume));
            let redactor = sensitive.into_redactor();
            report.advice().for_each(|text| *text = advice::redact(&redactor, text));
            report.free_text().into_iter().for_each(|text| *text = redactor.redact(text));
            report
        })
        .await
    }
}

/// The part of the report that is in memory.
fn describe(node: &ThisNode, sources: &ReportSources) -> NodeReport {
    let (facts, map) = (node.facts(), node.network_map());
    let peers = map.nodes.iter();
    let warnings = node.warnings.watch().borrow().clone().into_iter();
    NodeReport {
        id: sources.cluster.node.to_string(),
        hostname: facts.description.hostname,
        version: facts.description.engine_version,
        kernel: facts.kernel,
        architecture: facts.machine,
        time_ms: jiff::Timestamp::now().as_millisecond(),
        is_appliance: node.report.is_some(),
        membership: membership(sources),
        peers: peers
            .map(|(id, node)| Peer { id: id.to_string(), hostname: node.hostname.clone() })
            .collect(),
        warnings: warnings
            .map(|it| HealthWarning { kind: it.source.name().to_owned(), text: it.text })
            .collect(),
        settings: settings::allowed(&node.config),
        ..NodeReport::default()
    }
}

fn membership(ReportSources { cluster, membership, .. }: &ReportSources) -> MembershipReport {
    let (state, raft) = (membership.state(), cluster.leadership.borrow().clone());
    let ids = |nodes: &BTreeSet<NodeId>| nodes.iter().map(ToString::to_string).collect();
    MembershipReport {
        is_member: state == MembershipState::Member,
        is_discovering: state == MembershipState::Discovering,
        is_locked: membership.is_locked(),
        leader: (cluster.leader)().map(|leader| leader.to_string()),
        term: raft.term,
        voters: ids(&raft.voters),
        reachable: ids(&raft.reachable),
    }
}

fn summarize(container: &Container) -> ContainerSummary {
    ContainerSummary {
        name: container.name.clone(),
        image: container.config.image.clone(),
        state: container.state.status().to_owned(),
        exit_code: container.state.exit_code,
        restarts: container.state.restarts,
        error: container.state.error.clone(),
    }
}

fn hardware_row(Observation { name, status, detail }: Observation) -> HardwareRow {
    let status = match status {
        Status::Detected => HardwareStatus::Detected,
        Status::Absent => HardwareStatus::Absent,
        Status::Problem => HardwareStatus::Problem,
    };
    HardwareRow { name: name.to_owned(), status, detail }
}
