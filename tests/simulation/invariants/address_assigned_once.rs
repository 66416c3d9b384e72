//! **An address is assigned once.** Non-terminal tasks, services and standalone containers have
//! distinct addresses, and only on their own networks. Subnets do not overlap, and node numbers are
//! unique.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use bramble_cluster::{Address, ClusterState, ContainerNetwork, Subnet};

use super::check_result::{CheckResult, violation};

const NAME: &str = "address_assigned_once";

pub(super) fn check(state: &ClusterState) -> CheckResult {
    let mut owners = BTreeMap::new();
    for task in state.tasks().values().filter(|task| !task.status.state.is_terminal()) {
        for address in &task.addresses {
            record_owner(state, &mut owners, *address, &task.id)?;
        }
        let needs_address = task.node.is_some() && task.spec.network() == ContainerNetwork::Own;
        if needs_address && state.ingress().is_some() && task.addresses.is_empty() {
            return violation(NAME, format!("{} has a node and no address", task.id));
        }
    }
    for service in state.services().values() {
        for address in &service.endpoint.addresses {
            record_owner(state, &mut owners, *address, &service.id)?;
        }
    }
    for attached in state.attached_containers().values() {
        for address in &attached.addresses {
            record_owner(state, &mut owners, *address, &attached.id)?;
        }
    }
    let subnets: Vec<Subnet> =
        state.networks().values().flat_map(|network| network.subnets.iter().copied()).collect();
    for (index, subnet) in subnets.iter().enumerate() {
        if let Some(other) = subnets[..index].iter().find(|other| other.overlaps(*subnet)) {
            return violation(NAME, format!("{subnet} and {other} overlap"));
        }
    }
    let numbered = state.nodes().iter().map(|(_, node)| node.number).filter(|number| *number != 0);
    let numbers: BTreeSet<u16> = numbered.clone().collect();
    if numbers.len() != numbered.count() {
        return violation(NAME, "two nodes have the same number".to_owned());
    }
    Ok(())
}

fn record_owner<'a>(
    state: &ClusterState,
    owners: &mut BTreeMap<Address, &'a dyn Display>,
    address: Address,
    owner: &'a dyn Display,
) -> CheckResult {
    let network = state.networks().get(&address.network);
    if !network.is_some_and(|it| it.subnets.iter().any(|subnet| subnet.contains(address.ip))) {
        return violation(
            NAME,
            format!("{owner} has {}, which is outside every network", address.ip),
        );
    }
    match owners.insert(address, owner) {
        Some(other) => violation(NAME, format!("{owner} and {other} both have {}", address.ip)),
        None => Ok(()),
    }
}
