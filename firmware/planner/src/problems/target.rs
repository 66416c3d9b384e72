//! The problem of a backup target that is unreachable, or to which several backups fail.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{BackupTarget, ClusterState, Node, NodeId, NodeState};

use super::{
    Finding, Problem, ProblemKind, Remedy, Reporter, Severity, Source, Subject, SubjectKind,
    warning::{self, NAME_BYTES_MAX, SHARED},
};
use crate::backup::{
    protection::{labelled_target, target_of},
    service_rules, stack_group,
};

const KIND: ProblemKind = ProblemKind::BackupTargetFailed;

/// A directory or a whole volume that stores backups.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    /// `None` for a network share or an unknown node.
    node: Option<NodeId>,
    name: String,
}

impl Target {
    /// The target of a node's volume or bind mount.
    fn of(state: &ClusterState, holder: NodeId, source: &str) -> Option<Self> {
        let configured = match state.volumes().local(source, holder) {
            Some(volume) => target_of(state, volume),
            None => labelled_target(service_rules(state, holder).get(source)?),
        };
        Some(match configured? {
            BackupTarget::Directory(name) => Self { node: Some(holder), name },
            BackupTarget::Volume { node: None, name, .. } => {
                let local = state.volumes().local(&name, holder);
                Self { node: local.is_none_or(|it| !it.copy.is_shared).then_some(holder), name }
            }
            BackupTarget::Volume { node: Some(host), name, .. } => {
                let mut nodes = state.nodes().values();
                let node = nodes.find(|it| it.has_name(&host) || it.id.to_string() == host);
                let name = if node.is_some() { name } else { format!("{host}/{name}") };
                Self { node: node.map(|it| it.id), name }
            }
        })
    }

    /// Whether its node is down, or says that it cannot mount its disk.
    fn is_gone(&self, state: &ClusterState, node: &Node) -> bool {
        let disk = state.disks().get_key_value(&self.name).or_else(|| state.disk_at(&self.name));
        let is_unplugged = disk.is_some_and(|(name, disk)| !node.has_mounted(name, disk))
            && warning::has_source(node, Source::Disks);
        node.status.state == NodeState::Down || is_unplugged
    }

    fn key(&self) -> String {
        let scope = self.node.map_or_else(|| SHARED.to_owned(), |id| id.to_string());
        format!("{KIND}/{scope}/{}", &self.name[..self.name.floor_char_boundary(NAME_BYTES_MAX)])
    }

    fn finding(&self, state: &ClusterState, first: &Problem) -> Finding {
        let node = self.node.and_then(|id| state.member(id));
        let host = node.map(|it| format!(" on {}", it.description.hostname)).unwrap_or_default();
        let problem = Problem {
            key: self.key(),
            severity: Severity::Warning,
            title: format!("Backups to {}{host} are failing", self.name),
            cause: first.cause.clone(),
            remedies: vec![Remedy::inspect("Show details", "protection ls")],
            link: "#/storage?tab=backups".to_owned(),
            ..Problem::new(KIND, Subject::cluster(state), first.since)
        };
        Finding { problem, causes: Vec::from_iter(self.node.map(|id| SubjectKind::Node.key(id))) }
    }
}

/// Adds a common cause to the failed backups that share a target. Once announced, it lasts until
/// the last of them ends, which would otherwise be announced again.
pub(super) fn attribute(state: &ClusterState, findings: &mut Vec<Finding>) {
    let keys: BTreeSet<_> = findings.iter().map(|it| it.problem.key.clone()).collect();
    let mut failures = BTreeMap::<Target, Vec<&mut Finding>>::new();
    for finding in &mut *findings {
        if let Some(target) = failed_target(state, finding, &keys) {
            failures.entry(target).or_default().push(finding);
        }
    }
    let mut common = Vec::new();
    for (target, mut members) in failures {
        let key = target.key();
        if members.len() > 1 || state.notifications().ledger.problems.contains_key(&key) {
            members.sort_by_key(|it| it.problem.since);
            common.push(target.finding(state, &members[0].problem));
            for member in members {
                member.causes.push(key.clone());
            }
        }
    }
    findings.extend(common);
}

/// The nodes that would report a failure of the target with this key.
pub(super) fn reporters(state: &ClusterState, key: &str) -> Vec<NodeId> {
    let uses_target = |node: &NodeId| {
        let volumes = state.volumes().on_node(*node).map(|it| it.copy.name.clone());
        let mut sources = volumes.chain(service_rules(state, *node).into_keys());
        sources.any(|name| Target::of(state, *node, &name).is_some_and(|it| it.key() == key))
    };
    state.nodes().values().map(|it| it.id).filter(uses_target).collect()
}

fn failed_target(
    state: &ClusterState,
    finding: &Finding,
    keys: &BTreeSet<String>,
) -> Option<Target> {
    let Finding { problem, causes } = finding;
    match (problem.kind, problem.reporter) {
        (ProblemKind::BackupFailed, Reporter::Node(node)) => {
            Target::of(state, node, &problem.subject.name)
        }
        // A stack that fails because of its own volume is not a second failure.
        (ProblemKind::StackBackupFailed, _) if !causes.iter().any(|it| keys.contains(it)) => {
            // A stack has scheduled backups only if its volumes have the same target.
            let group = stack_group(state, &problem.subject.name);
            let volume = group.volumes.first()?;
            Target::of(state, volume.node, &volume.copy.name)
        }
        _ => None,
    }
}

/// The applications that cannot be backed up because the node or disk of their target is gone. The
/// next scheduled attempt may be a day away.
pub(super) fn unreachable(state: &ClusterState) -> Vec<Finding> {
    let mut findings = BTreeMap::new();
    for volume in state.volumes().all().values().filter(|volume| !volume.is_superseded) {
        let Some(target) = Target::of(state, volume.node, &volume.copy.name) else { continue };
        let Some(node) = target.node.and_then(|id| state.member(id)) else { continue };
        if !target.is_gone(state, node) {
            continue;
        }
        for service in state.services_using(volume) {
            let application = service.spec.application();
            let subject = match service.spec.stack() {
                Some(stack) => Subject::named(SubjectKind::Stack, stack),
                None => Subject::service(service),
            };
            let host = &node.description.hostname;
            let problem = Problem {
                key: format!("backup_target_unreachable/{application}"),
                severity: Severity::Warning,
                title: format!("The backups of {application} cannot reach their target"),
                cause: format!("They go to {} on {host}, which is unavailable.", target.name),
                remedies: vec![Remedy::inspect("Show details", "protection ls")],
                link: "#/storage?tab=backups".to_owned(),
                ..Problem::new(KIND, subject, node.status.since)
            };
            let causes = vec![SubjectKind::Node.key(node.id), warning::disks_key(node.id)];
            findings.entry(application).or_insert(Finding { problem, causes });
        }
    }
    findings.into_values().collect()
}
