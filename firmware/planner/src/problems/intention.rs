//! Compares everything that the administrator has asked for with what the nodes have reported.

use bramble_cluster::{ClusterState, DiskSpec, Intention, Node, Stack};

use super::{
    Action, Finding, Problem, ProblemKind, Remedy, Subject, SubjectKind, lan, policy,
    remedy::quoted,
};
use crate::{retirement::Retirement, updates::schedule::is_pinned};

/// The intentions that have had no effect, or cannot have one.
pub(super) fn findings(state: &ClusterState) -> Vec<Finding> {
    let mut problems = Vec::from_iter(lan::changed(state));
    for intention in state.intentions() {
        match intention {
            // The nodes report backups that fail or are overdue: `Source::Backups`.
            Intention::Backups(protection) => problems.extend(policy::of_all(state, protection)),
            // The leader reports routes to closed ports: `Source::Routes`.
            Intention::Service(service) => {
                problems.extend(policy::of_labels(state, service));
                problems.extend(lan::unheld_address(state, service));
            }
            // Its holder reports another device with the address: `Source::FloatingIp`.
            Intention::FloatingIp(address) => problems.extend(lan::taken_address(state, address)),
            // Each node reports what it cannot mount: `Source::Disks`.
            Intention::Disk(name, disk) => problems.extend(abandoned_disk(state, name, disk)),
            // The leader reports failed checks and updates: `Source::StackUpdates`.
            Intention::UpdateWindow(stack) => problems.extend(idle_window(state, stack)),
            Intention::Node(node) => problems.extend(stopped_retirement(state, node)),
            // Only an attempt shows whether these work. `Source::Offsite`, `Ingress`, `Subnets`,
            // `Notifications` and `Mqtt` report the attempts, and `lan::changed` their addresses.
            Intention::Offsite(_)
            | Intention::Ingress(_)
            | Intention::Network(_)
            | Intention::Channel(..)
            | Intention::Server(..) => {}
        }
    }
    problems.into_iter().map(|problem| Finding { problem, causes: Vec::new() }).collect()
}

/// No node tries to mount a disk whose node has been removed, so none reports it.
fn abandoned_disk(state: &ClusterState, name: &str, disk: &DiskSpec) -> Option<Problem> {
    let (id, host) = disk.node.as_ref()?;
    let mut members = state.task_nodes().filter(|node| !node.has_left);
    if members.any(|node| disk.belongs_on(node.id, &node.description.hostname)) {
        return None;
    }
    let since = state.removed_nodes().get(id).copied();
    let since = since.or_else(|| Some(state.node(*id)?.status.since)).unwrap_or_default();
    let remedy = match state.users_of_disk(name).next() {
        Some(_) => Remedy::inspect("Find the disk", "disk ls"),
        None => Remedy::run("Forget the disk", &format!("disk rm {}", quoted(name))),
    };
    Some(Problem {
        key: format!("disk_without_node/{name}"),
        title: format!("Disk {name} has no node"),
        cause: format!(
            "It was connected to {host}, which is no longer in the cluster. To keep using it, \
             connect it to another node and adopt it there under the same name."
        ),
        remedies: vec![remedy],
        link: "#/storage?tab=disks".to_owned(),
        ..Problem::of_setting(ProblemKind::DiskWithoutNode, Subject::cluster(state), since)
    })
}

fn idle_window(state: &ClusterState, stack: &Stack) -> Option<Problem> {
    let name = &stack.name;
    if !is_pinned(state, name) {
        return None;
    }
    let since = state.services_of(name).map(|service| service.created_at).max()?;
    let turn_off = format!("stack auto-update {} --off", quoted(name));
    Some(Problem {
        title: format!("Stack {name} is never updated unattended"),
        cause: "It has an update window, but its Compose file pins every image to a digest."
            .to_owned(),
        remedies: vec![
            Remedy::run("Turn unattended updates off", &turn_off),
            Remedy::new(Action::EditStack, name),
        ],
        ..Problem::of_setting(
            ProblemKind::UpdateWindowIdle,
            Subject::named(SubjectKind::Stack, name),
            since,
        )
    })
}

fn stopped_retirement(state: &ClusterState, node: &Node) -> Option<Problem> {
    let stop = Retirement::stopped(node)?;
    let host = &node.description.hostname;
    let mut resume = Remedy::on_node(Action::RetireNode, node);
    if let Some(successor) = stop.successor.and_then(|id| state.member(id)) {
        resume.command += &format!(" --to {}", quoted(&successor.description.hostname));
    }
    let cancel = format!("node retire {} --cancel", quoted(host));
    Some(Problem {
        title: format!("Node {host} was not retired"),
        cause: format!("Its retirement has stopped: {}.", stop.reason.trim_end_matches('.')),
        remedies: vec![resume, Remedy::run("Keep the node", &cancel)],
        ..Problem::of_setting(ProblemKind::RetirementStopped, Subject::node(node), stop.at)
    })
}
