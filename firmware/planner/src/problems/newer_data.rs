//! The problem of a node that has returned with data that its application went on without.

use std::collections::BTreeSet;

use bramble_cluster::{ClusterState, Divergence};

use super::{Action, Finding, Problem, ProblemKind, Remedy, Severity, Subject, SubjectKind};
use crate::{backup::Lineage, volumes::choice::Choice};

const KIND: ProblemKind = ProblemKind::NewerData;

pub(super) fn findings(state: &ClusterState) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut seen = BTreeSet::new();
    for volume in state.volumes().all().values() {
        let Some(divergence) = volume.divergence else { continue };
        let is_available = volume.is_usable() && state.volume_outage(volume).is_none();
        if !is_available || volume.copy.is_empty || seen.contains(&volume.copy.id) {
            continue;
        }
        let Some(choice) = Choice::of(state, volume) else { continue };
        seen.extend(choice.alternatives.iter().map(|member| member.unused.copy.id));
        findings.extend(finding(state, &choice, divergence));
    }
    findings
}

fn finding(state: &ClusterState, choice: &Choice<'_>, divergence: Divergence) -> Option<Finding> {
    let first = choice.alternatives.first()?;
    let service = first.services.first()?;
    let node = state.member(first.unused.node)?;
    let host = &node.description.hostname;
    let subject = match service.spec.stack() {
        Some(stack) => Subject::named(SubjectKind::Stack, stack),
        None => Subject::service(service),
    };
    let remedy = |action| Remedy {
        target: first.unused.copy.id.to_string(),
        ..Remedy::on_volume(action, &first.unused.copy.name, host)
    };
    let key = format!("{KIND}/{}/{}", node.id, subject.name);
    let applications = Vec::from_iter(choice.applications()).join(", ");
    let problem = Problem {
        key,
        severity: Severity::Warning,
        title: format!("Node {host} is back with newer data of {applications}"),
        cause: cause(state, choice, host, divergence),
        remedies: vec![remedy(Action::UseCopies), remedy(Action::DismissCopies)],
        ..Problem::new(KIND, subject, node.status.since)
    };
    Some(Finding { problem, causes: Vec::new() })
}

fn cause(state: &ClusterState, choice: &Choice<'_>, host: &str, divergence: Divergence) -> String {
    let settings = state.settings();
    let members = choice.alternatives.iter();
    let backups =
        members.filter_map(|member| Lineage::of(&member.current.copy.labels).last_backup());
    let origin = match backups.map(|backup| backup.taken_at).min() {
        Some(time) => format!("comes from a backup of {} and ", settings.local_time(time)),
        None => String::new(),
    };
    format!(
        "The data on {host} ({}) has the changes until the node went down at {}. The current data \
         {origin}has the changes since {}. Neither choice merges or deletes files.",
        choice.names().join(", "),
        settings.local_time(divergence.offline_at),
        settings.local_time(divergence.replaced_at),
    )
}
