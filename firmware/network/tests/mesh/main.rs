//! The mesh on a real kernel. Needs root, because it creates network namespaces.

#![expect(clippy::tests_outside_test_module, reason = "this file contains only tests")]

mod first_rules;
mod test_cluster;

use std::{
    collections::BTreeSet,
    net::{IpAddr, UdpSocket},
    time::Duration,
};

use bramble_cluster::{PublishMode, TaskId};
use test_cluster::{
    BACK, CLIENT, INGRESS, LAN_NETWORK, OTHER, TestCluster, TestTask, address, address6,
    eventually, is_refused, lan6, node, request, serve, virtual_address, virtual_address6,
};

/// Service 1 on nodes 1 and 2, and tasks of an unrelated service.
const TASKS: [TestTask; 4] = [
    TestTask { number: 1, node: 1, service: 1, network: BACK },
    TestTask { number: 2, node: 2, service: 1, network: BACK },
    TestTask { number: 3, node: 1, service: 2, network: OTHER },
    TestTask { number: 4, node: 2, service: 2, network: INGRESS },
];

/// The tasks that respond over many attempts.
fn responders(request: impl Fn() -> Option<(u8, String)>) -> BTreeSet<u8> {
    (0..40).filter_map(|_| Some(request()?.0)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_published_port_answers_on_every_node_and_sees_its_client() {
    let cluster = TestCluster::new(3, &TASKS).await;
    let client = cluster.lan(CLIENT).to_string();
    for is_udp in [false, true] {
        for node in 1..=3 {
            let request = || request(cluster.node(CLIENT), cluster.lan(node), 8080, is_udp);
            eventually("both tasks respond through every node", || {
                responders(request) == [1, 2].into()
            });
            let observed: BTreeSet<_> =
                (0..20).map(|_| request().map(|(_, observed)| observed)).collect();
            assert_eq!(observed, [Some(client.clone())].into(), "node {node}, udp: {is_udp}");
        }
    }
    // Connect from the node itself, at each of its addresses, and from a container.
    for (from, ip) in [
        (cluster.node(1), cluster.lan(1)),
        (cluster.node(3), IpAddr::from([127, 0, 0, 1])),
        (cluster.node(1), IpAddr::from([127, 0, 0, 1])),
        (cluster.node(1), cluster.lan(2)),
        (cluster.task(&TASKS[2]), cluster.lan(1)),
        (cluster.task(&TASKS[2]), cluster.lan(2)),
    ] {
        let all = responders(|| request(from.clone(), ip, 8080, false));
        assert_eq!(all, [1, 2].into(), "{from:?} -> {ip}");
    }
    assert_eq!(request(cluster.node(CLIENT), cluster.lan(1), 8081, false), None);
    assert_eq!(cluster.shutdown(), Vec::<String>::new(), "leaked network state");
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_reach_their_network_and_the_outside_but_no_other_network() {
    let cluster = TestCluster::new(2, &TASKS).await;
    let [one, two, other, plain] = &TASKS;
    let ip = |network, task: &TestTask| address(network, task.number).ip;
    let observed = |from: &TestTask, ip| request(cluster.task(from), ip, 80, false);
    eventually("tasks of a network reach each other", || observed(one, ip(BACK, two)).is_some());
    assert_eq!(observed(one, ip(BACK, two)), Some((2, ip(BACK, one).to_string())));
    assert_eq!(observed(two, ip(BACK, one)), Some((1, ip(BACK, two).to_string())));
    for from in [one, two] {
        let all = responders(|| observed(from, virtual_address(BACK)));
        assert_eq!(all, [1, 2].into(), "through the virtual IP, including hairpin");
    }
    for (from, to) in [
        (other, ip(BACK, one)),
        (other, ip(BACK, two)),
        (other, virtual_address(BACK)),
        (one, ip(OTHER, other)),
        (plain, ip(INGRESS, two)),
        (one, ip(INGRESS, plain)),
        (one, ip(BACK, one).to_string().replace(".11", ".99").parse().unwrap()),
    ] {
        assert_eq!(observed(from, to), None, "{from:?} -> {to}");
    }
    // A LAN host cannot use a node as a router into the mesh.
    let route = ["route", "add", "10.1.0.0/24", "via"];
    let mut command = std::process::Command::new("ip");
    command.args(route).arg(cluster.lan(1).to_string());
    let added = nlink::netlink::namespace::spawn_path(cluster.node(CLIENT), command);
    assert!(added.expect("ip starts").wait().expect("the command exits").success());
    assert_eq!(request(cluster.node(CLIENT), ip(BACK, one), 80, false), None);
    assert_eq!(cluster.shutdown(), Vec::<String>::new(), "leaked network state");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_macvlan_container_is_a_device_on_the_lan() {
    let tasks = [TestTask { number: 5, node: 1, service: 1, network: LAN_NETWORK }, TASKS[1]];
    let cluster = TestCluster::new(2, &tasks).await;
    let [attached, _] = &tasks;
    let ip = address(LAN_NETWORK, attached.number).ip;
    // A LAN device, another node and its own node all reach it without NAT.
    for from in [CLIENT, 2, 1] {
        let observed = Some((attached.number, cluster.lan(from).to_string()));
        eventually("the task responds on the LAN", || {
            request(cluster.node(from), ip, 80, false) == observed
        });
        // Its outbound connections keep their source address too.
        serve(from, cluster.node(from));
        let observed = Some((from, ip.to_string()));
        assert_eq!(
            request(cluster.task(attached), cluster.lan(from), 80, false),
            observed,
            "to {from}"
        );
    }
    // Its default route is the LAN router.
    let external = IpAddr::from([192, 0, 2, 1]);
    let mut command = std::process::Command::new("ip");
    command.args(["address", "add", &format!("{external}/32"), "dev", "lo"]);
    let added = nlink::netlink::namespace::spawn_path(cluster.node(CLIENT), command);
    assert!(added.expect("ip starts").wait().expect("the command exits").success());
    let observed = Some((CLIENT, ip.to_string()));
    assert_eq!(request(cluster.task(attached), external, 80, false), observed);
    // Published ports work as usual and preserve the client address.
    let client = cluster.lan(CLIENT).to_string();
    for node in [1, 2] {
        let request = || request(cluster.node(CLIENT), cluster.lan(node), 8080, false);
        eventually("both tasks respond through every node", || {
            responders(request) == [2, 5].into()
        });
        assert!(
            (0..20).all(|_| request().is_some_and(|(_, observed)| observed == client)),
            "node {node}"
        );
    }
    // The mesh has no routes for LAN addresses.
    assert!(!cluster.run(2, "ip", &["route"]).contains(&ip.to_string()));
    assert_eq!(cluster.shutdown(), Vec::<String>::new(), "leaked network state");
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_nodes_and_removed_tasks_get_no_new_connections() {
    let cluster = TestCluster::new(3, &TASKS).await;
    let request = || request(cluster.node(CLIENT), cluster.lan(3), 8080, false);
    eventually("both tasks respond", || responders(request) == [1, 2].into());
    cluster.set_unreachable(&[2]);
    eventually("only the task on the reachable node responds", || {
        responders(request) == [1].into()
    });
    cluster.set_unreachable(&[]);
    eventually("both tasks respond again", || responders(request) == [1, 2].into());
    cluster.set_tasks(3, &TASKS[1..]);
    eventually("only the remaining task responds", || responders(request) == [2].into());
    cluster.set_tasks(3, &[]);
    eventually("no task responds", || request().is_none());
    let route = address(INGRESS, TASKS[1].number).ip.to_string();
    eventually("their routes are removed", || !cluster.run(3, "ip", &["route"]).contains(&route));
    assert_eq!(cluster.shutdown(), Vec::<String>::new(), "leaked network state");
}

/// A node has no address between the leases of two routers, and then replaces its tunnel twice.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_had_no_address_for_a_while_reaches_the_others_again() {
    let cluster = TestCluster::new(2, &TASKS).await;
    let both_respond = || {
        let mut addresses = [cluster.lan(1), lan6(1)].into_iter();
        addresses.all(|ip| {
            let request = || request(cluster.node(CLIENT), ip, 8080, false);
            request().is_some() && request().is_some() && responders(request) == [1, 2].into()
        })
    };
    eventually("both tasks respond", both_respond);
    cluster.change_map(|map| map.nodes.get_mut(&node(1)).unwrap().addresses.clear());
    eventually("the tunnel is replaced", || {
        cluster.run(1, "ip", &["link"]).contains("02:62:00:00:00:00")
    });
    cluster.set_tasks(2, &TASKS);
    eventually("both tasks respond again", both_respond);
    assert_eq!(cluster.shutdown(), Vec::<String>::new(), "leaked network state");
}

/// Models a VPN or syslog client, which sends continuously from one port.
#[tokio::test(flavor = "multi_thread")]
async fn a_continuous_udp_flow_moves_to_a_live_backend() {
    let cluster = TestCluster::new(3, &TASKS).await;
    let (lan, to) = (cluster.node(CLIENT), (cluster.lan(3), 8080));
    let open = std::thread::spawn(move || {
        let _inside = nlink::netlink::namespace::enter_path(&lan).expect("enter the namespace");
        UdpSocket::bind("0.0.0.0:0").expect("a port is free")
    });
    let socket = open.join().unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(300))).expect("the timeout is valid");
    let request = || {
        let mut response = [0];
        socket.send_to(b"?", to).and_then(|_| socket.recv(&mut response)).ok()?;
        Some(response[0] - b'0')
    };
    cluster.set_unreachable(&[1]);
    eventually("the second task responds", || request() == Some(2));
    // After two seconds, conntrack treats the flow as a stream.
    std::thread::sleep(Duration::from_millis(2_200));
    assert_eq!([request(), request()], [Some(2); 2]);
    cluster.set_unreachable(&[2]);
    eventually("the first task responds instead", || request() == Some(1));
    cluster.set_tasks(3, &[]);
    eventually("no task responds", || request().is_none());
    cluster.set_tasks(3, &TASKS);
    eventually("the new task responds", || request() == Some(1));
    assert_eq!(cluster.shutdown(), Vec::<String>::new(), "leaked network state");
}

#[tokio::test(flavor = "multi_thread")]
async fn flushed_firewall_rules_are_restored() {
    let cluster = TestCluster::new(2, &TASKS).await;
    let request = || request(cluster.node(CLIENT), cluster.lan(1), 8080, false);
    eventually("both tasks respond", || responders(request) == [1, 2].into());
    let rules = || cluster.run(1, "nft", &["--stateless", "list", "ruleset"]);
    let before = rules();
    for flush in [["flush", "ruleset"].as_slice(), &["flush", "table", "inet", "bramble"]] {
        cluster.run(1, "nft", flush);
        eventually("all rules are back", || rules() == before);
        assert_eq!(responders(request), [1, 2].into(), "{flush:?}");
    }
    // Restoring the rules must not trigger another restore.
    let generation = || cluster.run(1, "nft", &["--json", "list", "ruleset"]);
    let settled = generation();
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(generation(), settled);
    assert_eq!(cluster.shutdown(), Vec::<String>::new(), "leaked network state");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_floating_ip_fails_over_when_its_holder_is_disconnected() {
    let cluster = TestCluster::new(3, &TASKS).await;
    let floating_ip = cluster.lan(50);
    let request = || request(cluster.node(CLIENT), floating_ip, 8080, false);
    cluster.set_floating_ip(floating_ip);
    eventually("one node holds the floating IP", || cluster.holders().len() == 1);
    eventually("a published port responds at the floating IP", || request().is_some());
    let [first] = cluster.holders()[..] else { panic!("{:?}", cluster.holders()) };
    let first = u8::try_from(first).expect("the number fits");
    let to_client = cluster.ip(first, &["route", "get", &cluster.lan(CLIENT).to_string()]);
    let own = format!("src {} ", cluster.lan(first));
    assert!(to_client.contains(&own), "a node uses its own source address: {to_client}");

    cluster.set_unreachable(&[first]);
    cluster.set_cable(first, false).await;
    eventually("another node responds at the same address", || request().is_some());
    eventually("only one node holds the floating IP", || cluster.holders().len() == 1);
    let second = cluster.holders();
    assert_ne!(second, [usize::from(first)]);
    cluster.set_cable(first, true).await;
    cluster.set_unreachable(&[]);
    eventually("the first node is back", || {
        responders(|| self::request(cluster.node(CLIENT), cluster.lan(first), 8080, false))
            == [1, 2].into()
    });
    assert_eq!(cluster.holders(), second, "the floating IP does not fail back");
    assert_eq!(cluster.shutdown(), Vec::<String>::new(), "leaked network state");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_floating_ip_conflict_is_reported() {
    let cluster = TestCluster::new(2, &[]).await;
    let taken = cluster.lan(CLIENT);
    cluster.set_floating_ip(taken);
    let link = cluster.ip(CLIENT, &["-o", "link", "show", "eth0"]);
    let (_, hardware) = link.split_once("link/ether ").expect("an Ethernet interface");
    let hardware = &hardware[..17];
    eventually("the warning names the conflicting device", || {
        let problem = cluster.problem.borrow().clone().unwrap_or_default();
        problem.contains(&taken.to_string()) && problem.contains(hardware)
    });
    assert_eq!(cluster.holders(), Vec::<usize>::new());
    assert_eq!(cluster.shutdown(), Vec::<String>::new(), "leaked network state");
}

#[tokio::test(flavor = "multi_thread")]
async fn ipv6_behaves_like_ipv4() {
    let cluster = TestCluster::new(3, &TASKS).await;
    let [one, two, other, _] = &TASKS;
    let client = lan6(CLIENT).to_string();
    for is_udp in [false, true] {
        for node in 1..=3 {
            let request = || request(cluster.node(CLIENT), lan6(node), 8080, is_udp);
            eventually("both tasks respond through every node", || {
                responders(request) == [1, 2].into()
            });
            let is_client = |(_, observed): (u8, String)| observed == client;
            assert!((0..20).all(|_| request().is_some_and(is_client)), "node {node}");
        }
    }
    for (from, ip) in [
        (cluster.node(1), lan6(1)),
        (cluster.node(1), lan6(2)),
        (cluster.task(one), lan6(1)),
        (cluster.task(one), lan6(2)),
    ] {
        let all = responders(|| request(from.clone(), ip, 8080, false));
        assert_eq!(all, [1, 2].into(), "{from:?} -> {ip}");
    }
    let loopback = std::net::Ipv6Addr::LOCALHOST.into();
    assert!(
        is_refused(cluster.node(3), loopback, 8080),
        "::1 is refused, so clients fall back to 127.0.0.1"
    );
    let observed = |from: &TestTask, ip| request(cluster.task(from), ip, 80, false);
    assert_eq!(observed(one, address6(2).ip), Some((2, address6(1).ip.to_string())));
    for from in [one, two] {
        let all = responders(|| observed(from, virtual_address6()));
        assert_eq!(all, [1, 2].into(), "through the virtual IP, including hairpin");
    }
    for ip in [address6(1).ip, address6(2).ip, virtual_address6()] {
        assert_eq!(observed(other, ip), None, "{ip} is on another network");
    }
    assert_eq!(cluster.shutdown(), Vec::<String>::new(), "leaked network state");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_answers_only_at_its_host_addresses() {
    let cluster = TestCluster::new(2, &TASKS).await;
    let (loopback, ingress) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([10, 0, 0, 1]));
    let responds = |from, ip| request(from, ip, 8080, false).is_some();
    eventually("a task reaches ports at its node", || responds(cluster.task(&TASKS[2]), ingress));
    // The client sends packets for 127.0.0.1 to the first node.
    cluster.ip(CLIENT, &["address", "flush", "dev", "lo"]);
    cluster.run(CLIENT, "sh", &["-c", "echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet"]);
    cluster.ip(CLIENT, &["route", "add", "127.0.0.1", "via", &cluster.lan(1).to_string()]);
    for (mode, tasks) in [(PublishMode::Ingress, 2), (PublishMode::Host, 1)] {
        cluster.change_map(|map| {
            for port in map.endpoints.values_mut().flat_map(|it| &mut it.ports) {
                (port.mode, port.host_ips) = (mode, vec![loopback, cluster.lan(2)]);
            }
        });
        eventually("other addresses close", || !responds(cluster.node(CLIENT), cluster.lan(1)));
        for node in [1, 2] {
            let local = || request(cluster.node(node), loopback, 8080, false);
            eventually("the loopback answers", || responders(local).len() == tasks);
        }
        assert!(responds(cluster.node(CLIENT), cluster.lan(2)));
        assert!(!responds(cluster.node(CLIENT), loopback));
        for ip in [cluster.lan(1), ingress] {
            assert!(!responds(cluster.task(&TASKS[2]), ip), "{ip}");
        }
    }
    assert_eq!(cluster.shutdown(), Vec::<String>::new(), "leaked network state");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_load_balancer_grows_to_a_thousand_replicas_and_shrinks() {
    let cluster = TestCluster::new(2, &TASKS).await;
    let request = || request(cluster.node(CLIENT), cluster.lan(1), 8080, false);
    eventually("both tasks respond", || responders(request) == [1, 2].into());
    cluster.change_map(|map| {
        for number in 1_000_u16..1_998 {
            let mut task = map.tasks[&TaskId::from_random(2)].clone();
            let [high, low] = number.to_be_bytes();
            task.addresses[1].ip = IpAddr::from([0xfd00, 1, 0, 0, 0, 0, 0, number]);
            task.addresses[2].ip = IpAddr::from([10, 0, 100 + high, low]);
            task.addresses.remove(0);
            map.tasks.insert(TaskId::from_random(number.into()), task);
        }
    });
    let list =
        |kind: &str, name: &str| cluster.run(1, "nft", &["list", kind, "inet", "bramble", name]);
    eventually("the rule grows", || list("chain", "ports").contains("mod 1020"));
    let map = list("map", "tcp-8080");
    let backends: BTreeSet<_> =
        map.split_whitespace().filter(|it| it.starts_with("10.0.")).collect();
    assert_eq!(backends.len(), 1_000);
    cluster.set_tasks(2, &TASKS);
    eventually("the rule shrinks", || !list("chain", "ports").contains("mod 1020"));
    assert_eq!(responders(request), [1, 2].into());
    assert_eq!(cluster.shutdown(), Vec::<String>::new(), "leaked network state");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_that_outlives_its_link_has_no_interface() {
    let task = TestTask { number: 5, node: 1, service: 1, network: LAN_NETWORK };
    let cluster = TestCluster::new(1, &[task]).await;
    let inside =
        nlink::netlink::Connection::<nlink::Route>::new_in(cluster.task(&task).as_path()).unwrap();
    assert_eq!(cluster.shutdown(), Vec::<String>::new(), "leaked network state");
    let links = inside.get_links().await.unwrap();
    assert!(!links.iter().any(|link| matches!(link.kind(), Some("veth" | "macvlan"))));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_address_of_a_volume_tunnel_is_closed_to_the_lan_and_to_containers() {
    let cluster = TestCluster::new(2, &TASKS).await;
    let [open, closed] = [254, 255].map(|third| IpAddr::from([169, 254, third, 1]));
    for ip in [open, closed].map(|ip| ip.to_string()) {
        cluster.ip(1, &["address", "add", &ip, "dev", "eth0"]);
        cluster.ip(CLIENT, &["route", "add", &ip, "via", &cluster.lan(1).to_string()]);
    }
    serve(7, cluster.node(1));
    eventually("the rules are in place", || {
        request(cluster.node(CLIENT), cluster.lan(1), 8080, false).is_some()
    });
    for from in [cluster.node(CLIENT), cluster.task(&TASKS[0])] {
        eventually("another address answers", || request(from.clone(), open, 80, false).is_some());
        assert_eq!(request(from, closed, 80, false), None);
    }
    assert_eq!(cluster.shutdown(), Vec::<String>::new());
}
