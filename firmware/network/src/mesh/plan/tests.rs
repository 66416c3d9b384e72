mod ingress;
mod secure;

use std::collections::BTreeSet;

use bramble_cluster::{
    Address, Attachment, ContainerId, MappedAttachedContainer, MappedEndpoint, MappedNetwork,
    MappedNode, MappedTask, NetworkDriver, NetworkId, NetworkMap, NodeId, PortConfig, PortProtocol,
    PublishMode, ServiceId, Slot, TaskId,
};

use super::{Frontend, Plan};
use crate::linked::LinkMap;

const INGRESS: NetworkId = NetworkId::from_random(1);
const SERVICE: ServiceId = ServiceId::from_random(1);

fn node(number: u8) -> NodeId {
    NodeId::from_random(number.into())
}

fn port(mode: PublishMode) -> PortConfig {
    let (protocol, name) = (PortProtocol::Tcp, String::new());
    PortConfig { name, protocol, target: 80, published: 8080, mode, host_ips: Vec::new() }
}

/// Three nodes, with a task of the service on each of `tasks`.
fn map(tasks: &[u8], mode: PublishMode) -> NetworkMap {
    let member = |number: u8| MappedNode {
        hostname: format!("pi-{number}"),
        addresses: vec![([192, 0, 2, number], 7420).into()],
        is_ready: true,
        former_names: Vec::new(),
        number: number.into(),
        ip: Some([10, 0, 0, number].into()),
        tunnel_key: None,
    };
    let task = |number: u8| MappedTask {
        service: SERVICE,
        slot: Slot::Replica(number.into()),
        node: node(number),
        addresses: vec![Address { network: INGRESS, ip: [10, 0, 4, number].into() }],
        is_serving: true,
        hostname: String::new(),
    };
    let network = MappedNetwork {
        name: "ingress".to_owned(),
        subnets: vec!["10.0.0.0/16".parse().expect("parse the subnet")],
        is_ingress: true,
        is_encrypted: false,
        driver: NetworkDriver::Mesh,
    };
    let endpoint = MappedEndpoint { ports: vec![port(mode)], ..MappedEndpoint::default() };
    NetworkMap {
        nodes: (1..=3).map(|number| (node(number), member(number))).collect(),
        tasks: tasks.iter().map(|it| (TaskId::from_random((*it).into()), task(*it))).collect(),
        networks: [(INGRESS, network)].into(),
        endpoints: [(SERVICE, endpoint)].into(),
        ..NetworkMap::default()
    }
}

fn plan(map: &NetworkMap, unreachable: &[u8]) -> Plan {
    let unreachable: BTreeSet<NodeId> = unreachable.iter().map(|number| node(*number)).collect();
    Plan::new(map, node(1), &LinkMap::new(), &unreachable, &Plan::default())
}

/// The last octet of each backend address.
fn targets(plan: &Plan) -> Vec<u8> {
    let ips = plan.targets().into_iter().map(|ip| ip.to_string());
    ips.filter_map(|ip| ip.rsplit('.').next()?.parse().ok()).collect()
}

#[test]
fn a_published_port_skips_tasks_on_unreachable_nodes() {
    let map = map(&[1, 2, 3], PublishMode::Ingress);
    assert_eq!(targets(&plan(&map, &[])), [1, 2, 3]);
    assert_eq!(targets(&plan(&map, &[2])), [1, 3]);
    assert_eq!(targets(&plan(&map, &[1, 2, 3])), [1], "local tasks always remain backends");
    let remote = self::map(&[2], PublishMode::Ingress);
    assert_eq!(targets(&plan(&remote, &[2])), [2], "unreachable backends are the last resort");
}

#[test]
fn a_host_mode_port_is_open_only_on_nodes_with_a_task() {
    let frontend = Frontend::Port(PortProtocol::Tcp, 8080);
    let local = plan(&map(&[1, 2], PublishMode::Host), &[]);
    assert_eq!(targets(&local), [1]);
    assert!(local.frontends.contains_key(&frontend));
    let remote = plan(&map(&[2, 3], PublishMode::Host), &[]);
    assert!(remote.frontends.is_empty());
    let empty = plan(&map(&[], PublishMode::Ingress), &[]);
    assert!(empty.frontends[&frontend].targets.is_empty(), "the port rejects connections");
}

#[test]
fn a_stopping_task_keeps_its_route_but_gets_no_new_connections() {
    let mut map = map(&[1, 2], PublishMode::Ingress);
    map.tasks.get_mut(&TaskId::from_random(2)).unwrap().is_serving = false;
    let plan = plan(&map, &[]);
    assert_eq!(targets(&plan), [1]);
    assert!(plan.is_known([10, 0, 4, 2].into()));
    assert!(!plan.is_known([10, 0, 4, 3].into()));
}

#[test]
fn a_node_that_the_map_does_not_know_has_no_mesh() {
    let map = map(&[2], PublishMode::Ingress);
    let plan = Plan::new(&map, node(9), &LinkMap::new(), &BTreeSet::new(), &Plan::default());
    assert_eq!(plan, Plan::default());
}

#[test]
fn remote_standalone_containers_get_routes() {
    let mut map = map(&[1], PublishMode::Ingress);
    let attachment = Attachment {
        network: INGRESS,
        ip: [10, 0, 5, 1].into(),
        subnet: "10.0.0.0/16".parse().expect("parse the subnet"),
        has_egress: true,
    };
    let (attachments, names) = (vec![attachment], Default::default());
    let attached = MappedAttachedContainer {
        node: node(3),
        attachments,
        names,
        error: String::new(),
        is_node_up: true,
    };
    map.attached_containers.insert(ContainerId::from_random(9), attached);
    assert_eq!(plan(&map, &[]).routes.get(&[10, 0, 5, 1].into()), Some(&3));
}

#[test]
fn host_addresses_limit_a_port_in_both_modes() {
    let tcp = PortProtocol::Tcp;
    for mode in [PublishMode::Ingress, PublishMode::Host] {
        let frontends = |ip: [u8; 4]| {
            let mut map = map(&[1, 2], mode);
            map.endpoints.get_mut(&SERVICE).unwrap().ports[0].host_ips = vec![ip.into()];
            plan(&map, &[]).frontends.into_keys().collect::<Vec<_>>()
        };
        assert_eq!(frontends([127, 0, 0, 1]), [Frontend::Bound(tcp, 8080, [127, 0, 0, 1].into())]);
        assert_eq!(frontends([0; 4]), [Frontend::Port(tcp, 8080)]);
    }
}
