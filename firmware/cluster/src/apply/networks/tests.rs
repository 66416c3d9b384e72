use std::net::IpAddr;

use crate::{
    Address, Applied, ClusterState, Command, Endpoint, NetworkAttachment, NetworkDriver,
    NetworkSpec, Outcome, Rejection, SubnetSpec, TaskReport, TaskState, TaskStatus, Version,
    sample::{
        apply_one, at, bootstrapped, network_id, new_task, node_id, service_id, spec, subnet,
        task_id,
    },
};

fn network(name: &str, subnets: &[&str]) -> NetworkSpec {
    let requested = |text: &&str| SubnetSpec {
        subnet: subnet(text),
        range: None,
        gateway: None,
        reserved: Default::default(),
    };
    let subnets = subnets.iter().map(requested).collect();
    NetworkSpec { name: name.to_owned(), subnets, ..NetworkSpec::default() }
}

fn create(state: &mut ClusterState, number: u128, spec: NetworkSpec) -> Outcome {
    apply_one(state, 2_000, Command::CreateNetwork { id: network_id(number), spec: Box::new(spec) })
}

fn set_subnet(state: &mut ClusterState, number: u128, text: &str) -> Outcome {
    let (id, subnets) = (network_id(number), vec![subnet(text)]);
    apply_one(state, 2_000, Command::SetSubnets { id, version: Version(0), subnets })
}

fn address(last: u8) -> Address {
    Address { network: network_id(1), ip: IpAddr::from([10, 1, 0, last]) }
}

/// The sample cluster with network 1, `back` (10.1.0.0/24).
fn with_network() -> ClusterState {
    let mut state = bootstrapped();
    create(&mut state, 1, network("back", &[])).unwrap();
    set_subnet(&mut state, 1, "10.1.0.0/24").unwrap();
    state
}

/// A task of service 7 on node 1, with the given addresses.
fn with_addresses(number: u128, slot: u32, addresses: &[Address]) -> Command {
    match new_task(number, 7, slot, Some(1)) {
        Command::CreateTask(mut new) => {
            new.addresses = addresses.to_vec();
            Command::CreateTask(new)
        }
        other => other,
    }
}

#[test]
fn an_address_is_reserved_until_its_task_ends() {
    let mut state = with_network();
    assert!(apply_one(&mut state, 2_000, with_addresses(1, 1, &[address(5)])).is_ok());
    let taken = Err(Rejection::AddressTaken { address: address(5).ip });
    assert_eq!(apply_one(&mut state, 2_000, with_addresses(2, 2, &[address(5)])), taken);
    let endpoint = Endpoint { addresses: vec![address(5)], ports: Vec::new() };
    let id = service_id(7);
    assert_eq!(apply_one(&mut state, 2_000, Command::SetEndpoint { id, endpoint }), taken);
    let endpoint = Endpoint { addresses: vec![address(6)], ports: Vec::new() };
    let set = Command::SetEndpoint { id, endpoint };
    assert_eq!(apply_one(&mut state, 2_000, set.clone()), Ok(Applied::Done));
    assert_eq!(apply_one(&mut state, 2_000, set), Ok(Applied::Unchanged));
    assert!(apply_one(&mut state, 2_000, with_addresses(2, 2, &[address(6)])).is_err());
    let twice = with_addresses(2, 2, &[address(7), address(7)]);
    assert!(apply_one(&mut state, 2_000, twice).is_err());
    let status = TaskStatus { state: TaskState::Failed, since: at(2), ..TaskStatus::default() };
    let reports = vec![TaskReport { id: task_id(1), status }];
    apply_one(&mut state, 2_000, Command::ReportTasks { node: node_id(1), reports }).unwrap();
    assert!(apply_one(&mut state, 2_000, with_addresses(2, 2, &[address(5)])).is_ok());
    let elsewhere = Address { ip: IpAddr::from([10, 2, 0, 1]), ..address(1) };
    assert!(apply_one(&mut state, 2_000, with_addresses(3, 3, &[elsewhere])).is_err());
}

#[test]
fn a_subnet_overlap_error_names_the_other_network() {
    let mut state = with_network();
    let rejection = create(&mut state, 2, network("front", &["10.1.0.128/25"])).unwrap_err();
    assert_eq!(
        rejection.to_string(),
        "the subnet 10.1.0.128/25 overlaps 10.1.0.0/24 of network back"
    );
    let mut description = state.node(node_id(2)).unwrap().description.clone();
    description.networks = vec![subnet("192.168.1.0/24")];
    let id = node_id(2);
    apply_one(&mut state, 2_000, Command::DescribeNode { id, description }).unwrap();
    let rejection = create(&mut state, 2, network("front", &["192.168.0.0/16"])).unwrap_err();
    assert!(rejection.to_string().ends_with("of the LAN of node pi-2"), "{rejection}");
    create(&mut state, 2, network("front", &[])).unwrap();
    assert!(set_subnet(&mut state, 2, "10.1.0.0/24").is_err());
    assert!(set_subnet(&mut state, 2, "10.2.0.0/24").is_ok());
    assert!(set_subnet(&mut state, 2, "10.3.0.0/24").is_err(), "the subnet is already set");
}

#[test]
fn removing_a_used_network_fails_and_lists_its_users() {
    let mut state = with_network();
    let mut named = spec("db");
    let attachment = NetworkAttachment { target: "back".to_owned(), aliases: Vec::new() };
    std::sync::Arc::make_mut(&mut named.task).networks = vec![attachment];
    let id = service_id(8);
    apply_one(&mut state, 2_000, Command::CreateService { id, spec: Box::new(named) }).unwrap();
    let remove = Command::RemoveNetwork { id: network_id(1) };
    let rejection = apply_one(&mut state, 2_000, remove.clone()).unwrap_err();
    assert_eq!(rejection.to_string(), "network back is in use by service db");
    apply_one(&mut state, 2_000, Command::RemoveService { id }).unwrap();
    assert_eq!(apply_one(&mut state, 2_000, remove.clone()), Ok(Applied::Done));
    assert!(matches!(apply_one(&mut state, 2_000, remove), Err(Rejection::NotFound { .. })));
}

#[test]
fn a_service_on_an_unknown_network_is_rejected() {
    let mut state = bootstrapped();
    for (target, is_known) in [("bridge", true), ("host", true), ("none", true), ("back", false)] {
        let mut named = spec(&format!("on-{target}"));
        let attachment = NetworkAttachment { target: target.to_owned(), aliases: Vec::new() };
        std::sync::Arc::make_mut(&mut named.task).networks = vec![attachment];
        let id = service_id(100 + u128::from(state.version().0));
        let created =
            apply_one(&mut state, 2_000, Command::CreateService { id, spec: Box::new(named) });
        assert_eq!(created.is_ok(), is_known, "{target}: {created:?}");
    }
}

#[test]
fn a_new_ingress_network_replaces_an_unused_one() {
    let mut state = bootstrapped();
    let ingress = |name| NetworkSpec { is_ingress: true, ..network(name, &[]) };
    create(&mut state, 1, ingress("ingress")).unwrap();
    create(&mut state, 2, ingress("mine")).unwrap();
    assert_eq!(state.networks().len(), 1);
    assert_eq!(state.ingress().map(|network| network.id), Some(network_id(2)));
    set_subnet(&mut state, 2, "10.0.0.0/16").unwrap();
    let ip = IpAddr::from([10, 0, 4, 1]);
    let task = with_addresses(1, 1, &[Address { network: network_id(2), ip }]);
    apply_one(&mut state, 2_000, task).unwrap();
    assert!(create(&mut state, 3, ingress("other")).is_err(), "a task has an address there");
}

#[test]
fn node_numbers_are_unique() {
    let mut state = bootstrapped();
    let mut number =
        |id, number| apply_one(&mut state, 2_000, Command::NumberNode { id: node_id(id), number });
    assert_eq!(number(1, 1), Ok(Applied::Done));
    assert_eq!(number(1, 1), Ok(Applied::Unchanged));
    assert!(number(2, 1).is_err() && number(2, 0).is_err() && number(2, 2_001).is_err());
    assert_eq!(number(2, 2), Ok(Applied::Done));
}

/// As with Docker's `macvlan`, containers use an unused range of the nodes' LAN.
#[test]
fn a_lan_range_must_exclude_node_addresses() {
    let mut state = bootstrapped();
    let mut description = state.node(node_id(1)).unwrap().description.clone();
    description.networks = vec![subnet("192.168.1.0/24")];
    description.addresses = vec!["192.168.1.10:7420".parse().unwrap()];
    apply_one(&mut state, 2_000, Command::DescribeNode { id: node_id(1), description }).unwrap();
    let lan = |range: Option<&str>| {
        let mut spec = network("home", &["192.168.1.0/24"]);
        spec.driver = NetworkDriver::Macvlan;
        spec.subnets[0].range = range.map(subnet);
        spec
    };
    for range in [None, Some("192.168.1.8/29")] {
        let error = create(&mut state, 1, lan(range)).unwrap_err().to_string();
        assert!(error.contains("contains the address 192.168.1.10 of node "), "{error}");
        assert!(error.ends_with("DHCP pool, such as 192.168.1.192/27"), "{error}");
    }
    create(&mut state, 1, lan(Some("192.168.1.192/27"))).unwrap();
    set_subnet(&mut state, 1, "192.168.1.0/24").unwrap();
    let mesh = create(&mut state, 2, network("mesh", &["192.168.1.0/25"]));
    assert!(
        matches!(mesh, Err(Rejection::SubnetTaken { .. })),
        "an overlay must not overlap the LAN"
    );
    for subnets in [&[][..], &["fd00::/64"]] {
        let spec = NetworkSpec { driver: NetworkDriver::Ipvlan, ..network("other", subnets) };
        let error = create(&mut state, 3, spec).unwrap_err().to_string();
        assert!(error.starts_with("invalid subnet: "), "{error}");
    }
}
