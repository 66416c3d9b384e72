//! Problems: conditions that need the administrator's attention, with one entry for each cause.
//!
//! [`crate::health`] lists the symptoms of each object. This module attributes them, and the nodes'
//! [`Warning`]s, to their causes and chooses remedies.
//!
//! # Invariants
//! - Keys and start times follow from the replicated state, so an election changes neither.
//! - A key appears once, as a problem or as a consequence.
//! - A service that is only starting, updating or moving has no problem.
//! - Only [`Problem::detail`] can quote a container's output.

mod filling;
mod intention;
mod kind;
mod lan;
mod memory;
mod newer_data;
mod node;
mod policy;
mod remedy;
mod repository;
mod route;
mod service;
mod source;
mod subject;
mod target;
mod topic;
mod volume;
mod warning;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

use bramble_cluster::{ClusterState, NodeId, NodeState, TaskId, Timestamp};

pub use self::{
    kind::ProblemKind,
    memory::Shortage,
    remedy::{Action, Remedy},
    repository::RepositoryFault,
    route::ClosedRoute,
    service::{failed_update_task, is_failover},
    source::Source,
    subject::{Subject, SubjectKind},
    warning::{About, CONDITIONS_LABEL, Onsets, Warning},
};

/// How long a node that has started, or a new leader, may take to raise its warnings again.
pub const SETTLE: Duration = Duration::from_secs(90);

/// One cause, with everything that follows from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Identifies it while it lasts. A failing service keeps its key when its kind changes.
    pub key: String,
    /// The kind of problem.
    pub kind: ProblemKind,
    /// The object at fault.
    pub subject: Subject,
    /// How urgent it is.
    pub severity: Severity,
    /// When it began.
    pub since: Timestamp,
    /// A short headline.
    pub title: String,
    /// The explanation, in sentences.
    pub cause: String,
    /// The error of a task, or empty.
    pub detail: String,
    /// The possible remedies, best first.
    pub remedies: Vec<Remedy>,
    /// The problems that it causes.
    pub consequences: Vec<Consequence>,
    /// Its page in the dashboard, as a URL fragment.
    pub link: String,
    /// The task whose log shows the cause.
    pub task: Option<TaskId>,
    /// Whether it is an expected part of maintenance or of a recovery.
    pub is_planned: bool,
    /// Where it was observed.
    pub reporter: Reporter,
}

/// A problem that ends with its cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Consequence {
    /// The key that it would have alone.
    pub key: String,
    /// The affected object.
    pub subject: Subject,
    /// A short headline.
    pub text: String,
}

/// How urgent a problem is, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Something is down, or data is in danger.
    Critical,
    /// Something needs attention soon.
    Warning,
    /// No action is needed.
    Info,
}

/// Where a problem was observed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reporter {
    /// It follows from the cluster state.
    State,
    /// On a node.
    Node(NodeId),
    /// By a controller on the leader.
    Leader,
}

/// A problem, and the keys of those that would explain it, most likely first.
struct Finding {
    problem: Problem,
    causes: Vec<String>,
}

impl Problem {
    /// A critical problem under its subject's key, yet to be described.
    fn new(kind: ProblemKind, subject: Subject, since: Timestamp) -> Self {
        Self {
            key: subject.key(),
            kind,
            link: subject.link(),
            subject,
            severity: Severity::Critical,
            since,
            title: String::new(),
            cause: String::new(),
            detail: String::new(),
            remedies: Vec::new(),
            consequences: Vec::new(),
            task: None,
            is_planned: false,
            reporter: Reporter::State,
        }
    }

    /// A warning that a setting has no effect. A subject can have one of each kind.
    fn of_setting(kind: ProblemKind, subject: Subject, since: Timestamp) -> Self {
        let key = format!("{kind}/{}", subject.id);
        Self { key, severity: Severity::Warning, ..Self::new(kind, subject, since) }
    }

    fn absorb(&mut self, effect: Self) {
        self.severity = self.severity.min(effect.severity);
        let restores = effect.remedies.into_iter().filter(|it| it.action == Action::RestoreVolume);
        self.remedies.extend(restores);
        let Self { key, subject, title: text, .. } = effect;
        self.consequences.push(Consequence { key, subject, text });
    }
}

/// All problems of the cluster, most urgent first.
pub fn list(state: &ClusterState, now: Timestamp) -> Vec<Problem> {
    let mut findings = service::findings(state, now);
    findings.extend(state.nodes().values().filter_map(|it| node::finding(state, now, it)));
    findings.extend(state.volumes().all().values().filter_map(|it| volume::finding(state, it)));
    let volumes = state.volumes().all().values();
    findings.extend(volumes.filter_map(|volume| volume::without_space(state, volume)));
    findings.extend(newer_data::findings(state));
    findings.extend(warning::findings(state));
    findings.extend(intention::findings(state));
    target::attribute(state, &mut findings);
    findings.extend(target::unreachable(state));
    findings
        .extend(state.services().values().filter_map(|service| lan::down_address(state, service)));
    let mut problems = group(findings);
    for problem in problems.iter_mut().filter(|it| it.is_planned) {
        problem.severity = Severity::Info;
        problem.remedies.clear();
    }
    problems.sort_by_cached_key(|problem| {
        // The titles of trash entries differ only in their random IDs.
        let recency = (problem.kind == ProblemKind::TrashedData).then_some(Reverse(problem.since));
        (problem.severity, problem.subject.kind, recency, problem.title.clone())
    });
    problems
}

/// The settings that have no effect. No object has a symptom for these.
pub fn of_settings(state: &ClusterState) -> Vec<Problem> {
    intention::findings(state).into_iter().map(|finding| finding.problem).collect()
}

/// What the owner of a removed node can do.
pub const AFTER_REMOVAL: &str = "Its volumes are still on its disk. To use it again, alone or as a \
                                 new member, run `docker swarm leave --force` on it";

/// The other nodes, as one node sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Peers {
    /// That node's host name.
    pub observer: String,
    /// Whether it can reach each of the others, by host name.
    pub reachable: BTreeMap<String, bool>,
}

/// The problem of a cluster without a leader, which its state cannot record.
pub fn no_quorum(state: &ClusterState, since: Timestamp, peers: &Peers) -> Problem {
    let mut cause =
        "Too few managers are reachable, so nothing can be changed or moved to another node. "
            .to_owned();
    for (verb, expected) in [("can", true), ("cannot", false)] {
        let matching =
            peers.reachable.iter().filter(|(_, is_reachable)| **is_reachable == expected);
        let names = Vec::from_iter(matching.map(|(name, _)| name.as_str())).join(", ");
        if !names.is_empty() {
            cause += &format!("{} {verb} reach {names}. ", peers.observer);
        }
    }
    Problem {
        key: "no_quorum/cluster".to_owned(),
        title: "The cluster has lost its quorum".to_owned(),
        cause: cause + "Check the power and network of the other nodes.",
        remedies: vec![Remedy::inspect("Show nodes", "cluster info")],
        link: "#/nodes".to_owned(),
        ..Problem::new(ProblemKind::NoQuorum, Subject::cluster(state), since)
    }
}

/// The problem that a node shows instead of [`no_quorum`] once the members refuse it.
pub fn removed(state: &ClusterState, since: Timestamp) -> Problem {
    Problem {
        title: "This node was removed from its cluster".to_owned(),
        cause: format!("It has no leader and runs no tasks. {AFTER_REMOVAL}."),
        remedies: Vec::new(),
        ..no_quorum(state, since, &Peers::default())
    }
}

/// Whether a key that is absent from [`list`] has recovered, as opposed to being unknown for now.
pub fn is_settled(state: &ClusterState, now: Timestamp, leading_for: Duration, key: &str) -> bool {
    let has_reported = |id: NodeId| {
        state.member(id).is_none_or(|node| {
            node.status.state == NodeState::Ready && now.since(node.status.since) >= SETTLE
        })
    };
    let mut parts = key.split('/');
    match (parts.next(), parts.next().unwrap_or_default(), parts.next()) {
        (Some("service"), id, None) => (id.parse().ok())
            .and_then(|id| state.service(id))
            .is_none_or(|it| service::is_steady(state, now, it)),
        (Some(kind), id, Some(_)) if kind == ProblemKind::BackupTargetFailed.name() => {
            target::reporters(state, key)
                .into_iter()
                .chain(id.parse::<NodeId>().ok())
                .all(has_reported)
        }
        (_, _, None) => true,
        (_, warning::SHARED, Some(_)) => leading_for >= SETTLE,
        (_, id, Some(_)) => id.parse().ok().is_none_or(has_reported),
    }
}

/// Merges findings with the same key, and moves each beneath its root cause.
fn group(findings: Vec<Finding>) -> Vec<Problem> {
    let mut all = BTreeMap::<String, Finding>::new();
    for finding in findings {
        match all.entry(finding.problem.key.clone()) {
            Entry::Vacant(entry) => drop(entry.insert(finding)),
            Entry::Occupied(entry) => {
                let first = &mut entry.into_mut().problem;
                first.since = first.since.min(finding.problem.since);
                first.cause.extend([" ", &finding.problem.cause]);
            }
        }
    }
    let mut parents = BTreeMap::new();
    for (key, finding) in &all {
        // Services can depend on each other in a cycle.
        let explains = |cause: &&String| all.contains_key(*cause) && root(&parents, cause) != key;
        if let Some(cause) = finding.causes.iter().find(explains) {
            parents.insert(key.clone(), cause.clone());
        }
    }
    let mut effects = Vec::from_iter(parents.keys().filter_map(|key| all.remove(key)));
    effects.sort_by_cached_key(|Finding { problem, .. }| {
        (problem.severity, problem.subject.kind, problem.title.clone())
    });
    for effect in effects {
        if let Some(cause) = all.get_mut(root(&parents, &effect.problem.key)) {
            cause.problem.absorb(effect.problem);
        }
    }
    all.into_values().map(|finding| finding.problem).collect()
}

fn root<'a>(parents: &'a BTreeMap<String, String>, mut key: &'a str) -> &'a str {
    while let Some(parent) = parents.get(key) {
        key = parent;
    }
    key
}

#[cfg(test)]
mod tests;
