//! Tests of the uplink on a real kernel, against correct and faulty servers. Needs root to create
//! network namespaces.

#![expect(clippy::tests_outside_test_module, reason = "this file contains only tests")]

mod dhcp_server;
mod outages;
mod test_node;

use std::{
    net::{IpAddr, Ipv4Addr},
    process::Command,
    time::Duration,
};

use bramble_network::uplink::{Method, Origin, Settings};

use nlink::{Ipv4Address, Route, netlink::Connection};

use dhcp_server::{DhcpServer, Policy};
use test_node::{Network, has_address};

fn run(network: &Network, number: u8, line: &str) -> bool {
    let mut arguments = line.split(' ');
    let mut command = Command::new(arguments.next().unwrap());
    command.args(arguments).stdout(std::process::Stdio::null());
    let child = network.segment.spawn(number, command);
    child.expect("the command starts").wait().expect("the command exits").success()
}

fn policy(address: Ipv4Addr) -> Policy {
    Policy { address, lease_s: 8, renew_s: 2, refuses: false }
}

#[tokio::test]
async fn dhcp_assigns_an_address_and_its_options() {
    let network = Network::new([10, 67, 101, 0].into()).await;
    let server_address = network.segment.address(2);
    let first = network.segment.address(50);
    let server = DhcpServer::start(&network.namespace(2), "eth0", server_address, policy(first));
    let mut node = network.start(network.settings());

    let elapsed = node.wait(5, |status| has_address(status, first, Origin::Dhcp)).await;
    assert!(elapsed < Duration::from_secs(2), "{elapsed:?}");
    node.wait(1, |status| status.gateway == Some(server_address)).await;
    let status = node.status();
    assert_eq!(status.problems, Vec::<String>::new());
    assert_eq!(status.interface.as_deref(), Some("eth0"));
    assert_eq!(status.time_servers, [IpAddr::V4(server_address)]);
    let text = std::fs::read_to_string(network.resolv_conf()).expect("write the file");
    assert!(text.contains(&format!("search home.arpa\nnameserver {server_address}\n")), "{text}");
    assert_eq!(server.received()[0].hostname, "rubus", "the server learns our name");
    assert!(run(&network, 1, &format!("ping -c1 -W1 -q {server_address}")), "ping succeeds");
    assert!(run(&network, 1, "ip route get 192.0.2.1"), "a default route exists");

    // Renewals keep the address beyond the first lease time.
    tokio::time::sleep(Duration::from_secs(9)).await;
    assert!(has_address(&node.status(), first, Origin::Dhcp));
    assert!(
        server
            .received()
            .iter()
            .any(|message| message.kind == 3 && message.client_address == first)
    );

    // The server switches to another address at the next renewal.
    let second = network.segment.address(60);
    server.change(|policy| policy.address = second);
    node.wait(6, |status| has_address(status, second, Origin::Dhcp)).await;
    assert!(run(&network, 1, "ip route get 192.0.2.1"), "the default route is restored");
}

#[tokio::test]
async fn a_link_local_address_is_used_until_a_dhcp_server_appears() {
    let network = Network::new([10, 67, 102, 0].into()).await;
    let mut node = network.start(network.settings());
    let elapsed = node
        .wait(14, |status| {
            status.addresses.iter().any(|address| address.origin == Origin::LinkLocal)
        })
        .await;
    assert!(elapsed > Duration::from_secs(4), "servers were given time: {elapsed:?}");
    let IpAddr::V4(chosen) = node.status().addresses[0].address else { panic!("an IPv4 address") };
    assert!(chosen.is_link_local());

    let leased = network.segment.address(70);
    let server_address = network.segment.address(2);
    let _server = DhcpServer::start(&network.namespace(2), "eth0", server_address, policy(leased));
    node.wait(35, |status| has_address(status, leased, Origin::Dhcp)).await;
}

#[tokio::test]
async fn a_static_address_holds_without_a_server() {
    let network = Network::new([10, 67, 103, 0].into()).await;
    let address = network.segment.address(80);
    let gateway = network.segment.address(2);
    let method = Method::Static { address, prefix: 24, gateway: Some(gateway) };
    let dns = vec!["2001:db8::53".parse().unwrap()];
    let mut node = network.start(Settings { method, dns, ..network.settings() });
    let elapsed = node.wait(3, |status| has_address(status, address, Origin::Static)).await;
    assert!(elapsed < Duration::from_secs(1), "{elapsed:?}");
    assert!(run(&network, 1, &format!("ping -c1 -W1 -q {gateway}")), "the gateway is reachable");
    assert!(run(&network, 1, "ip route get 192.0.2.1"), "a default route exists");
    let text = std::fs::read_to_string(network.resolv_conf()).expect("write the file");
    assert!(text.contains("nameserver 2001:db8::53\n"), "{text}");
}

#[tokio::test]
async fn a_rejected_address_restarts_dhcp_discovery() {
    let network = Network::new([10, 67, 104, 0].into()).await;
    let server_address = network.segment.address(2);
    let first = network.segment.address(50);
    let mut long_lease = policy(first);
    long_lease.lease_s = 3600;
    long_lease.renew_s = 1800;
    let server = DhcpServer::start(&network.namespace(2), "eth0", server_address, long_lease);
    let mut node = network.start(network.settings());
    node.wait(5, |status| has_address(status, first, Origin::Dhcp)).await;

    // Without a carrier, the status lists no address.
    network.segment.set_cable(1, false).await.expect("a cable is pulled");
    node.wait(3, |status| status.addresses.is_empty()).await;
    // The carrier returns within the lease time, and the address is confirmed.
    network.segment.set_cable(1, true).await.expect("a cable is plugged in");
    let elapsed = node.wait(5, |status| has_address(status, first, Origin::Dhcp)).await;
    assert!(elapsed < Duration::from_secs(3), "{elapsed:?}");

    // On a network that rejects the old address, the node gets a new one immediately.
    let second = network.segment.address(60);
    network.segment.set_cable(1, false).await.expect("a cable is pulled");
    node.wait(3, |status| status.addresses.is_empty()).await;
    server.change(|policy| {
        policy.address = second;
        policy.refuses = true;
    });
    network.segment.set_cable(1, true).await.expect("a cable is plugged in");
    node.wait(8, |status| has_address(status, second, Origin::Dhcp)).await;
}

#[tokio::test]
async fn a_new_router_behind_a_switch_is_noticed_before_the_renewal() {
    let network = Network::new([10, 67, 119, 0].into()).await;
    let start_router = |own: Ipv4Addr, leased: Ipv4Addr| {
        let long_lease = Policy { lease_s: 86_400, renew_s: 43_200, ..policy(leased) };
        DhcpServer::start(&network.namespace(2), "eth0", own, long_lease)
    };
    let first = network.segment.address(50);
    let old_router = start_router(network.segment.address(2), first);
    let mut node = network.start(network.settings());
    node.wait(5, |status| has_address(status, first, Origin::Dhcp)).await;
    let ping = format!("ping -c2 -W1 -q {}", network.segment.address(2));
    assert!(run(&network, 1, &ping), "the old router responds");

    drop(old_router);
    assert!(run(&network, 2, "ip -4 address flush dev eth0"));
    assert!(run(&network, 2, "ip address add 10.67.120.1/24 dev eth0"));
    let second = Ipv4Addr::new(10, 67, 120, 60);
    let _new_router = start_router(Ipv4Addr::new(10, 67, 120, 1), second);
    node.wait(60, |status| has_address(status, second, Origin::Dhcp)).await;
}

#[tokio::test]
async fn a_vlan_that_the_kernel_rejects_is_a_health_warning() {
    let network = Network::new([10, 67, 105, 0].into()).await;
    // The ID is reserved, so kernels with VLAN support reject it too.
    let mut node = network.start(Settings { vlan: Some(4095), ..network.settings() });
    let is_warning = |text: &String| text.starts_with("cannot create eth0.4095 for VLAN 4095");
    node.wait(3, |status| status.problems.iter().any(is_warning)).await;
}

#[tier::deep]
#[tokio::main(flavor = "current_thread")]
async fn a_node_can_live_on_a_vlan() {
    let network = Network::new([10, 67, 105, 0].into()).await;
    let is_supported = run(&network, 2, "ip link add link eth0 name eth0.10 type vlan id 10");
    assert!(is_supported, "this test needs a kernel with 802.1Q support");
    assert!(run(&network, 2, "ip link set eth0.10 up"));
    let server_address = Ipv4Addr::new(10, 77, 10, 1);
    assert!(run(&network, 2, "ip address add 10.77.10.1/24 dev eth0.10"));
    let leased = Ipv4Addr::new(10, 77, 10, 50);
    let _server =
        DhcpServer::start(&network.namespace(2), "eth0.10", server_address, policy(leased));
    let mut node = network.start(Settings { vlan: Some(10), ..network.settings() });
    node.wait(5, |status| has_address(status, leased, Origin::Dhcp)).await;
    assert_eq!(node.status().interface.as_deref(), Some("eth0.10"));
    assert!(run(&network, 1, &format!("ping -c1 -W1 -q {server_address}")));
}

#[tokio::test]
async fn an_address_conflict_is_reported() {
    let network = Network::new([10, 67, 106, 0].into()).await;
    let address = network.segment.address(2);
    let method = Method::Static { address, prefix: 24, gateway: None };
    let mut node = network.start(Settings { method, ..network.settings() });
    node.wait(3, |status| has_address(status, address, Origin::Static)).await;
    // The other device's ARP request reveals the conflict.
    run(&network, 2, "ping -c1 -W1 -q 10.67.106.200");
    node.wait(5, |status| status.problems.iter().any(|text| text.contains("address conflict")))
        .await;
}

#[tokio::test]
async fn a_missing_interface_is_reported_and_used_when_it_appears() {
    let network = Network::new([10, 67, 107, 0].into()).await;
    assert!(run(&network, 1, "ip link set eth0 down"));
    assert!(run(&network, 1, "ip link set eth0 name away"));
    let address = network.segment.address(90);
    let method = Method::Static { address, prefix: 24, gateway: None };
    let mut node = network.start(Settings { method, ..network.settings() });
    node.wait(3, |status| status.problems.iter().any(|text| text.contains("\"eth0\""))).await;
    assert!(run(&network, 1, "ip link set away name eth0"));
    node.wait(3, |status| has_address(status, address, Origin::Static)).await;
    assert_eq!(node.status().problems, Vec::<String>::new());
}

#[tokio::test]
async fn the_floating_ip_is_neither_removed_nor_reported_as_a_node_address() {
    let network = Network::new([10, 67, 108, 0].into()).await;
    let (own, floating_ip) = (network.segment.address(7), network.segment.address(50));
    let kernel = Connection::<Route>::new_in(network.namespace(1)).expect("enter the namespace");
    let address = Ipv4Address::new("eth0", floating_ip, 32).label("bramble-shared");
    kernel.add_address(address).await.unwrap();
    let method = Method::Static { address: own, prefix: 24, gateway: None };
    let mut node = network.start(Settings { method, ..network.settings() });
    let has_only_own_address = |status: &bramble_network::uplink::Status| {
        let v4 = status.addresses.iter().filter(|address| address.address.is_ipv4());
        has_address(status, own, Origin::Static) && v4.count() == 1
    };
    node.wait(5, has_only_own_address).await;
    let addresses = kernel.get_addresses().await.expect("the kernel answers");
    let assigned = addresses.iter().filter_map(|it| it.primary_address());
    let assigned: Vec<&IpAddr> = assigned.filter(|it| it.is_ipv4() && !it.is_loopback()).collect();
    assert!(assigned.contains(&&floating_ip.into()) && assigned.len() == 2, "{assigned:?}");
}
