use std::net::IpAddr;

use crate::{
    Address, Applied, AttachedContainer, ClusterState, Command, ContainerId, NetworkSpec, NodeId,
    NodeState, Outcome, OverlayAttachment, Rejection, Version,
    sample::{admission, apply_one, bootstrapped, network_id, node_id, subnet},
};

fn address(last: u8) -> Address {
    Address { network: network_id(1), ip: IpAddr::from([10, 1, 0, last]) }
}

/// The sample cluster with a second node and attachable network 1 (10.1.0.0/24).
fn with_network() -> ClusterState {
    let mut state = bootstrapped();
    let create = |number: u128, is_attachable| {
        let spec =
            NetworkSpec { name: format!("n{number}"), is_attachable, ..NetworkSpec::default() };
        Command::CreateNetwork { id: network_id(number), spec: Box::new(spec) }
    };
    let (id, version) = (network_id(1), Version(0));
    for command in [
        Command::AdmitNode(Box::new(admission(2))),
        create(1, true),
        create(2, false),
        Command::SetSubnets { id, version, subnets: vec![subnet("10.1.0.0/24")] },
    ] {
        apply_one(&mut state, 2_000, command).expect("apply the command");
    }
    state
}

fn attached_container(number: u128, network: u128, ips: &[Address]) -> AttachedContainer {
    let names = vec![format!("shop-{number}")];
    let ips = ips.iter().map(|address| address.ip).collect();
    let attachments = vec![OverlayAttachment { network: network_id(network), names, ips }];
    AttachedContainer {
        id: ContainerId::from_random(number),
        node: node_id(2),
        attachments,
        ..AttachedContainer::default()
    }
}

fn put(state: &mut ClusterState, attached: AttachedContainer) -> Outcome {
    apply_one(state, 2_000, Command::PutAttachedContainer(Box::new(attached)))
}

fn set_addresses(state: &mut ClusterState, number: u128, addresses: &[Address]) -> Outcome {
    let (id, version) = (ContainerId::from_random(number), Version(0));
    let (addresses, error) = (addresses.to_vec(), String::new());
    apply_one(state, 2_000, Command::SettleAttachedContainer { id, version, addresses, error })
}

fn addresses(state: &ClusterState, number: u128) -> Vec<Address> {
    state.attached_containers()[&ContainerId::from_random(number)].addresses.clone()
}

#[test]
fn container_addresses_are_reserved_until_removal() {
    let mut state = with_network();
    assert_eq!(put(&mut state, attached_container(1, 1, &[])), Ok(Applied::Done));
    assert_eq!(put(&mut state, attached_container(1, 1, &[])), Ok(Applied::Unchanged));
    assert_eq!(set_addresses(&mut state, 1, &[address(5)]), Ok(Applied::Done));
    let taken = Err(Rejection::AddressTaken { address: address(5).ip });
    assert_eq!(put(&mut state, attached_container(2, 1, &[address(5)])), taken);
    assert_eq!(put(&mut state, attached_container(2, 1, &[address(6)])), Ok(Applied::Done));
    assert_eq!(set_addresses(&mut state, 2, &[address(6), address(5)]), taken);
    assert!(state.is_taken(&address(5)));
    let remove = Command::RemoveAttachedContainer { id: ContainerId::from_random(1) };
    assert_eq!(apply_one(&mut state, 2_000, remove.clone()), Ok(Applied::Done));
    assert_eq!(apply_one(&mut state, 2_000, remove), Ok(Applied::Unchanged));
    assert_eq!(put(&mut state, attached_container(3, 1, &[address(5)])), Ok(Applied::Done));
    assert!(
        put(&mut state, attached_container(4, 1, &[address(1)])).is_err(),
        "the gateway's address"
    );
}

#[test]
fn only_attachable_networks_accept_containers() {
    let rejection =
        put(&mut with_network(), attached_container(1, 2, &[])).expect_err("not attachable");
    assert_eq!(
        rejection.to_string(),
        "Could not attach to network n2: rpc error: code = PermissionDenied desc = network n2 not \
         manually attachable"
    );
}

#[test]
fn an_updated_container_keeps_its_valid_addresses() {
    let mut state = with_network();
    put(&mut state, attached_container(1, 1, &[])).expect("the command is accepted");
    set_addresses(&mut state, 1, &[address(5)]).expect("the address is free");
    let mut renamed = attached_container(1, 1, &[]);
    renamed.attachments[0].names.push("db".to_owned());
    put(&mut state, renamed).expect("update the container");
    assert_eq!(addresses(&state, 1), [address(5)]);
    put(&mut state, attached_container(1, 1, &[address(9)])).expect("the address is free");
    assert_eq!(addresses(&state, 1), [address(9)]);
    let elsewhere = AttachedContainer { node: node_id(1), ..attached_container(1, 1, &[]) };
    assert!(put(&mut state, elsewhere).is_err(), "a run belongs to one node");
}

#[test]
fn containers_on_live_nodes_block_network_removal() {
    let mut state = with_network();
    put(&mut state, attached_container(1, 1, &[address(5)])).expect("the address is free");
    let remove = Command::RemoveNetwork { id: network_id(1) };
    let rejection =
        apply_one(&mut state, 2_000, remove.clone()).expect_err("the network is in use");
    assert!(rejection.to_string().contains("container shop-1 on pi-2"), "{rejection}");
    set_node_state(&mut state, node_id(2), NodeState::Down);
    assert_eq!(apply_one(&mut state, 2_000, remove), Ok(Applied::Done));
    assert!(state.attached_containers().is_empty());
}

#[test]
fn removing_a_node_removes_its_containers() {
    let mut state = with_network();
    put(&mut state, attached_container(1, 1, &[address(5)])).expect("the address is free");
    let remove = Command::RemoveNode { id: node_id(2), is_forced: true };
    apply_one(&mut state, 2_000, remove).expect("remove the node");
    assert!(state.attached_containers().is_empty() && !state.is_taken(&address(5)));
    assert!(put(&mut state, attached_container(1, 1, &[])).is_err(), "its node was removed");
}

fn set_node_state(state: &mut ClusterState, id: NodeId, node_state: NodeState) {
    let (version, message) = (Version(0), String::new());
    let command = Command::SetNodeState { id, version, state: node_state, message };
    apply_one(state, 2_000, command).expect("the node exists");
}

#[test]
fn a_snapshot_preserves_containers_and_addresses() {
    let mut state = with_network();
    put(&mut state, attached_container(1, 1, &[address(5)])).expect("the address is free");
    let decoded =
        crate::snapshot::decode(&crate::snapshot::encode(&state)).expect("decode the snapshot");
    assert_eq!(decoded, state);
    assert!(decoded.is_taken(&address(5)));
}
