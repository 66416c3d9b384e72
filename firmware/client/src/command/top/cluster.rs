//! A local view of the cluster, updated incrementally.

use std::collections::BTreeMap;

use anyhow::Result;
use bramble_api_types::{
    enum_names::{DesiredState, NodeState},
    live::{self, Change, Node, Problem, Readings, Service, Task},
    problem::SubjectKind,
};
use bramble_cluster::counted;

use crate::api::read;

/// The current cluster state.
#[derive(Debug, Clone, Default)]
pub(super) struct Cluster {
    /// The cluster's time of the last change, in milliseconds.
    pub(super) at: u64,
    /// Whether the cluster has a leader.
    pub(super) has_quorum: bool,
    /// The problems, unless the leader is too old to report them.
    pub(super) problems: Option<Vec<Problem>>,
    /// The problems grouped by cause. An older leader reports none.
    pub(super) conditions: Vec<bramble_api_types::problem::Problem>,
    /// The nodes. All maps are keyed by ID.
    pub(super) nodes: BTreeMap<String, Node>,
    /// Sensor readings per node.
    pub(super) readings: BTreeMap<String, Readings>,
    /// The services.
    pub(super) services: BTreeMap<String, Service>,
    /// The tasks, including stopped ones.
    pub(super) tasks: BTreeMap<String, Task>,
}

impl Cluster {
    /// Applies a change. Newer firmware may send unknown object kinds.
    pub(super) fn apply(&mut self, change: Change) -> Result<()> {
        self.at = change.at;
        for key in &change.gone {
            match split(key) {
                ("board", id) => drop(self.nodes.remove(id)),
                ("readings", id) => drop(self.readings.remove(id)),
                ("service", id) => drop(self.services.remove(id)),
                ("task", id) => drop(self.tasks.remove(id)),
                _ => {}
            }
        }
        for (key, value) in change.put {
            match split(&key) {
                ("cluster", _) => {
                    let live::Cluster { has_quorum, problems, conditions, .. } = read(&value)?;
                    self.conditions = conditions.unwrap_or_default();
                    (self.has_quorum, self.problems) = (has_quorum, problems);
                }
                ("board", id) => drop(self.nodes.insert(id.to_owned(), read(&value)?)),
                ("readings", id) => drop(self.readings.insert(id.to_owned(), read(&value)?)),
                ("service", id) => drop(self.services.insert(id.to_owned(), read(&value)?)),
                ("task", id) => drop(self.tasks.insert(id.to_owned(), read(&value)?)),
                _ => {}
            }
        }
        Ok(())
    }

    /// A node's name, or its ID if unknown.
    pub(super) fn node_name<'a>(&'a self, id: &'a str) -> &'a str {
        self.nodes.get(id).map_or(id, |node| node.name.as_str())
    }

    /// The tasks whose desired state is `running`.
    pub(super) fn current_tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.values().filter(|task| task.desired == DesiredState::Running)
    }

    /// The most urgent problem of a service.
    pub(super) fn problem(&self, service: &Service) -> Option<&Problem> {
        self.problems
            .iter()
            .flatten()
            .find(|it| it.object == SubjectKind::Service && it.id == service.id)
    }

    /// The object name and label of each problem. With an older leader they are derived here.
    fn labels(&self) -> Vec<(&str, &str)> {
        if let Some(problems) = &self.problems {
            return problems.iter().map(|it| (&*it.name, &*it.label)).collect();
        }
        let down = self.nodes.values().filter(|it| !it.has_left && it.state != NodeState::Ready);
        let degraded = self.services.values().filter(|it| missing_tasks(it) > 0);
        down.map(|it| (&*it.name, "unreachable"))
            .chain(degraded.map(|it| (&*it.name, "degraded")))
            .collect()
    }

    /// Returns a short summary and whether the cluster is healthy.
    pub(super) fn summary(&self) -> (String, bool) {
        let nodes = self.nodes.values().filter(|node| !node.has_left);
        let mut issues = Vec::new();
        if !self.has_quorum {
            issues.push("no leader, changes are blocked".to_owned());
        }
        issues.extend(self.conditions.iter().map(|it| match it.consequence_texts().len() {
            0 => it.title.clone(),
            count => format!("{} ({})", it.title, counted(count, "consequence")),
        }));
        let labels = if self.conditions.is_empty() { self.labels() } else { Vec::new() };
        for group in labels.chunk_by(|one, other| one.1 == other.1) {
            let names: Vec<_> = group.iter().map(|(name, _)| *name).collect();
            issues.push(format!("{} {}", names.join(", "), group[0].1));
        }
        let is_healthy = issues.is_empty();
        let status = if is_healthy { "healthy".to_owned() } else { issues.join("; ") };
        let (nodes, services) =
            (counted(nodes.count(), "node"), counted(self.services.len(), "service"));
        (format!("{nodes}, {services}: {status}"), is_healthy)
    }
}

/// The number of a service's desired tasks that are not running.
pub(super) fn missing_tasks(service: &Service) -> usize {
    if service.mode.is_job() { 0 } else { service.desired.saturating_sub(service.running) }
}

/// Splits a key into object kind and ID.
fn split(key: &str) -> (&str, &str) {
    key.split_once(' ').unwrap_or((key, ""))
}
