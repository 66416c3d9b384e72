//! What the services on a retiring node would lose, although no tracked volume holds it.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{ClusterState, Node, Role, Service};

use super::holdings::{active_nodes, names_of, saved_on};
use crate::{
    backup::protection::{is_beside, target_of},
    data::loss::Files,
    scheduler::filter::meets,
};

/// The beginning of the item for data outside the mounts of a service.
pub(super) const LAYER: &str = "writable layer of ";

/// A step for each port that is published on an address of the node.
pub(super) fn ports(state: &ClusterState, node: &Node) -> Vec<String> {
    let mut steps = Vec::new();
    for service in state.services().values() {
        for port in &service.spec.endpoint.ports {
            let own = node.description.addresses.iter().map(|address| address.ip());
            steps.extend(own.filter(|address| port.host_ips.contains(address)).map(|address| {
                format!(
                    "Close port {} of {} on {address}: `bramble problems` then offers another address",
                    port.published, service.spec.name
                )
            }));
        }
    }
    steps
}

/// The steps that give up what a node that is down can neither list nor hand over.
pub(super) fn unreachable(state: &ClusterState, node: &Node) -> Vec<String> {
    let host = &node.description.hostname;
    let backups = names_of(saved_on(state, node.id)).map(|names| {
        format!(
            "Continue without the backups of {names} that {host} stores: make new ones afterwards"
        )
    });
    let trash = format!("Give up any entries of the trash and update checkpoints on {host}");
    backups.into_iter().chain([trash]).collect()
}

/// A step for the backups that would join their own data on the successor.
pub(super) fn exposed_backups(state: &ClusterState, node: &Node, heir: &Node) -> Option<String> {
    let exposed = saved_on(state, node.id).filter(|volume| {
        volume.node == heir.id
            && target_of(state, volume).is_some_and(|target| is_beside(state, node, &target))
    });
    let names = names_of(exposed)?;
    Some(format!(
        "Leave {names} without a backup on another node, because {} then has both the data and \
         its backups: choose another successor, or make new backups afterwards",
        heir.description.hostname
    ))
}

/// A step for the VPN's rule in the router. Without a floating IP, that rule names one of the nodes.
pub(super) fn vpn_rule(state: &ClusterState, node: &Node) -> Option<String> {
    let has_vpn = state.vpn_service().is_some();
    let has_floating_ip = state.cluster()?.spec.floating_ip.is_some();
    let host = &node.description.hostname;
    (has_vpn && !has_floating_ip).then(|| {
        format!(
            "Stop answering the VPN on {host}: if your router forwards its port there, set a \
             floating IP and forward the port to that"
        )
    })
}

/// Why each such item cannot move. `heir` is the successor with the node's names and labels.
pub(super) fn items(
    state: &ClusterState,
    node: &Node,
    heir: &Node,
    files: &Files,
) -> BTreeMap<String, String> {
    let mut items = BTreeMap::new();
    let host = &node.description.hostname;
    for service in state.services().values() {
        let name = &service.spec.name;
        for path in files.lost_paths(state, service, &BTreeSet::from([node.id])) {
            let successor = &heir.description.hostname;
            let reason =
                format!("only {host} has the files that {name} reads: copy them to {successor}");
            items.insert(format!("bind mount {path}"), reason);
        }
        // The tasks of a node that is down have ended, and their replacements wait for a node.
        let is_placed = !service.spec.mode.is_global()
            && !service.spec.mode.is_job()
            && state.replicas(service).desired > 0;
        if is_placed
            && meets(node, &service.spec.task)
            && !can_run_elsewhere(state, service, node, heir)
        {
            let reason = "no other node meets its constraints: change them, or name a successor \
                          with --to, which gets the labels of the node";
            items.insert(format!("service {name}"), reason.to_owned());
        }
        let mut tasks = state.tasks_of(service.id).filter(|task| task.is_alive());
        if service.spec.mode.is_job() || !tasks.any(|task| task.node == Some(node.id)) {
            continue;
        }
        if let Some(layer) = files.layers.iter().find(|layer| layer.service == *name) {
            items.insert(format!("{LAYER}{name}"), layer.warning());
        }
        if files.temporary_holders(state, service).contains(&node.id) {
            let reason = "it is deleted when the task moves: save its files with `docker cp`, and \
                          mount a named volume there";
            items.insert(format!("temporary volume of {name}"), reason.to_owned());
        }
    }
    items
}

fn can_run_elsewhere(state: &ClusterState, service: &Service, node: &Node, heir: &Node) -> bool {
    let promoted = Node { role: Role::Manager, ..heir.clone() };
    let promoted = (node.role == Role::Manager).then_some(&promoted);
    let others = active_nodes(state).filter(|other| other.id != node.id);
    others.chain([heir]).chain(promoted).any(|other| meets(other, &service.spec.task))
}
