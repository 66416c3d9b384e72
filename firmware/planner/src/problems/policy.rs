//! The problems of backup schedules that have nowhere to write to.

use bramble_cluster::{
    BACKUP_LABEL, BACKUP_TARGET_LABEL, BackupPolicy, BackupTarget, ClusterState, Protection,
    Service, Timestamp, Volume,
};

use super::{Action, Problem, ProblemKind, Remedy, Subject, SubjectKind, remedy::quoted};
use crate::{
    backup::protection::target_of,
    protection::{
        members,
        targets::{can_choose, suggestion, unassigned},
    },
};

/// The default policy, or that of one stack.
struct Policy<'a> {
    stack: Option<&'a str>,
    backup: &'a BackupPolicy,
}

/// One problem for each policy that cannot back up its applications.
pub(super) fn of_all(state: &ClusterState, protection: &Protection) -> Vec<Problem> {
    let mut waiting = unassigned(state);
    waiting.retain(|application, volumes| {
        let policy = protection.stacks.get(*application);
        volumes.iter().any(|volume| {
            policy.is_none_or(|policy| !policy.leaves_out(&volume.copy.name))
                && target_of(state, volume).is_none()
        })
    });
    let default = protection.default.iter().map(|backup| Policy { stack: None, backup });
    let deployed = protection.stacks.iter().filter(|(name, _)| members(state, name).count() > 0);
    let own = deployed.map(|(name, policy)| Policy { stack: Some(name), backup: &policy.backup });
    let problem = |policy: Policy<'_>| {
        let is_covered = |name: &&str| match policy.stack {
            Some(stack) => stack == *name,
            None => !protection.stacks.contains_key(*name),
        };
        policy.problem(state, &Vec::from_iter(waiting.keys().copied().filter(is_covered)))
    };
    default.chain(own).filter_map(problem).collect()
}

/// The problem of a service whose labels send its backups to a node that does not exist.
pub(super) fn of_labels(state: &ClusterState, service: &Service) -> Option<Problem> {
    let labels = &service.spec.labels;
    let target = labels.get(BACKUP_TARGET_LABEL).filter(|_| labels.contains_key(BACKUP_LABEL))?;
    let cause = missing_node(state, target)?;
    Some(Problem {
        title: format!("The backups of {} have no target", service.spec.name),
        cause,
        remedies: set_target(state, service),
        ..Problem::of_setting(
            ProblemKind::BackupNoTarget,
            Subject::service(service),
            last_removal(state, service.created_at),
        )
    })
}

/// The remedy for a volume whose service has a schedule in its labels, but no target that exists.
pub(super) fn add_target(state: &ClusterState, volume: &Volume) -> Option<Remedy> {
    let mut users = state.services_using(volume).into_iter();
    let service = users.find(|service| service.spec.labels.contains_key(BACKUP_LABEL))?;
    let is_missing = target_of(state, volume).is_none() || of_labels(state, service).is_some();
    set_target(state, service).into_iter().next().filter(|_| is_missing)
}

fn set_target(state: &ClusterState, service: &Service) -> Vec<Remedy> {
    let name = &service.spec.name;
    let is_other = |node: &&bramble_cluster::Node| {
        let has_task = state.tasks_of(service.id).any(|task| task.node == Some(node.id));
        !node.has_left && node.has_disk() && !has_task
    };
    let other = state.task_nodes().map(|node| &**node).find(is_other);
    let replacement = suggestion(state)
        .or_else(|| other.map(|node| format!("{}/backups:", node.description.hostname)));
    let mut remedies = Vec::from_iter(replacement.map(|target| {
        let arguments =
            format!("service update --label-add {BACKUP_TARGET_LABEL}={target} {}", quoted(name));
        Remedy::run(&format!("Back up to {target}"), &arguments)
    }));
    let stack = service.spec.stack().filter(|stack| state.stacks().contains_key(*stack));
    remedies.extend(stack.map(|stack| Remedy::new(Action::EditStack, stack)));
    remedies
}

impl Policy<'_> {
    /// `waiting` names its applications for which the leader finds no target.
    fn problem(&self, state: &ClusterState, waiting: &[&str]) -> Option<Problem> {
        let missing = self.backup.target.as_deref().and_then(|target| missing_node(state, target));
        if missing.is_none() && waiting.is_empty() {
            return None;
        }
        let (subject, set, unset) = match self.stack {
            Some(stack) => (
                Subject::named(SubjectKind::Stack, stack),
                format!("stack protect {}", quoted(stack)),
                format!("stack unprotect {}", quoted(stack)),
            ),
            None => (
                Subject::cluster(state),
                "protection enable".to_owned(),
                "protection disable".to_owned(),
            ),
        };
        let mut remedies = Vec::new();
        if missing.is_some() && can_choose(state) {
            remedies.push(Remedy::run("Back up to another node", &format!("{set} --to ''")));
        }
        if let Some(target) = suggestion(state) {
            let label = format!("Back up to {target}");
            remedies.push(Remedy::run(&label, &format!("{set} --to {target}")));
        }
        if remedies.is_empty() {
            remedies.push(Remedy::inspect("Show the disks that can be adopted", "disk ls"));
            remedies.push(Remedy::run("Do without these backups", &unset));
        }
        let services = waiting.iter().flat_map(|application| members(state, application));
        let deployed_at = services.map(|service| service.created_at).min().unwrap_or_default();
        let title = match self.stack {
            Some(stack) => format!("The backups of {stack} have no target"),
            None => "Automatic backups have no target".to_owned(),
        };
        let cause = missing.unwrap_or_else(|| {
            format!(
                "No other node can store the backups of {}, so none are made. Add a node, a disk \
                 or a share.",
                waiting.join(", ")
            )
        });
        Some(Problem {
            title,
            cause,
            remedies,
            link: "#/storage?tab=backups".to_owned(),
            ..Problem::of_setting(
                ProblemKind::BackupNoTarget,
                subject,
                last_removal(state, deployed_at),
            )
        })
    }
}

/// Says so if a target names a node that is not a member.
fn missing_node(state: &ClusterState, target: &str) -> Option<String> {
    let BackupTarget::Volume { node: Some(name), .. } = BackupTarget::parse(target)? else {
        return None;
    };
    let mut members = state.task_nodes().filter(|node| !node.has_left);
    let exists = members.any(|node| node.has_name(&name) || node.id.to_string() == name);
    (!exists).then(|| format!("They go to {target}, but the cluster has no node {name}."))
}

/// Policies record no times. A target is usually lost with a node.
fn last_removal(state: &ClusterState, earliest: Timestamp) -> Timestamp {
    let created_at = state.cluster().map(|cluster| cluster.created_at);
    state.removed_nodes().values().copied().chain(created_at).fold(earliest, Timestamp::max)
}
