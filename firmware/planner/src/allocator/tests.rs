use std::collections::BTreeSet;

use bramble_cluster::{
    Address, AttachedContainer, Command, ContainerId, DesiredState, EndpointMode,
    NetworkAttachment, NetworkDriver, NetworkId, NetworkSpec, OverlayAttachment, PortConfig,
    PortProtocol, PublishMode, Subnet, SubnetSpec, Version,
};

use crate::{
    network_map,
    world::{World, spec},
};

fn subnet(text: &str) -> Subnet {
    text.parse().expect("a valid subnet")
}

fn create(world: &mut World, number: u128, name: &str, requested: Option<&str>) {
    let requested = requested.map(|text| SubnetSpec {
        subnet: subnet(text),
        range: None,
        gateway: None,
        reserved: Default::default(),
    });
    let spec = NetworkSpec {
        name: name.to_owned(),
        subnets: requested.into_iter().collect(),
        ..NetworkSpec::default()
    };
    let id = NetworkId::from_random(100 + number);
    world.apply(vec![Command::CreateNetwork { id, spec: Box::new(spec) }]);
}

fn spec_on(name: &str, replicas: u32, networks: &[&str]) -> bramble_cluster::ServiceSpec {
    let mut spec = spec(name, replicas);
    let attach = |target: &&str| NetworkAttachment {
        target: (*target).to_owned(),
        aliases: vec![format!("{target}-alias")],
    };
    std::sync::Arc::make_mut(&mut spec.task).networks = networks.iter().map(attach).collect();
    spec
}

#[test]
fn nodes_have_numbers_and_the_cluster_an_ingress_network_from_the_start() {
    let world = World::new(3);
    let numbers: Vec<u16> = world.state.nodes().values().map(|node| node.number).collect();
    assert_eq!(numbers, [1, 2, 3]);
    let ingress = world.state.ingress().expect("the ingress network exists");
    assert_eq!(ingress.subnets, [subnet("10.228.0.0/16")]);
    let map = network_map(&world.state, 1);
    let ips: Vec<String> =
        map.nodes.values().filter_map(|node| Some(node.ip?.to_string())).collect();
    assert_eq!(ips, ["10.228.0.1", "10.228.0.2", "10.228.0.3"]);
}

#[test]
fn a_new_subnet_overlaps_no_node_or_other_network() {
    let mut world = World::new(1);
    let mut description = world.state.node(crate::world::id(1)).unwrap().description.clone();
    description.networks = vec![subnet("10.229.0.0/23")];
    let id = crate::world::id(1);
    world.apply(vec![Command::DescribeNode { id, description }]);
    create(&mut world, 1, "requested", Some("10.229.2.0/24"));
    create(&mut world, 2, "allocated", None);
    world.settle();
    let subnets = |name: &str| world.state.network(name).unwrap().subnets.clone();
    assert_eq!(subnets("requested"), [subnet("10.229.2.0/24")]);
    assert_eq!(subnets("allocated"), [subnet("10.229.3.0/24")]);
}

#[test]
fn a_pool_can_be_fully_allocated() {
    let pool = subnet("10.0.0.0/22");
    let mut taken = vec![subnet("10.0.1.0/25")];
    let mut found = Vec::new();
    while let Some(part) = pool.free_subnet(24, &taken) {
        taken.push(part);
        found.push(part);
    }
    assert_eq!(found, ["10.0.0.0/24", "10.0.2.0/24", "10.0.3.0/24"].map(subnet));
    assert_eq!(pool.free_subnet(16, &[]), None, "larger than the pool");
}

#[test]
fn every_task_and_service_has_addresses_of_its_own_on_its_networks() {
    let mut world = World::new(3);
    create(&mut world, 1, "front", None);
    create(&mut world, 2, "back", None);
    world.settle();
    let web = world.create(spec_on("web", 20, &["front", "back"]));
    let db = world.create(spec_on("db", 10, &["back"]));
    let plain = world.create(spec("plain", 5));
    world.converge();
    let mut seen = BTreeSet::new();
    for (service, networks) in [(web, 3), (db, 2), (plain, 1)] {
        for task in world.claims(service) {
            assert_eq!(task.addresses.len(), networks);
            assert!(task.addresses.iter().all(|address| seen.insert(*address)), "{task:?}");
        }
        let endpoint = &world.state.service(service).unwrap().endpoint;
        assert_eq!(endpoint.addresses.len(), networks - 1);
        assert!(endpoint.addresses.iter().all(|address| seen.insert(*address)));
    }
    let map = network_map(&world.state, 1);
    let back = NetworkId::from_random(102);
    assert_eq!(map.endpoints[&db].names[&back], ["back-alias"]);
    assert!(map.tasks.values().all(|task| task.is_serving && !task.addresses.is_empty()));
}

#[test]
fn a_task_on_a_full_network_waits_with_a_reason() {
    let mut world = World::new(1);
    // Of eight addresses, three are network, broadcast and gateway, and one is the virtual IP.
    create(&mut world, 1, "small", Some("10.9.0.0/29"));
    world.settle();
    let id = world.create(spec_on("web", 5, &["small"]));
    world.converge();
    let claims = world.claims(id);
    let waiting: Vec<_> = claims.iter().filter(|task| task.node.is_none()).collect();
    assert_eq!(waiting.len(), 1);
    assert_eq!(waiting[0].status.error, "network small has no free addresses in 10.9.0.0/29");
    let other = claims.iter().find(|task| task.node.is_some()).unwrap();
    world.report(other, bramble_cluster::TaskState::Failed);
    world.run_for(std::time::Duration::from_secs(2));
    assert_eq!(world.alive(id).len(), 4, "its address was reassigned");
}

#[test]
fn a_virtual_ip_survives_updates_and_is_released_with_its_network() {
    let mut world = World::new(1);
    create(&mut world, 1, "front", None);
    create(&mut world, 2, "back", None);
    world.settle();
    let id = world.create(spec_on("web", 1, &["front", "back"]));
    world.converge();
    let endpoint = |world: &World| world.state.service(id).unwrap().endpoint.addresses.clone();
    let before = endpoint(&world);
    world.change_task(id, |task| task.force_update += 1);
    world.converge();
    assert_eq!(endpoint(&world), before);
    world.change_task(id, |task| task.networks.truncate(1));
    world.converge();
    assert_eq!(endpoint(&world), before[..1]);
    world.change(id, |spec| spec.endpoint.mode = EndpointMode::Dnsrr);
    world.converge();
    assert_eq!(endpoint(&world), Vec::<Address>::new());
}

#[test]
fn a_dynamically_allocated_port_is_stable() {
    let mut world = World::new(1);
    let port = |target| PortConfig {
        name: String::new(),
        protocol: PortProtocol::Tcp,
        target,
        published: 0,
        mode: PublishMode::Ingress,
        host_ips: Vec::new(),
    };
    let publish = |world: &mut World, name: &str, targets: &[u16]| {
        let mut spec = spec(name, 1);
        spec.endpoint.ports = targets.iter().map(|target| port(*target)).collect();
        world.create(spec)
    };
    let (one, other) = (publish(&mut world, "one", &[80, 81]), publish(&mut world, "other", &[80]));
    world.converge();
    let ports = |world: &World, id| -> Vec<u16> {
        let service = world.state.service(id).unwrap();
        service.endpoint.ports.iter().map(|port| port.published).collect()
    };
    assert_eq!((ports(&world, one), ports(&world, other)), (vec![30_000, 30_001], vec![30_002]));
    world.change(one, |spec| drop(spec.endpoint.ports.remove(0)));
    world.converge();
    assert_eq!(ports(&world, one), [30_001]);
}

#[test]
fn a_stopping_task_gets_no_new_connections() {
    let mut world = World::new(1);
    let id = world.create(spec("web", 1));
    world.converge();
    let task = world.claims(id)[0].id;
    world.apply(vec![Command::SetDesiredState { id: task, desired: DesiredState::Shutdown }]);
    assert!(!network_map(&world.state, 1).tasks[&task].is_serving);
    assert_ne!(world.state.version(), Version(0));
}

#[test]
fn a_lan_task_gets_an_address_in_the_range_and_the_lan_gateway() {
    let mut world = World::new(2);
    let spec = NetworkSpec {
        name: "home".to_owned(),
        subnets: vec![SubnetSpec {
            subnet: subnet("192.168.1.0/24"),
            range: Some(subnet("192.168.1.192/30")),
            gateway: None,
            reserved: Default::default(),
        }],
        driver: NetworkDriver::Macvlan,
        options: [("parent".to_owned(), "eth0".to_owned())].into(),
        ..NetworkSpec::default()
    };
    let lan = NetworkId::from_random(100);
    world.apply(vec![Command::CreateNetwork { id: lan, spec: Box::new(spec) }]);
    create(&mut world, 1, "back", None);
    world.settle();
    world.create(spec_on("alone", 2, &["home"]));
    world.create(spec_on("both", 2, &["home", "back"]));
    world.converge();
    let assigned: Vec<_> = world
        .state
        .nodes()
        .keys()
        .flat_map(|node| crate::assignment(&world.state, *node, 1).tasks)
        .collect();
    assert_eq!(assigned.len(), 4);
    let mut ips = BTreeSet::new();
    for task in &assigned {
        let [attachment] = task.lan_interfaces.as_slice() else {
            panic!("expected one attachment: {task:?}")
        };
        ips.insert(attachment.ip.to_string());
        assert_eq!((attachment.network, attachment.parent.as_str()), (lan, "eth0"));
        // There is exactly one default route: through the LAN gateway or an overlay network.
        let is_alone = task.service_name == "alone";
        assert_eq!(attachment.gateway, is_alone.then(|| [192, 168, 1, 1].into()));
        assert_eq!(task.attachments.len(), if is_alone { 1 } else { 2 });
        assert_eq!(task.attachments.iter().any(|it| it.has_egress), !is_alone);
    }
    assert_eq!(ips, (192..196).map(|last| format!("192.168.1.{last}")).collect());
    // These addresses appear in DNS but not in the mesh.
    let services = world.state.services().values();
    let mut virtual_ips = services.flat_map(|service| &service.endpoint.addresses);
    assert!(virtual_ips.all(|address| address.network != lan));
    let map = network_map(&world.state, 1);
    assert!(map.networks.contains_key(&lan) && !map.mesh_only().networks.contains_key(&lan));
    let mesh = map.mesh_only();
    let mut addresses = mesh.tasks.values().flat_map(|task| &task.addresses);
    assert!(addresses.all(|address| address.network != lan));
}

#[test]
fn a_network_with_ipv6_has_addresses_of_both_families() {
    let mut world = World::new(2);
    for (number, name) in [(1, "back"), (2, "front")] {
        let spec = NetworkSpec { name: name.to_owned(), has_ipv6: true, ..NetworkSpec::default() };
        let id = NetworkId::from_random(100 + number);
        world.apply(vec![Command::CreateNetwork { id, spec: Box::new(spec) }]);
    }
    world.settle();
    let ipv6 = |world: &World, name: &str| world.state.network(name).unwrap().subnets[1];
    let (back, front) = (ipv6(&world, "back"), ipv6(&world, "front"));
    assert!(subnet("fd00::/8").contains_subnet(back) && !back.overlaps(front));
    assert_eq!((back.prefix(), front.prefix()), (64, 64));
    let web = world.create(spec_on("web", 20, &["back"]));
    world.converge();
    let mut seen = BTreeSet::new();
    for task in world.claims(web) {
        let [ipv4, ipv6, ingress] = task.addresses[..] else { panic!("{:?}", task.addresses) };
        assert!(ipv4.ip.is_ipv4() && back.contains(ipv6.ip) && ingress.network != ipv6.network);
        assert!(seen.insert(ipv6));
        let attachments = super::addresses::attachments(&world.state, &task);
        let egress: Vec<bool> =
            attachments.iter().map(|attachment| attachment.has_egress).collect();
        assert_eq!(egress, [false, true, true], "by IPv6 and by IPv4");
    }
    let endpoint = &world.state.service(web).unwrap().endpoint;
    assert_eq!(endpoint.addresses.len(), 2);
    assert!(back.contains(endpoint.addresses[1].ip) && seen.insert(endpoint.addresses[1]));
}

/// Attaches a standalone container to network 101.
fn attach_container(world: &mut World, number: u128, member: u128) {
    let names = vec![format!("own-{number}")];
    let attachments =
        vec![OverlayAttachment { network: NetworkId::from_random(101), names, ips: Vec::new() }];
    let (id, node) = (ContainerId::from_random(number), crate::world::id(member));
    world.apply(vec![Command::PutAttachedContainer(Box::new(AttachedContainer {
        id,
        node,
        attachments,
        ..AttachedContainer::default()
    }))]);
    world.settle();
}

fn attachable_network(world: &mut World, subnet: &str) {
    create(world, 1, "shop", Some(subnet));
    let id = NetworkId::from_random(101);
    let mut spec = world.state.networks()[&id].spec.clone();
    spec.is_attachable = true;
    let recreate = Command::CreateNetwork { id, spec: Box::new(spec) };
    world.apply(vec![Command::RemoveNetwork { id }, recreate]);
    world.settle();
}

#[test]
fn a_standalone_container_keeps_its_address_until_its_node_is_down_for_a_day() {
    let mut world = World::new(2);
    attachable_network(&mut world, "10.9.0.0/24");
    world.create(spec_on("web", 3, &["shop"]));
    world.converge();
    attach_container(&mut world, 1, 2);
    attach_container(&mut world, 2, 1);
    let map = network_map(&world.state, 1);
    let ips: BTreeSet<_> = map.container_addresses().map(|(_, address)| address).collect();
    assert_eq!(ips.len(), map.container_addresses().count(), "no address has two owners");
    let attached = &map.attached_containers[&ContainerId::from_random(1)];
    assert!(
        attached.is_node_up
            && attached.attachments.len() == 1
            && attached.attachments[0].has_egress
    );
    world.fail_node(2);
    world.settle();
    assert!(
        !network_map(&world.state, 1).attached_containers[&ContainerId::from_random(1)].is_node_up
    );
    world.advance_clock(crate::timing::ORPHAN_AFTER);
    world.settle();
    assert_eq!(
        world.state.attached_containers().keys().collect::<Vec<_>>(),
        [&ContainerId::from_random(2)]
    );
}

#[test]
fn a_full_network_is_reported_to_the_container() {
    let mut world = World::new(1);
    attachable_network(&mut world, "10.9.0.0/29");
    for number in 1..=6 {
        attach_container(&mut world, number, 1);
    }
    let errors: Vec<_> = world
        .state
        .attached_containers()
        .values()
        .map(|attached| attached.error.as_str())
        .collect();
    let full = "network shop has no free addresses in 10.9.0.0/29";
    assert_eq!(errors, ["", "", "", "", "", full], "the allocation is not repeated");
}

#[test]
fn a_service_that_is_created_again_gets_the_same_virtual_ip() {
    let mut world = World::new(2);
    create(&mut world, 1, "back", Some("10.9.0.0/24"));
    let mut seen = BTreeSet::new();
    for round in 0..3 {
        world.create(spec_on(&format!("other{round}"), 30, &["back"]));
        world.converge();
        let id = world.create(spec_on("web", 1, &["back"]));
        world.converge();
        seen.insert(world.state.service(id).unwrap().endpoint.addresses[0]);
        world.apply(vec![Command::RemoveService { id }]);
        world.converge();
    }
    assert_eq!(seen.len(), 1, "{seen:?}");
}

#[test]
fn a_fixed_address_is_kept_from_others_and_follows_a_failover() {
    let mut world = World::new(3);
    create(&mut world, 1, "back", Some("10.9.0.0/28"));
    let (mut spec, ip) = (spec_on("dns", 0, &["back"]), "10.9.0.9".parse().unwrap());
    std::sync::Arc::make_mut(&mut spec.task).fixed_addresses = vec![ip];
    let dns = world.create(spec);
    world.create(spec_on("greedy", 20, &["back"]));
    world.converge();
    world.scale(dns, 1);
    world.converge();
    let first = world.claims(dns).remove(0);
    world.fail_node((1..=3).find(|it| first.node == Some(crate::world::id(*it))).unwrap());
    world.run_for(std::time::Duration::from_secs(5));
    let second = world.claims(dns).remove(0);
    assert_ne!(first.node, second.node);
    assert_eq!([first.addresses[0].ip, second.addresses[0].ip], [ip; 2]);
}

#[test]
fn a_removed_service_frees_its_network_although_a_node_is_down() {
    let mut world = World::new(3);
    create(&mut world, 1, "back", None);
    let id = world.create(spec_on("web", 3, &["back"]));
    world.converge();
    world.fail_node(2);
    world.run_for(std::time::Duration::from_secs(5));
    world.apply(vec![Command::RemoveService { id }]);
    world.converge();
    assert!(world.state.tasks().values().all(|task| !task.is_alive()));
}

#[test]
fn ranges_avoid_the_lan_and_an_existing_cluster_keeps_its_own() {
    for (lan, existing, expected) in [
        ("192.168.1.0/24", Some("10.0.0.0/16"), ["10.0.0.0/16", "10.1.0.0/24"]),
        ("10.228.0.53/32", None, ["10.229.0.0/16", "10.228.1.0/24"]),
        ("10.224.0.0/12", None, ["10.128.0.0/16", "10.129.0.0/24"]),
        ("10.0.0.0/8", None, ["172.26.0.0/16", "172.27.0.0/24"]),
    ] {
        let mut world = World::new(1);
        let id = crate::world::id(1);
        let mut description = world.state.node(id).unwrap().description.clone();
        description.networks = vec![subnet(lan)];
        let mut spec = Box::new(world.state.ingress().unwrap().spec.clone());
        spec.subnets.extend(existing.map(|text| SubnetSpec {
            subnet: subnet(text),
            range: None,
            gateway: None,
            reserved: Default::default(),
        }));
        let replace = Command::CreateNetwork { id: NetworkId::from_random(99), spec };
        world.apply(vec![Command::DescribeNode { id, description }, replace]);
        world.settle();
        create(&mut world, 1, "app", None);
        world.settle();
        let found = ["ingress", "app"].map(|name| world.state.network(name).unwrap().subnets[0]);
        assert_eq!(found, expected.map(subnet), "{lan}");
    }
}
