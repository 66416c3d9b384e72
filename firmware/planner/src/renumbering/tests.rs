use std::{net::SocketAddr, time::Duration};

use bramble_cluster::{DiskSpec, NodeDescription, Timestamp, Version};
use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

use super::*;
use crate::{
    network_map, problems,
    world::{World, id, spec},
};

fn description(base: &NodeDescription, address: &str, router: &str) -> NodeDescription {
    let address: IpAddr = address.parse().unwrap();
    NodeDescription {
        addresses: vec![SocketAddr::new(address, 7420)],
        networks: vec![Subnet::new(address, 24)],
        gateways: vec![router.parse().unwrap()],
        ..base.clone()
    }
}

/// Gives the only node an address, as its monitor would report it.
fn connect(world: &mut World, history: &mut LanHistory, address: &str, router: &str) {
    let mut description =
        description(&world.state.node(id(1)).unwrap().description, address, router);
    history.observe(&description, world.now);
    description.engine_labels =
        history.label().map(|label| (LAN_LABEL.to_owned(), label)).into_iter().collect();
    world.apply(vec![Command::DescribeNode { id: id(1), description }]);
}

fn set_floating_ip(world: &mut World, address: &str) {
    let cluster = world.state.cluster().unwrap();
    let spec = ClusterSpec { floating_ip: address.parse().ok(), ..cluster.spec.clone() };
    world.apply(vec![Command::UpdateCluster { version: cluster.version, spec }]);
}

fn kinds(world: &World) -> Vec<&'static str> {
    problems::list(&world.state, world.now).iter().map(|problem| problem.kind.name()).collect()
}

fn renumber(world: &mut World) -> Vec<String> {
    let Plan { changes, mut commands, services } =
        plan(&world.state, &AddressMap::observed(&world.state));
    commands.extend(services.into_iter().map(|(id, spec)| {
        let version = world.state.service(id).unwrap().version;
        Command::UpdateService { id, version, spec: Box::new(spec) }
    }));
    world.apply(commands);
    changes
        .iter()
        .map(|change| format!("{}: {} {}", change.holder, change.old, change.new))
        .collect()
}

#[test]
fn a_new_subnet_is_one_problem_until_every_address_is_replaced() {
    let mut world = World::new(1);
    let mut history = LanHistory::default();
    connect(&mut world, &mut history, "10.0.0.7", "10.0.0.1");
    set_floating_ip(&mut world, "10.0.0.50");
    let mut web = spec("web", 0);
    Arc::make_mut(&mut web.task).container.environment = vec!["HUB=http://10.0.0.7:80/".to_owned()];
    Arc::make_mut(&mut web.task).container.dns_servers =
        vec!["10.0.0.1".to_owned(), "10.9.9.9".to_owned()];
    world.create(web);
    let share = DiskSpec {
        version: Version(0),
        path: "/mnt/nas".to_owned(),
        source: "10.0.0.9:/home".to_owned(),
        ..DiskSpec::default()
    };
    let name = "nas".to_owned();
    world.apply(vec![Command::Disk(DiskCommand::Set {
        name,
        disk: Box::new(share),
        force: false,
    })]);
    assert_eq!(kinds(&world), [""; 0]);

    connect(&mut world, &mut history, "192.168.1.50", "192.168.1.254");
    assert_eq!(kinds(&world), ["lan_changed"]);
    assert_eq!(network_map(&world.state, 1).floating_ip, None);
    assert_eq!(
        renumber(&mut world),
        [
            "service web: 10.0.0.1 192.168.1.254",
            "service web: 10.0.0.7 192.168.1.50",
            "share nas: 10.0.0.9 192.168.1.9",
            "the floating IP: 10.0.0.50 192.168.1.51",
        ]
    );
    assert_eq!(kinds(&world), [""; 0]);
    assert_eq!(network_map(&world.state, 1).floating_ip, "192.168.1.51".parse().ok());
}

#[test]
fn a_new_router_on_the_same_subnet_changes_only_its_own_address() {
    let mut world = World::new(1);
    let mut history = LanHistory::default();
    connect(&mut world, &mut history, "10.0.0.7", "10.0.0.1");
    set_floating_ip(&mut world, "10.0.0.50");
    let mut web = spec("web", 0);
    Arc::make_mut(&mut web.task).container.dns_servers = vec!["10.0.0.1".to_owned()];
    world.create(web);
    connect(&mut world, &mut history, "10.0.0.8", "10.0.0.254");
    assert_eq!(renumber(&mut world), ["service web: 10.0.0.1 10.0.0.254"]);
    connect(&mut world, &mut history, "10.0.0.50", "10.0.0.254");
    assert_eq!(kinds(&world), ["floating_ip_taken"]);
}

#[test]
fn a_floating_ip_outside_the_lan_is_found_without_a_history() {
    let mut world = World::new(1);
    set_floating_ip(&mut world, "10.0.0.50");
    connect(&mut world, &mut LanHistory::default(), "192.168.1.7", "192.168.1.1");
    assert_eq!(renumber(&mut world), ["the floating IP: 10.0.0.50 192.168.1.50"]);
}

#[test]
fn a_history_ignores_outages_and_forgets_a_lan_that_returns_or_is_old() {
    let base = NodeDescription::default();
    let old = description(&base, "10.0.0.7", "10.0.0.1");
    let new = description(&base, "192.168.1.7", "192.168.1.1");
    let without_route = NodeDescription { gateways: Vec::new(), ..old.clone() };
    let mut history = LanHistory::default();
    let now = Timestamp::from_millis(1);
    for description in [&old, &base, &without_route, &old] {
        history.observe(description, now);
        assert_eq!(history.label(), None);
    }
    history.observe(&new, now);
    history.observe(&old, now);
    assert_eq!(history.former.len(), 1);
    assert_eq!(history.former[0].uplink.subnet, new.networks[0]);
    history.observe(&old, now + Duration::from_secs(31 * 86_400));
    assert_eq!(history.label(), None);
}

#[test]
fn only_whole_addresses_and_subnets_in_a_text_are_replaced() {
    let mut map = AddressMap::default();
    map.insert("10.0.0.0/24=192.168.4.0/22").unwrap();
    map.insert("10.0.0.9=192.168.5.1").unwrap();
    for (text, expected) in [
        ("10.0.0.5:80:80, 10.0.0.9.", "192.168.4.5:80:80, 192.168.5.1."),
        ("é10.0.0.0/24 10.0.0.64/27", "é192.168.4.0/22 192.168.4.64/27"),
        ("http://10.0.0.5/1 10.0.0.5/24", "http://192.168.4.5/1 192.168.4.5/24"),
        ("10.0.0.0/8 110.0.0.5 v10.0.0.5", "10.0.0.0/8 110.0.0.5 v10.0.0.5"),
        ("10.0.0.5.1 10.0.0.500 10.0.1.5", "10.0.0.5.1 10.0.0.500 10.0.1.5"),
    ] {
        let mut text = text.to_owned();
        map.rewrite(&mut text);
        assert_eq!(text, expected);
    }
    for invalid in ["", "10.0.0.1", "10.0.0.1=nas", "10.0.0.1=10.1.0.0/24", "fd00::1=fd00::2"] {
        assert!(map.insert(invalid).is_err(), "{invalid}");
    }
}

proptest! {
    #[test]
    fn a_rewritten_text_has_no_old_address_left(before in "\\PC{0,12}", host in any::<u8>(), after in "\\PC{0,12}") {
        let mut map = AddressMap::default();
        map.insert("10.0.0.0/24=192.168.1.0/24").unwrap();
        let mut text = format!("{before} 10.0.0.{host} {after}");
        prop_assert!(!map.rewrite(&mut text).is_empty());
        let expected = format!(" 192.168.1.{host} ");
        prop_assert!(text.contains(&expected));
        prop_assert_eq!(map.rewrite(&mut text), Vec::<[String; 2]>::new());
    }
}
