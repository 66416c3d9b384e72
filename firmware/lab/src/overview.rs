//! The fields of `GET /bramble/cluster` that the demo shows.

use serde::Deserialize;

#[derive(Debug, Deserialize)]
pub(crate) struct Overview {
    pub(crate) nodes: Vec<NodeOverview>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct NodeOverview {
    pub(crate) hostname: String,
    /// `leader`, `manager` or `worker`.
    pub(crate) role: String,
    pub(crate) state: String,
    pub(crate) tasks_running: usize,
    pub(crate) vitals: Option<Readings>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Readings {
    pub(crate) temperature_celsius: Option<f64>,
}

impl Overview {
    pub(crate) fn leader(&self) -> Option<&NodeOverview> {
        self.nodes.iter().find(|node| node.role == "leader")
    }

    /// The number of Ready nodes, or 0 until the cluster has its leader and its voters.
    pub(crate) fn ready_nodes(&self) -> usize {
        let ready = self.nodes.iter().filter(|node| node.state == "ready").count();
        let voters = self.nodes.iter().filter(|node| node.role != "worker").count();
        // With fewer than three voters, the cluster would not survive the loss of its leader.
        if self.leader().is_some() && (ready < 3 || voters >= 3) { ready } else { 0 }
    }
}
