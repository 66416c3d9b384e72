//! Witnesses: members that vote in Raft and do nothing else.
//!
//! A witness is always drained, so it gets no tasks, volumes or images. It is not among the network
//! map's nodes, so it gets no routes, floating IP or API requests.

use std::{net::IpAddr, sync::Arc};

use crate::{ClusterState, NetworkDriver, Node, NodeState};

impl ClusterState {
    /// All nodes except witnesses.
    pub fn task_nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values().filter(|node| !node.description.is_witness)
    }

    /// Describes the part of this cluster that has an address. A witness there would fail together
    /// with a node. Nodes that are down are ignored, because DHCP may have reassigned their address.
    pub fn address_owner(&self, ip: IpAddr) -> Option<String> {
        let ip = ip.to_canonical();
        let mut nodes = self.task_nodes().filter(|node| node.status.state != NodeState::Down);
        if let Some(node) =
            nodes.find(|node| node.description.addresses.iter().any(|it| it.ip() == ip))
        {
            return Some(format!("node {}", node.description.hostname));
        }
        if self.cluster().is_some_and(|cluster| cluster.spec.floating_ip == Some(ip)) {
            return Some("the node with the floating IP".to_owned());
        }
        let mut overlays =
            self.networks().values().filter(|it| it.spec.driver == NetworkDriver::Mesh);
        if let Some(network) = overlays.find(|it| it.subnets.iter().any(|it| it.contains(ip))) {
            return Some(format!("network {}", network.spec.name));
        }
        let mut tasks = self.tasks().values().filter(|task| task.is_alive());
        let task = tasks.find(|task| task.addresses.iter().any(|it| it.ip == ip))?;
        Some(format!("service {}", task.service_name))
    }
}
