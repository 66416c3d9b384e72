//! Tests of which tasks use the encrypted tunnel.

use std::{collections::BTreeSet, net::SocketAddr};

use bramble_cluster::{
    Address, Attachment, ContainerId, MappedNetwork, MappedNode, MappedTask, NetworkDriver,
    NetworkId, NetworkMap, NodeId, ServiceId, Slot, Subnet, TaskId,
};

use super::super::{Peer, Plan};
use crate::linked::{LinkMap, LinkedContainer};

const PLAIN: NetworkId = NetworkId::from_random(1);
const SECRET: NetworkId = NetworkId::from_random(2);
const OTHER: NetworkId = NetworkId::from_random(3);

fn node(number: u8) -> NodeId {
    NodeId::from_random(number.into())
}

fn subnet(network: NetworkId) -> Subnet {
    format!("10.{}.0.0/24", network.bits()).parse().expect("parse the subnet")
}

/// A task's address has the task's number.
fn address(network: NetworkId, number: u8) -> Address {
    Address {
        network,
        ip: subnet(network).address(number.into()).expect("the address is in the subnet"),
    }
}

/// A map of three nodes, with tasks given as (number, node, networks).
fn map(tasks: &[(u8, u8, &[NetworkId])]) -> NetworkMap {
    let member = |number: u8| MappedNode {
        hostname: format!("board{number}"),
        addresses: vec![SocketAddr::from(([192, 0, 2, number], 7420))],
        is_ready: true,
        former_names: Vec::new(),
        number: number.into(),
        ip: Some(address(PLAIN, number).ip),
        tunnel_key: (number != 3).then_some([number; 32]),
    };
    let network = |id: NetworkId| MappedNetwork {
        name: id.to_string(),
        subnets: vec![subnet(id)],
        is_ingress: id == PLAIN,
        is_encrypted: id != PLAIN,
        driver: NetworkDriver::Mesh,
    };
    let task = |(number, member, networks): &(u8, u8, &[NetworkId])| {
        let task = MappedTask {
            service: ServiceId::from_random(1),
            slot: Slot::Replica(u32::from(*number)),
            node: node(*member),
            addresses: networks.iter().map(|network| address(*network, *number)).collect(),
            is_serving: true,
            hostname: String::new(),
        };
        (TaskId::from_random(u128::from(*number)), task)
    };
    NetworkMap {
        nodes: (1..=3).map(|number| (node(number), member(number))).collect(),
        networks: [PLAIN, SECRET, OTHER].map(|id| (id, network(id))).into(),
        tasks: tasks.iter().map(task).collect(),
        ..NetworkMap::default()
    }
}

/// A container of this node on some networks.
fn container(number: u8, networks: &[NetworkId]) -> LinkMap {
    let attachment = |network: &NetworkId| Attachment {
        network: *network,
        ip: address(*network, number).ip,
        subnet: subnet(*network),
        has_egress: *network == PLAIN,
    };
    let attachments = networks.iter().map(attachment).collect();
    let container = LinkedContainer { attachments, ..LinkedContainer::default() };
    LinkMap::from([(ContainerId::from_random(number.into()), container)])
}

fn plan(map: &NetworkMap, containers: &LinkMap) -> Plan {
    Plan::new(map, node(1), containers, &BTreeSet::new(), &Plan::default())
}

#[test]
fn encrypted_networks_have_no_route_through_the_plain_tunnel() {
    let map = map(&[
        (11, 1, &[SECRET, PLAIN]),
        (12, 2, &[SECRET, PLAIN]),
        (13, 2, &[OTHER, PLAIN]),
        (14, 2, &[SECRET, PLAIN]),
        (15, 3, &[SECRET, PLAIN]),
    ]);
    let local = plan(&map, &container(11, &[SECRET, PLAIN]));
    let open: Vec<String> = local.routes.keys().map(ToString::to_string).collect();
    assert_eq!(open, ["10.1.0.12", "10.1.0.13", "10.1.0.14", "10.1.0.15"]);
    let secure = local.secure.as_ref().expect("a container needs it");
    assert_eq!((secure.key, &secure.subnets), (Some([1; 32]), &[subnet(SECRET)].into()));
    // Excludes networks without a local container, and nodes without a key.
    let ips = [12, 14].map(|number| address(SECRET, number).ip).into();
    let endpoint = SocketAddr::from(([192, 0, 2, 2], 7421));
    assert_eq!(secure.peers, [([2; 32], Peer { endpoint, ips })].into());
    assert_eq!(local.unrouted(), [subnet(PLAIN), subnet(OTHER)].into());
    assert_eq!(local.encrypted, [subnet(SECRET), subnet(OTHER)].into());
}

#[test]
fn a_node_without_a_container_on_an_encrypted_network_has_no_encrypted_tunnel() {
    let map = map(&[(11, 1, &[PLAIN]), (12, 2, &[SECRET, PLAIN])]);
    let local = plan(&map, &container(11, &[PLAIN]));
    assert_eq!(local.secure, None);
    assert_eq!(local.unrouted(), local.subnets, "the subnet has an unreachable route");
}
