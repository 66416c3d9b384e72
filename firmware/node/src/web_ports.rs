//! Decides when the dashboard may listen on ports 80 and 443. Workloads and the ingress proxy come first.

use std::{collections::BTreeSet, sync::Arc};

use bramble_cluster::{ClusterState, ContainerNetwork, NetworkMap, PortProtocol};
use bramble_containers::Containers;
use bramble_network::LinkedContainers;
use tokio::sync::watch;

use crate::{CurrentAgent, Stopped, health::ports::published};

const HTTP: u16 = 80;
const HTTPS: u16 = 443;

/// Keeps `free` set to the web ports that nothing else on this node needs.
///
/// # Errors
/// If a component that it depends on stops.
pub async fn follow(
    agent: CurrentAgent,
    mut states: watch::Receiver<Arc<ClusterState>>,
    mut containers: watch::Receiver<Containers>,
    mut links: watch::Receiver<LinkedContainers>,
    free: watch::Sender<BTreeSet<u16>>,
) -> Result<!, Stopped> {
    let (_no_map, mut maps) = watch::channel(Arc::<NetworkMap>::default());
    let mut node = None;
    loop {
        if let (None, Some(agent)) = (node, agent.get()) {
            (node, maps) = (Some(agent.node_id()), agent.routing_map());
        }
        let mut claimed = host_network_ports(&states.borrow_and_update());
        let ports = published(&maps.borrow_and_update(), node.unwrap_or_default()).into_keys();
        claimed.extend(ports.filter(|(protocol, _)| *protocol == PortProtocol::Tcp).map(|it| it.1));
        // A container on the host network has no link, and may bind port 80 without declaring it.
        let linked = Arc::clone(&links.borrow_and_update());
        let all = Arc::clone(&containers.borrow_and_update());
        if all.values().any(|it| it.state.is_live() && !linked.contains_key(&it.id)) {
            claimed.insert(HTTP);
        }
        // Port 80 only redirects to port 443.
        let unclaimed = [HTTPS, HTTP].into_iter().take_while(|it| !claimed.contains(it)).collect();
        free.send_if_modified(|current| std::mem::replace(current, unclaimed) != *current);
        tokio::select! {
            _ = agent.wait(), if node.is_none() => {}
            changed = maps.changed() => changed.map_err(|_| Stopped("the agent"))?,
            changed = states.changed() => changed.map_err(|_| Stopped("the manager"))?,
            changed = containers.changed() => changed.map_err(|_| Stopped("the supervisor"))?,
            changed = links.changed() => changed.map_err(|_| Stopped("the container network"))?,
        }
    }
}

/// The ports that services on the host network declare. The network map omits them.
fn host_network_ports(state: &ClusterState) -> BTreeSet<u16> {
    let specs = state.services().values().map(|service| &service.spec);
    let specs = specs.filter(|spec| spec.task.network() != ContainerNetwork::Own);
    specs.flat_map(|spec| &spec.endpoint.ports).flat_map(|it| [it.published, it.target]).collect()
}
