//! The checks of `bramble doctor`. To add one, write a function and put it in a list below.

use std::{collections::BTreeSet, time::Duration};

use bramble_api_types::{
    diagnostics::{HardwareStatus, NodeReport},
    enum_names::{Availability, NodeState, UpdateState},
    node::NodeRole,
    problem::SubjectKind,
};

use super::survey::{Failure, Survey, SurveyedNode};
use crate::command::human;

/// Checks of the cluster as a whole.
const CLUSTER_CHECKS: &[fn(&Survey) -> Vec<Finding>] =
    &[leader, versions, problems, node_states, services];
/// Checks of how a node responded.
const CONTACT_CHECKS: &[fn(&SurveyedNode) -> Vec<Finding>] = &[reachability, clock];
/// Checks of one node's report.
const NODE_CHECKS: &[fn(&NodeReport) -> Vec<Finding>] =
    &[membership, health_warnings, daemon_restarts, kernel_errors, hardware, last_update];

const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(60);
/// The message that the supervisor logs when the daemon crashes.
const RESTART_MESSAGE: &str = "the daemon exited; restarting it";

/// A problem and its remedy.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) problem: String,
    pub(super) next_step: String,
}

#[derive(Debug)]
pub(super) struct Findings {
    pub(super) cluster: Vec<Finding>,
    /// Each node's findings, in the order of the survey's nodes.
    pub(super) nodes: Vec<Vec<Finding>>,
}

pub(super) fn run(survey: &Survey) -> Findings {
    let of_node = |node: &SurveyedNode| {
        let reported = node.report.iter().flat_map(|it| NODE_CHECKS.iter().flat_map(|run| run(it)));
        CONTACT_CHECKS.iter().flat_map(|run| run(node)).chain(reported).collect()
    };
    Findings {
        cluster: CLUSTER_CHECKS.iter().flat_map(|run| run(survey)).collect(),
        nodes: survey.nodes.iter().map(of_node).collect(),
    }
}

fn finding(problem: impl Into<String>, next_step: impl Into<String>) -> Finding {
    Finding { problem: problem.into(), next_step: next_step.into() }
}

/// A worker keeps reporting the last leader that it knew, so only the leader's own report counts.
fn leader(survey: &Survey) -> Vec<Finding> {
    let leads = |report: &NodeReport| report.membership.leader.as_ref() == Some(&report.id);
    let is_outdated = |node: &SurveyedNode| matches!(node.report, Err(Failure::Outdated));
    let mut outdated = survey.nodes.iter().filter(|node| is_outdated(node));
    let is_followed = |id| survey.reports().any(|it| it.membership.leader.as_ref() == Some(id));
    let has_leader = survey.reports().any(leads) || outdated.any(|node| is_followed(&node.id));
    if has_leader || !survey.reports().any(|report| report.membership.is_member) {
        return Vec::new();
    }
    vec![finding(
        "no leader is reachable: the cluster cannot accept changes",
        "start or unlock most of the managers; if they are lost, see docs/disaster-recovery.md",
    )]
}

fn versions(survey: &Survey) -> Vec<Finding> {
    let recorded = survey.cluster.iter().flat_map(|it| &it.nodes).map(|node| node.version.as_str());
    let versions: BTreeSet<_> = survey.reports().map(|it| &*it.version).chain(recorded).collect();
    if versions.len() < 2 {
        return Vec::new();
    }
    vec![finding(
        format!("nodes run different versions: {}", Vec::from_iter(versions).join(", ")),
        "finish the update; `bramble node ls` shows each node's version",
    )]
}

fn problems(survey: &Survey) -> Vec<Finding> {
    let all = survey.cluster.iter().flat_map(|cluster| &cluster.problems);
    let findings = all.map(|problem| {
        let effects = problem.consequence_texts().into_iter().map(|text| format!(" {text}."));
        let text = format!("{}. {}{}", problem.title, problem.cause, String::from_iter(effects));
        let step = problem.remedies.first().map(|it| format!("run `{}`", it.command));
        finding(text, step.as_deref().unwrap_or("no action is needed"))
    });
    findings.collect()
}

/// Whether [`problems`] covers an object. It omits a service that is starting, and everything in
/// the report of an earlier release.
fn is_explained(survey: &Survey, kind: &SubjectKind, name: &str) -> bool {
    let all = survey.cluster.iter().flat_map(|cluster| &cluster.problems);
    all.flat_map(|it| it.subjects()).any(|it| it.kind == *kind && it.name == name)
}

fn node_states(survey: &Survey) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in survey.cluster.iter().flat_map(|cluster| &cluster.nodes) {
        let name = &node.hostname;
        if is_explained(survey, &SubjectKind::Node, name) {
            continue;
        }
        if node.state != NodeState::Ready {
            let problem = format!("node {name} is {}", node.state);
            findings.push(finding(problem, format!("run `bramble why {name}`")));
        } else if node.availability != Availability::Active && node.role != NodeRole::Witness {
            findings.push(finding(
                format!("node {name} accepts no tasks: its availability is {}", node.availability),
                format!("if that is not intended, run `bramble node update --availability active {name}`"),
            ));
        }
    }
    findings
}

fn services(survey: &Survey) -> Vec<Finding> {
    let mut findings = Vec::new();
    for service in survey.cluster.iter().flat_map(|cluster| &cluster.services) {
        let (name, running, desired) = (&service.name, service.running, service.desired);
        if is_explained(survey, &SubjectKind::Service, name) {
            continue;
        }
        if running < desired && !service.is_job {
            let problem = format!("service {name} runs {running} of {desired} tasks");
            findings.push(finding(problem, format!("run `bramble why {name}`")));
        }
        if service.update_state.as_ref().is_some_and(UpdateState::is_paused) {
            findings.push(finding(
                format!("the update of service {name} is paused: {}", service.update_message),
                format!("run `bramble service ps --no-trunc {name}`, then update or roll back"),
            ));
        }
    }
    findings
}

fn reachability(node: &SurveyedNode) -> Vec<Finding> {
    let Err(failure) = &node.report else { return Vec::new() };
    let next_step = match failure {
        Failure::Outdated => "update the node",
        Failure::Unreachable(_) => {
            "check its power and network, connect to it with --host, or read status.txt on its SD card"
        }
    };
    vec![finding(format!("no report: {failure}"), next_step)]
}

fn clock(node: &SurveyedNode) -> Vec<Finding> {
    if node.clock_offset <= CLOCK_OFFSET_MAX {
        return Vec::new();
    }
    let offset = human::duration(node.clock_offset).to_lowercase();
    vec![finding(
        format!("its clock differs from this computer's by {offset}"),
        "check that it reaches a time server; `[time] servers` in bramble.toml sets one",
    )]
}

fn membership(report: &NodeReport) -> Vec<Finding> {
    let membership = &report.membership;
    if membership.is_locked {
        vec![finding("this manager is locked", "run `docker swarm unlock` on it")]
    } else if membership.is_discovering {
        vec![finding(
            "it has not joined a cluster yet",
            "compare the key or token in its bramble.toml, or run `bramble node approve` on a member",
        )]
    } else {
        Vec::new()
    }
}

fn health_warnings(report: &NodeReport) -> Vec<Finding> {
    let next_step = |kind: &str| match kind {
        "power" => "check the power supply, its cable and the cooling".to_owned(),
        "disk" => "free space with `bramble image prune`, or replace the disk".to_owned(),
        "network" => "check the cable, DHCP, and [network] and [wifi] in bramble.toml".to_owned(),
        "firewall" => format!("run the command as root on {}", report.hostname),
        "cgroups" => "enable the controller and reboot the node".to_owned(),
        "configuration" => "fix bramble.toml and restart the node".to_owned(),
        "backups" | "volumes" => "run `bramble volume ls`".to_owned(),
        "updates" | "firmware" => "run `bramble os status`".to_owned(),
        "boot" => format!("run `bramble node logs --kernel {}`", report.hostname),
        _ => format!("run `bramble node logs {}`", report.hostname),
    };
    report.warnings.iter().map(|it| finding(&it.text, next_step(&it.kind))).collect()
}

fn daemon_restarts(report: &NodeReport) -> Vec<Finding> {
    let next_step = format!("run `bramble node logs {}` and report the crash", report.hostname);
    match count(report, "daemon", &[RESTART_MESSAGE]) {
        0 => Vec::new(),
        1 => vec![finding("the daemon crashed once since boot", next_step)],
        count => vec![finding(format!("the daemon crashed {count} times since boot"), next_step)],
    }
}

/// A Linux host's kernel log also covers disks and programs that are not Bramble's.
fn kernel_errors(report: &NodeReport) -> Vec<Finding> {
    let disk = ["I/O error", "EXT4-fs error"].as_slice();
    let memory = ["Out of memory: Killed"].as_slice();
    let errors = [
        (disk, "the kernel logged disk errors", "back up its volumes and replace the disk"),
        (memory, "the node ran out of memory", "set memory limits on its containers"),
    ];
    let is_logged = |patterns| report.is_appliance && count(report, "kernel", patterns) > 0;
    let logged = errors.into_iter().filter(|(patterns, ..)| is_logged(patterns));
    logged.map(|(_, problem, next_step)| finding(problem, next_step)).collect()
}

fn hardware(report: &NodeReport) -> Vec<Finding> {
    let is_warned = |detail: &str| report.warnings.iter().any(|it| detail.contains(&it.text));
    let faults = report.hardware.iter().filter(|row| row.status == HardwareStatus::Problem);
    let next_step = "compare with hardware/known-limits.md, and report it if it is not listed";
    let new = faults.filter(|row| !is_warned(&row.detail));
    new.map(|row| finding(format!("{}: {}", row.name, row.detail), next_step)).collect()
}

fn last_update(report: &NodeReport) -> Vec<Finding> {
    let Some(failure) = &report.os.failure else { return Vec::new() };
    let problem = format!("the update to {} failed: {}", failure.version, failure.reason);
    vec![finding(problem, "fix the cause and run `bramble os update` again")]
}

/// The number of lines in a log that contain one of `patterns`.
fn count(report: &NodeReport, log: &str, patterns: &[&str]) -> usize {
    let lines = report.logs.get(log).into_iter().flatten();
    lines.filter(|line| patterns.iter().any(|pattern| line.text.contains(pattern))).count()
}
