use std::{net::IpAddr, sync::Arc};

use bramble_cluster::{MappedIngress, Subnet};

use super::*;

const APP: ServiceId = ServiceId::from_random(2);

/// `SERVICE` is the proxy. `APP` runs on node 2 in the mesh, and on node 3 on the host network.
fn routed(proxies: &[u8]) -> NetworkMap {
    let mut map = map(proxies, PublishMode::Host);
    let in_mesh = vec![Address { network: INGRESS, ip: [10, 0, 5, 2].into() }];
    for (number, addresses) in [(2_u8, in_mesh), (3, Vec::new())] {
        let template = map.tasks.values().next().unwrap().clone();
        let task = MappedTask { service: APP, node: node(number), addresses, ..template };
        map.tasks.insert(TaskId::from_random(100 + u128::from(number)), task);
    }
    let upstreams = [(APP, IpAddr::from([240, 0, 0, 1]))].into();
    let ingress = MappedIngress { proxy: Some(SERVICE), upstreams, ..MappedIngress::default() };
    map.ingress = Some(Arc::new(ingress));
    map.floating_ip = Some([192, 0, 2, 50].into());
    map
}

fn behind(plan: &Plan, frontend: Frontend) -> Vec<String> {
    let targets = plan.frontends.get(&frontend).into_iter().flat_map(|slots| &slots.targets);
    Vec::from_iter(BTreeSet::from_iter(targets.map(|target| target.ip.to_string())))
}

#[test]
fn only_the_local_proxy_reaches_upstreams_and_avoids_silent_nodes() {
    let upstream = Frontend::Virtual([240, 0, 0, 1].into(), Subnet::new([10, 0, 4, 1].into(), 32));
    let map = routed(&[1, 2]);
    let host = map.nodes[&node(3)].ip.unwrap().to_string();
    assert_eq!(behind(&plan(&map, &[]), upstream), [host.as_str(), "10.0.5.2"]);
    assert_eq!(behind(&plan(&map, &[2]), upstream), [host]);
    assert!(plan(&map, &[]).unrouted().contains(&MappedIngress::upstream_range()));
    let without_proxy = plan(&routed(&[2]), &[]);
    assert!(!without_proxy.frontends.keys().any(|it| matches!(it, Frontend::Virtual(..))));
}

#[test]
fn the_floating_ip_uses_other_proxies_only_without_a_local_one() {
    let floating = Frontend::Bound(PortProtocol::Tcp, 8080, [192, 0, 2, 50].into());
    assert_eq!(behind(&plan(&routed(&[2, 3]), &[2]), floating), ["10.0.4.3"]);
    assert!(behind(&plan(&routed(&[2]), &[]).without_ports(&[8080].into()), floating).is_empty());
    assert!(behind(&plan(&routed(&[1, 2]), &[]), floating).is_empty());
}
