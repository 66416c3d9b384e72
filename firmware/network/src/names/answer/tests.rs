use std::collections::BTreeMap;

use bramble_cluster::{Attachment, MappedEndpoint, NetworkDriver, NodeId};

use super::*;

const BACKEND: NetworkId = NetworkId::from_random(1);
const FRONTEND: NetworkId = NetworkId::from_random(2);
const INGRESS: NetworkId = NetworkId::from_random(3);
const BOTH: &[NetworkId] = &[FRONTEND, BACKEND, INGRESS];

const WEB: ServiceId = ServiceId::from_random(11);
const DATABASE: ServiceId = ServiceId::from_random(12);
const AGENT: ServiceId = ServiceId::from_random(13);

fn at(network: NetworkId, ip: &str) -> Address {
    Address { network, ip: ip.parse().unwrap() }
}

fn network(name: &str, subnets: &[&str]) -> MappedNetwork {
    MappedNetwork {
        name: name.to_owned(),
        subnets: subnets.iter().map(|subnet| subnet.parse().expect("parse the subnet")).collect(),
        is_ingress: name == "ingress",
        is_encrypted: false,
        driver: NetworkDriver::Mesh,
    }
}

fn endpoint(addresses: &[Address], names: &[(NetworkId, &[&str])]) -> MappedEndpoint {
    let names = names.iter().map(|(network, aliases)| {
        (*network, aliases.iter().map(|alias| (*alias).to_owned()).collect())
    });
    MappedEndpoint {
        addresses: addresses.to_vec(),
        names: names.collect(),
        ..MappedEndpoint::default()
    }
}

fn task(service: ServiceId, slot: Slot, is_serving: bool, addresses: &[Address]) -> MappedTask {
    let node = NodeId::from_random(5);
    MappedTask {
        service,
        slot,
        node,
        addresses: addresses.to_vec(),
        is_serving,
        hostname: String::new(),
    }
}

/// `web` has virtual addresses on both networks, `database` has none, and `agent` runs on every
/// node.
fn map() -> NetworkMap {
    let tasks = [
        task(WEB, Slot::Replica(1), true, &[at(BACKEND, "10.0.1.11"), at(INGRESS, "10.0.0.9")]),
        task(WEB, Slot::Replica(2), true, &[at(BACKEND, "10.0.1.12"), at(FRONTEND, "10.0.2.12")]),
        task(
            DATABASE,
            Slot::Replica(1),
            true,
            &[at(BACKEND, "10.0.1.21"), at(BACKEND, "fd01::21")],
        ),
        task(DATABASE, Slot::Replica(2), true, &[at(BACKEND, "10.0.1.22")]),
        task(DATABASE, Slot::Replica(2), false, &[at(BACKEND, "10.0.1.23")]),
        task(DATABASE, Slot::Replica(3), false, &[at(BACKEND, "10.0.1.24")]),
        task(AGENT, Slot::Node(NodeId::from_random(5)), true, &[at(FRONTEND, "10.0.2.31")]),
    ];
    let ids = (101..).map(TaskId::from_random);
    let web = [at(BACKEND, "10.0.1.2"), at(FRONTEND, "10.0.2.2"), at(FRONTEND, "fd02::2")];
    NetworkMap {
        services: [(WEB, "Web"), (DATABASE, "database"), (AGENT, "agent")]
            .map(|(id, name)| (id, name.to_owned()))
            .into(),
        tasks: ids.zip(tasks).collect(),
        networks: BTreeMap::from([
            (BACKEND, network("BackEnd", &["10.0.1.0/24", "fd01::/64"])),
            (FRONTEND, network("frontend", &["10.0.2.0/24", "fd02::/64"])),
            (INGRESS, network("ingress", &["10.0.0.0/24"])),
        ]),
        endpoints: BTreeMap::from([
            (WEB, endpoint(&web, &[(BACKEND, &["www", "store"]), (FRONTEND, &["site.example"])])),
            (DATABASE, endpoint(&[], &[(BACKEND, &["db", "store"])])),
            (AGENT, endpoint(&[at(FRONTEND, "10.0.2.3")], &[(FRONTEND, &[])])),
        ]),
        ..NetworkMap::default()
    }
}

fn resolve(name: &str, kind: Rtype, networks: &[NetworkId]) -> Answer {
    answer(&Question { name: name.to_owned(), kind }, networks, &map())
}

/// The IPv4 addresses of a name that is known, for a container on these networks.
#[track_caller]
fn addresses(name: &str, networks: &[NetworkId]) -> Vec<String> {
    let Answer::Known(records) = resolve(name, Rtype::A, networks) else {
        panic!("{name} is unknown")
    };
    let address = |record: &Record| match record {
        Record::Address(ip) => ip.to_string(),
        Record::Name(other) => panic!("{name} is {other}"),
    };
    records.iter().map(address).collect()
}

const FOREIGN: Answer = Answer::Foreign { is_certain: true };

#[test]
fn a_service_resolves_to_its_virtual_ip_on_the_clients_networks() {
    assert_eq!(addresses("web", &[BACKEND]), ["10.0.1.2"]);
    assert_eq!(addresses("WEB", &[FRONTEND]), ["10.0.2.2"]);
    assert_eq!(addresses("web", &[BACKEND, FRONTEND]), ["10.0.1.2"], "the first network counts");
    assert_eq!(addresses("www", BOTH), ["10.0.1.2"]);
    assert_eq!(addresses("site.example", BOTH), ["10.0.2.2"]);
    assert_eq!(resolve("www", Rtype::A, &[FRONTEND]), FOREIGN, "an alias belongs to one network");
    assert_eq!(resolve("agent", Rtype::A, &[BACKEND]), FOREIGN);
    assert_eq!(resolve("web", Rtype::A, &[INGRESS]), FOREIGN);
    assert_eq!(resolve("web", Rtype::A, &[]), FOREIGN);
}

#[test]
fn a_service_without_a_virtual_ip_resolves_to_its_serving_tasks() {
    for name in ["database", "db", "tasks.database", "tasks.db", "DB.backend"] {
        assert_eq!(addresses(name, BOTH), ["10.0.1.21", "10.0.1.22"], "{name}");
    }
}

#[test]
fn several_services_with_one_alias_are_all_found() {
    assert_eq!(addresses("store", BOTH), ["10.0.1.2", "10.0.1.21", "10.0.1.22"]);
    assert_eq!(
        addresses("tasks.store", BOTH),
        ["10.0.1.11", "10.0.1.12", "10.0.1.21", "10.0.1.22"]
    );
}

#[test]
fn individual_tasks_resolve() {
    assert_eq!(addresses("tasks.web", &[BACKEND]), ["10.0.1.11", "10.0.1.12"]);
    assert_eq!(addresses("Tasks.Web", &[FRONTEND]), ["10.0.2.12"]);
    assert_eq!(addresses("web.1", BOTH), ["10.0.1.11"]);
    let [old, new] = [105, 104].map(TaskId::from_random);
    assert_eq!(addresses("database.2", BOTH), ["10.0.1.22"], "the replacement task");
    assert_eq!(addresses(&format!("database.2.{new}"), BOTH), ["10.0.1.22"]);
    assert_eq!(addresses(&format!("DATABASE.2.{old}.BACKEND"), BOTH), ["10.0.1.23"]);
    assert_eq!(
        addresses("database.3", BOTH),
        ["10.0.1.24"],
        "a task that is not serving is the last resort"
    );
    let node = NodeId::from_random(5);
    assert_eq!(addresses(&format!("agent.{node}"), BOTH), ["10.0.2.31"]);
    assert_eq!(addresses("web.7", BOTH), [""; 0], "the task may start soon");
    assert_eq!(resolve("web.7", Rtype::A, &[INGRESS]), FOREIGN);
}

#[test]
fn a_name_can_have_a_network_suffix() {
    assert_eq!(addresses("web.backend", BOTH), ["10.0.1.2"]);
    assert_eq!(addresses("web.frontend", BOTH), ["10.0.2.2"]);
    assert_eq!(addresses("site.example.frontend", BOTH), ["10.0.2.2"]);
    assert_eq!(addresses("tasks.web.frontend", BOTH), ["10.0.2.12"]);
    assert_eq!(addresses("web.2.frontend", BOTH), ["10.0.2.12"]);
    assert_eq!(resolve("web.frontend", Rtype::A, &[BACKEND]), FOREIGN);
    assert_eq!(resolve("web.ingress", Rtype::A, BOTH), FOREIGN);
}

#[test]
fn a_known_name_is_never_denied() {
    let empty = Answer::Known(Vec::new());
    for kind in [Rtype::AAAA, Rtype::TXT, Rtype::MX, Rtype::SRV, Rtype::HTTPS] {
        assert_eq!(resolve("web", kind, &[BACKEND]), empty, "{kind}");
    }
    let found = resolve("web", Rtype::AAAA, BOTH);
    assert_eq!(found, Answer::Known(vec![Record::Address(at(FRONTEND, "fd02::2").ip)]));
    let Answer::Known(all) = resolve("web", Rtype::ANY, BOTH) else {
        panic!("the name should resolve")
    };
    assert_eq!(all.len(), 2);

    let mut map = map();
    map.tasks.clear();
    let question = Question { name: "database".to_owned(), kind: Rtype::A };
    assert_eq!(answer(&question, BOTH, &map), empty, "the service has no tasks");
}

#[test]
fn a_service_that_is_moved_to_another_network_is_found_on_the_old_one() {
    let mut map = map();
    map.endpoints.insert(DATABASE, endpoint(&[at(FRONTEND, "10.0.2.4")], &[(FRONTEND, &[])]));
    let question = Question { name: "database".to_owned(), kind: Rtype::A };
    let Answer::Known(found) = answer(&question, &[BACKEND], &map) else {
        panic!("the name should resolve")
    };
    assert_eq!(found, ["10.0.1.21", "10.0.1.22"].map(|ip| Record::Address(at(BACKEND, ip).ip)));
    map.tasks.retain(|_, task| task.service != DATABASE);
    assert_eq!(answer(&question, &[BACKEND], &map), FOREIGN);
}

#[test]
fn all_other_names_are_foreign() {
    for name in
        ["", ".", "example.com", "web.example.com", "web.", "tasks.", "tasks.nobody", "1", "xweb"]
    {
        assert_eq!(resolve(name, Rtype::A, BOTH), FOREIGN, "{name}");
    }
    for name in ["xbackend", "backend", ".backend", "web.1.2", "web.1.2.3"] {
        assert_eq!(resolve(name, Rtype::A, BOTH), FOREIGN, "{name}");
    }
}

#[test]
fn answers_are_uncertain_while_the_map_lacks_a_client_network() {
    let unknown = NetworkId::from_random(9);
    let uncertain = Answer::Foreign { is_certain: false };
    assert_eq!(resolve("cache", Rtype::A, &[BACKEND, unknown]), uncertain);
    assert_eq!(reverse_lookup("10.0.3.1", &[BACKEND, unknown]), uncertain);
    assert_eq!(addresses("web", &[BACKEND, unknown]), ["10.0.1.2"]);
}

fn reverse_lookup(ip: &str, networks: &[NetworkId]) -> Answer {
    let name = match ip.parse().unwrap() {
        IpAddr::V4(ip) => {
            let [a, b, c, d] = ip.octets();
            format!("{d}.{c}.{b}.{a}.In-Addr.ARPA")
        }
        IpAddr::V6(ip) => {
            let digits = format!("{:032x}", ip.to_bits());
            digits.chars().rev().map(|digit| format!("{digit}.")).collect::<String>() + "ip6.arpa"
        }
    };
    resolve(&name, Rtype::PTR, networks)
}

#[test]
fn reverse_names_resolve_back_to_their_addresses() {
    let [web, database, agent] = [102, 101 + 2, 107].map(TaskId::from_random);
    let node = NodeId::from_random(5);
    for (ip, expected) in [
        ("10.0.1.2", "Web.BackEnd".to_owned()),
        ("fd02::2", "Web.frontend".to_owned()),
        ("10.0.2.12", format!("Web.2.{web}.frontend")),
        ("fd01::21", format!("database.1.{database}.BackEnd")),
        ("10.0.2.31", format!("agent.{node}.{agent}.frontend")),
    ] {
        assert_eq!(reverse_lookup(ip, BOTH), Answer::Known(vec![Record::Name(expected.clone())]));
        let ip = Record::Address(ip.parse().unwrap());
        let Answer::Known(back) = resolve(&expected, Rtype::ANY, BOTH) else {
            panic!("{expected}")
        };
        assert!(back.contains(&ip), "{expected}: {back:?}");
    }
    assert_eq!(resolve("2.1.0.10.in-addr.arpa", Rtype::TXT, BOTH), Answer::Known(Vec::new()));
}

#[test]
fn unused_and_hidden_cluster_addresses_have_no_reverse_name() {
    for ip in ["10.0.1.99", "10.0.1.1", "10.0.0.9", "fd01::99"] {
        assert_eq!(reverse_lookup(ip, BOTH), Answer::NxDomain, "{ip}");
    }
    assert_eq!(reverse_lookup("10.0.1.2", &[FRONTEND]), Answer::NxDomain);
    for ip in ["192.0.2.1", "10.0.3.1", "2001:db8::1"] {
        assert_eq!(reverse_lookup(ip, BOTH), FOREIGN, "{ip}");
    }
    for name in ["1.0.10.in-addr.arpa", "x.1.0.10.in-addr.arpa", "in-addr.arpa", "1.ip6.arpa"] {
        assert_eq!(resolve(name, Rtype::PTR, BOTH), FOREIGN, "{name}");
    }
}

/// The map names containers on the LAN. The router names all other devices.
#[test]
fn reverse_lookups_of_other_lan_devices_are_forwarded() {
    let lan = NetworkId::from_random(4);
    let mut map = map();
    let network = network("home", &["192.168.1.0/24"]);
    map.networks.insert(lan, MappedNetwork { driver: NetworkDriver::Macvlan, ..network });
    let (id, slot) = (TaskId::from_random(200), Slot::Replica(9));
    map.tasks.insert(id, task(DATABASE, slot, true, &[at(lan, "192.168.1.200")]));
    let resolve = |name: &str, networks: &[NetworkId]| {
        answer(&Question { name: name.to_owned(), kind: Rtype::ANY }, networks, &map)
    };
    let address = Record::Address(IpAddr::from([192, 168, 1, 200]));
    assert_eq!(resolve("database", &[lan]), Answer::Known(vec![address]));
    let name = Record::Name(format!("database.9.{id}.home"));
    assert_eq!(resolve("200.1.168.192.in-addr.arpa", &[lan]), Answer::Known(vec![name]));
    for networks in [&[lan][..], BOTH] {
        assert_eq!(resolve("50.1.168.192.in-addr.arpa", networks), FOREIGN);
    }
}

#[test]
fn standalone_containers_resolve_while_their_node_is_up() {
    let attached = |number: u8, is_node_up| MappedAttachedContainer {
        node: NodeId::from_random(5),
        attachments: vec![Attachment {
            network: BACKEND,
            ip: [10, 0, 1, number].into(),
            subnet: "10.0.1.0/24".parse().expect("parse the subnet"),
            has_egress: true,
        }],
        names: [(BACKEND, vec![format!("shop-{number}"), "Shop".to_owned()])].into(),
        error: String::new(),
        is_node_up,
    };
    let attached_containers = [attached(51, true), attached(52, true), attached(53, false)];
    let ids = (1..).map(bramble_cluster::ContainerId::from_random);
    let map = NetworkMap { attached_containers: ids.zip(attached_containers).collect(), ..map() };
    let resolve = |name: &str, kind, networks: &[NetworkId]| {
        answer(&Question { name: name.to_owned(), kind }, networks, &map)
    };
    let at = |last: u8| Record::Address([10, 0, 1, last].into());
    assert_eq!(resolve("shop", Rtype::A, &[BACKEND]), Answer::Known(vec![at(51), at(52)]));
    assert_eq!(resolve("shop-51.backend", Rtype::A, BOTH), Answer::Known(vec![at(51)]));
    assert_eq!(resolve("shop-53", Rtype::A, &[BACKEND]), FOREIGN, "its node is lost");
    assert_eq!(resolve("shop", Rtype::A, &[FRONTEND]), FOREIGN);
    let name = Record::Name("shop-51.BackEnd".to_owned());
    assert_eq!(
        resolve("51.1.0.10.in-addr.arpa", Rtype::PTR, &[BACKEND]),
        Answer::Known(vec![name])
    );
}

#[track_caller]
fn assert_resolves(map: &NetworkMap, name: &str, ips: &[&str]) {
    let question = Question { name: name.to_owned(), kind: Rtype::A };
    let records = ips.iter().map(|ip| Record::Address(ip.parse().unwrap())).collect();
    assert_eq!(answer(&question, BOTH, map), Answer::Known(records), "{name}");
}

#[test]
fn host_names_resolve_after_service_names_and_aliases() {
    let mut map = map();
    for (id, name) in [(104, "My_Db"), (105, "My_Db"), (106, "stopping"), (107, "www")] {
        name.clone_into(&mut map.tasks.get_mut(&TaskId::from_random(id)).unwrap().hostname);
    }
    assert_resolves(&map, "my_db", &["10.0.1.22"]);
    assert_resolves(&map, "my_db.backend", &["10.0.1.22"]);
    assert_resolves(&map, "stopping", &["10.0.1.24"]);
    assert_resolves(&map, "www", &["10.0.1.2"]);
    let question = Question { name: "my_db".to_owned(), kind: Rtype::A };
    assert_eq!(answer(&question, &[FRONTEND], &map), FOREIGN);
}

#[test]
fn names_can_contain_dots_and_upper_case() {
    let mut map = map();
    map.services.insert(DATABASE, "Wazuh.Indexer".to_owned());
    map.networks.insert(BACKEND, network("Meet.Jitsi", &["10.0.1.0/24"]));
    for name in ["wazuh.indexer", "tasks.wazuh.indexer", "tasks.WAZUH.indexer.meet.jitsi"] {
        assert_resolves(&map, name, &["10.0.1.21", "10.0.1.22"]);
    }
    assert_resolves(&map, "wazuh.indexer.1.meet.jitsi", &["10.0.1.21"]);
    assert_resolves(&map, &format!("wazuh.indexer.2.{}", TaskId::from_random(105)), &["10.0.1.23"]);
}
