//! The problems of stored addresses that no longer work on the LAN.

use std::{collections::BTreeSet, net::IpAddr};

use bramble_cluster::{ClusterState, Node, NodeState, Service};

use super::{Action, Finding, Problem, ProblemKind, Remedy, Severity, Subject, SubjectKind};
use crate::renumbering::{self, AddressMap, free_address};

/// One problem for all addresses that belong to a former subnet or router.
pub(super) fn changed(state: &ClusterState) -> Option<Problem> {
    let map = AddressMap::observed(state);
    if map.is_empty() {
        return None;
    }
    let changes = renumbering::plan(state, &map).changes;
    if changes.is_empty() {
        return None;
    }
    let listed = changes.iter().map(|change| match change.old.as_str() {
        "" => change.holder.clone(),
        old => format!("{} ({old})", change.holder),
    });
    let listed = Vec::from_iter(listed).join(", ");
    Some(Problem {
        severity: Severity::Critical,
        title: "The LAN has changed".to_owned(),
        cause: format!("These settings have addresses of a former subnet or router: {listed}."),
        remedies: vec![Remedy::new(Action::Renumber, "")],
        link: "#/nodes".to_owned(),
        ..Problem::of_setting(ProblemKind::LanChanged, Subject::cluster(state), map.since)
    })
}

/// A floating IP that the router has leased to a node stays there when that node fails.
pub(super) fn taken_address(state: &ClusterState, address: IpAddr) -> Option<Problem> {
    let node = ready_nodes(state).find(|node| has_address(node, address))?;
    let free = free_address(state, node.description.subnet_of(address)?, address, &[])?;
    let subject = Subject::cluster(state);
    Some(Problem {
        title: "The floating IP cannot move".to_owned(),
        cause: format!(
            "{address} is also the address of {}. Choose one outside the router's DHCP pool.",
            node.description.hostname
        ),
        remedies: vec![Remedy::run(
            &format!("Use {free}"),
            &format!("cluster update --floating-ip {free}"),
        )],
        ..Problem::of_setting(ProblemKind::FloatingIpTaken, subject, node.status.since)
    })
}

/// A port that is published on an address of the LAN which no node has. Addresses on other subnets
/// can belong to interfaces that nodes do not report.
pub(super) fn unheld_address(state: &ClusterState, service: &Service) -> Option<Problem> {
    let mut ports = service.spec.endpoint.ports.iter();
    let floating_ip = state.usable_floating_ip();
    ports.find_map(|port| {
        port.host_ips.iter().find_map(|address| {
            let mut members = state.task_nodes().filter(|node| !node.has_left);
            if floating_ip == Some(*address) || members.any(|node| has_address(node, *address)) {
                return None;
            }
            let mut uplinks = ready_nodes(state).filter_map(|node| node.description.uplink());
            let (own, _) = uplinks.find(|(_, subnet)| subnet.contains(*address))?;
            let replacement = floating_ip.unwrap_or(own);
            let name = &service.spec.name;
            let since = state.removed_nodes().values().copied().fold(service.created_at, Ord::max);
            let mapping = format!("{address}={replacement}");
            let mut cause = format!("It is published only on {address}, which no node has.");
            let mut remedies = vec![Remedy::new(Action::Renumber, &mapping)];
            if let Some(others) = other_holders(state, service, &mapping) {
                cause += &format!(
                    " Renumbering also replaces that address in {others}. If another device has \
                     it, change only the port."
                );
                let stack =
                    service.spec.stack().filter(|stack| state.stacks().contains_key(*stack));
                remedies.splice(..0, stack.map(|stack| Remedy::new(Action::EditStack, stack)));
            }
            Some(Problem {
                severity: Severity::Critical,
                title: format!("Port {} of {name} is unreachable", port.published),
                cause,
                remedies,
                ..Problem::of_setting(ProblemKind::AddressUnheld, Subject::service(service), since)
            })
        })
    })
}

/// A port that is published on the address of a node that is down. Its service looks healthy, because
/// the tasks can run elsewhere.
pub(super) fn down_address(state: &ClusterState, service: &Service) -> Option<Finding> {
    let members = state.task_nodes().filter(|node| !node.has_left);
    let down = Vec::from_iter(members.filter(|node| node.status.state == NodeState::Down));
    service.spec.endpoint.ports.iter().find_map(|port| {
        port.host_ips.iter().find_map(|address| {
            let node = down.iter().find(|node| has_address(node, *address))?;
            if ready_nodes(state).any(|other| has_address(other, *address)) {
                return None;
            }
            let host = &node.description.hostname;
            let subject = Subject::service(service);
            let problem = Problem {
                key: format!("address_down/{}", service.id),
                title: format!("Port {} of {} is unreachable", port.published, service.spec.name),
                cause: format!("It is published on {address}, and {host} is down."),
                remedies: vec![Remedy::new(Action::Inspect, host)],
                ..Problem::new(ProblemKind::AddressUnheld, subject, node.status.since)
            };
            Some(Finding { problem, causes: vec![SubjectKind::Node.key(node.id)] })
        })
    })
}

/// The settings besides `service` that a mapping changes, as a list; `None` if there are none.
fn other_holders(state: &ClusterState, service: &Service, mapping: &str) -> Option<String> {
    let mut map = AddressMap::default();
    map.insert(mapping).ok()?;
    let changes = renumbering::plan(state, &map).changes.into_iter();
    let mut holders = BTreeSet::from_iter(changes.map(|change| change.holder));
    holders.remove(&format!("service {}", service.spec.name));
    (!holders.is_empty()).then(|| Vec::from_iter(holders).join(", "))
}

fn ready_nodes(state: &ClusterState) -> impl Iterator<Item = &Node> {
    let nodes = state.task_nodes().map(|node| &**node);
    nodes.filter(|node| node.status.state == NodeState::Ready && !node.has_left)
}

fn has_address(node: &Node, address: IpAddr) -> bool {
    node.description.addresses.iter().any(|own| own.ip() == address)
}
