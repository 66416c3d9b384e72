//! The uplink while its DHCP or DNS server is down.

use std::{
    fs,
    net::{IpAddr, TcpListener},
    time::Duration,
};

use bramble_network::uplink::{Method, Origin, Settings};
use tokio::time::sleep;

use crate::{
    dhcp_server::{DhcpServer, Policy},
    run,
    test_node::{Network, has_address, in_namespace},
};

#[tokio::test]
async fn a_lease_outlasts_its_server_and_a_reboot_but_not_a_conflict() {
    let network = Network::new([10, 67, 109, 0].into()).await;
    let (router, address) = (network.segment.address(2), network.segment.address(50));
    let directory = tempfile::tempdir().unwrap();
    let boot = || {
        assert!(run(&network, 1, "ip -4 address flush dev eth0"));
        network
            .start(Settings { leases: Some(directory.path().join("leases")), ..network.settings() })
    };
    let file = directory.path().join("leases/eth0.json");
    let policy = Policy { address, lease_s: 4, renew_s: 1, refuses: false };
    let server = DhcpServer::start(&network.namespace(2), "eth0", router, policy);
    let mut node = boot();
    let written_after = async |renewals: usize| {
        while server.received().iter().filter(|message| message.client_address == address).count()
            < renewals
        {
            sleep(Duration::from_millis(50)).await;
        }
        fs::metadata(&file).unwrap().modified().unwrap()
    };
    node.wait(30, |status| has_address(status, address, Origin::Dhcp)).await;
    assert_eq!(written_after(1).await, written_after(3).await, "renewals write nothing");

    drop(server);
    node.wait(30, |status| !has_address(status, address, Origin::Dhcp)).await;
    assert!(has_address(&node.status(), address, Origin::LastLease), "{:?}", node.status());
    let addresses =
        nlink::netlink::Connection::<nlink::Route>::new_in(network.namespace(1)).unwrap();
    let assigned = addresses.get_address_by_ip(address.into()).await.unwrap().unwrap();
    assert!(assigned.is_permanent(), "the kernel must not expire it");

    drop(node);
    let mut node = boot();
    node.wait(30, |status| has_address(status, address, Origin::LastLease)).await;
    assert_eq!((node.status().gateway, node.status().dns), (Some(router), vec![router.into()]));

    drop(node);
    assert!(run(&network, 2, &format!("ip address add {address}/24 dev eth0")));
    let mut node = boot();
    node.wait(40, |status| !status.addresses.is_empty()).await;
    assert_eq!(node.status().addresses[0].origin, Origin::LinkLocal);
    assert!(!file.exists());
}

#[tokio::test]
async fn the_gateway_is_a_resolver_only_while_the_others_are_down() {
    let network = Network::new([10, 67, 110, 0].into()).await;
    let [address, resolver, gateway] = [1, 2, 3].map(|host| network.segment.address(host));
    let method = Method::Static { address, prefix: 24, gateway: Some(gateway) };
    let mut node = network.start(Settings { method, ..network.settings() });
    node.wait(30, |status| status.dns == [IpAddr::V4(gateway)]).await;
    drop(node);

    let mut node =
        network.start(Settings { method, dns: vec![resolver.into()], ..network.settings() });
    let lists_gateway =
        || fs::read_to_string(network.resolv_conf()).unwrap().contains(&gateway.to_string());
    node.wait(30, |status| status.dns == [resolver, gateway].map(IpAddr::V4)).await;
    assert!(lists_gateway());
    let _server = in_namespace(&network.namespace(2), move |stop| {
        let _listener = TcpListener::bind((resolver, 53)).unwrap();
        while !stop() {
            std::thread::sleep(Duration::from_millis(20));
        }
    });
    node.wait(30, |status| status.dns == [IpAddr::V4(resolver)]).await;
    assert!(!lists_gateway());
}
