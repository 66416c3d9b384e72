//! The frontends that the ingress proxy needs besides its published ports.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use bramble_cluster::{
    MappedIngress, MappedTask, NetworkMap, NodeId, PortConfig, ServiceId, Subnet,
};

use super::{Backend, Frontend, Plan};

impl Plan {
    /// Each upstream address, with the proxy's address and the backends for new connections.
    pub(in crate::mesh) fn upstreams(&self) -> BTreeMap<IpAddr, (IpAddr, BTreeSet<Backend>)> {
        let upstreams = self.frontends.iter().filter_map(|(frontend, slots)| match frontend {
            Frontend::Virtual(ip, proxy) if MappedIngress::upstream_range().contains(*ip) => {
                Some((*ip, (proxy.first(), slots.targets.iter().copied().collect())))
            }
            _ => None,
        });
        upstreams.collect()
    }
}

/// The ports that the proxy publishes.
pub(in crate::mesh) fn proxy_ports(map: &NetworkMap) -> BTreeSet<u16> {
    let endpoint = map.ingress.as_ref().and_then(|ingress| map.endpoints.get(&ingress.proxy?));
    endpoint.into_iter().flat_map(|it| &it.ports).map(|port| port.published).collect()
}

/// The proxy's task on this node. A serving task is preferred to one that is stopping.
pub(super) fn local_proxy(map: &NetworkMap, me: NodeId) -> Option<&MappedTask> {
    let proxy = map.ingress.as_ref()?.proxy?;
    let tasks = map.tasks.values().filter(|task| task.service == proxy && task.node == me);
    tasks.max_by_key(|task| task.is_serving)
}

/// The virtual IP of a routed service, open to the task `proxy` only.
pub(super) fn upstream(
    map: &NetworkMap,
    proxy: &MappedTask,
    service: ServiceId,
    tasks: &[&MappedTask],
) -> Option<(Frontend, Vec<Backend>)> {
    let address = *map.ingress.as_ref()?.upstreams.get(&service)?;
    let source = Subnet::new(mesh_address(map, proxy)?, 32);
    let ips = tasks.iter().filter_map(|task| backend(map, proxy.node, task));
    let targets: BTreeSet<Backend> = ips.map(|ip| Backend { ip, port: 0 }).collect();
    Some((Frontend::Virtual(address, source), Vec::from_iter(targets)))
}

/// The addresses of all tasks that this node's proxy may have connections to.
pub(super) fn backends(map: &NetworkMap, me: NodeId) -> BTreeSet<IpAddr> {
    let tasks = local_proxy(map, me).into_iter().flat_map(|_| map.tasks.values());
    tasks.filter_map(|task| backend(map, me, task)).collect()
}

/// A task on the host network has its node's addresses. That of another node is reached through the
/// tunnel, because the LAN would require source NAT.
fn backend(map: &NetworkMap, me: NodeId, task: &MappedTask) -> Option<IpAddr> {
    mesh_address(map, task).or_else(|| {
        let node = map.nodes.get(&task.node)?;
        let on_lan = node.addresses.iter().map(|it| it.ip()).find(IpAddr::is_ipv4);
        on_lan.filter(|_| task.node == me).or(node.ip)
    })
}

/// If `service` is the proxy and does not run here, forwards its ports at the floating IP to other
/// nodes. A drained node can hold that address.
pub(super) fn fallbacks(
    map: &NetworkMap,
    me: NodeId,
    service: ServiceId,
    tasks: &[&MappedTask],
) -> Vec<(Frontend, Vec<Backend>)> {
    let is_proxy = map.ingress.as_ref().is_some_and(|it| it.proxy == Some(service));
    let is_needed = is_proxy && tasks.iter().all(|task| task.node != me);
    let Some(floating_ip) = map.floating_ip.filter(|_| is_needed) else { return Vec::new() };
    let forward = |port: &PortConfig| {
        let ips = tasks.iter().filter_map(|task| mesh_address(map, task));
        let targets: Vec<Backend> = ips.map(|ip| Backend { ip, port: port.target }).collect();
        (Frontend::Bound(port.protocol, port.published, floating_ip), targets)
    };
    map.endpoints.get(&service).into_iter().flat_map(|it| &it.ports).map(forward).collect()
}

fn mesh_address(map: &NetworkMap, task: &MappedTask) -> Option<IpAddr> {
    let mut addresses = task.addresses.iter();
    let found = addresses.find(|it| map.networks.get(&it.network).is_some_and(|it| it.is_ingress));
    found.map(|address| address.ip)
}
