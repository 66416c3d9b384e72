//! Drives a rollout from this process, for a cluster that cannot replicate one yet. It uses only
//! routes that every release has, so nodes may change release in either direction meanwhile.

use std::time::Instant;

use anyhow::{Context, Result};
use bramble_api_types::{
    enum_names::{NodeState, docker_name, parse_enum},
    overview::{ClusterOverview, NodeReport},
};
use bramble_cluster::{
    Availability, AvailabilityChange, DRAINED_LABEL, NodeSpec, OsRollout, OsRolloutCommand,
    Timestamp, Version,
};
use bramble_planner::os_update::{Driver, Node, System};

use super::{Entry, entries};
use crate::{
    api::{Client, Query},
    command::node,
};

/// A rollout in this process's memory.
pub(super) struct LocalRollout {
    rollout: OsRollout,
    driver: Driver,
    started: Instant,
}

impl LocalRollout {
    pub(super) fn new(start: &OsRolloutCommand) -> Result<Self> {
        let (rollout, _) = OsRollout::after(None, start, Version(1))?;
        Ok(Self { rollout, driver: Driver::default(), started: Instant::now() })
    }

    /// Takes one step, and returns the rollout after it. A step that fails is planned again.
    pub(super) async fn advance(&mut self, client: &Client) -> Result<&OsRollout> {
        let (nodes, is_held) = observe(client).await?;
        let now = Timestamp::default() + self.started.elapsed();
        if let Some((command, reboot)) = self.driver.poll(&self.rollout, nodes, is_held, now) {
            let entry = Version(self.rollout.version.0 + 1);
            let (rollout, change) = OsRollout::after(Some(&self.rollout), &command, entry)?;
            if let Some(change) = change {
                change_availability(client, change).await?;
            }
            self.rollout = rollout;
            if let Some(node) = reboot {
                let query = Query::new().with("node", node.to_string());
                let sent = client.trigger("/bramble/os/try", &query).await;
                sent.inspect_err(|error| self.driver.reboot_failed(node, &format!("{error:#}")))
                    .ok();
            }
        }
        Ok(&self.rollout)
    }
}

async fn change_availability(client: &Client, change: AvailabilityChange) -> Result<()> {
    node::update(client, &change.node.to_string(), |output| {
        let availability =
            parse_enum("Availability", &output.availability).unwrap_or(Availability::Drain);
        let mut spec =
            NodeSpec { labels: output.labels.clone(), availability, ..NodeSpec::default() };
        change.apply(&mut spec);
        output.labels = spec.labels;
        output.availability = docker_name(spec.availability).to_owned();
    })
    .await
}

/// The nodes, and whether updates are on hold.
async fn observe(client: &Client) -> Result<(Vec<Node>, bool)> {
    let overview: ClusterOverview = client.get("/bramble/cluster", &Query::new()).await?;
    let connected: NodeReport = client.get("/bramble/board", &Query::new()).await?;
    let nodes = entries(client).await?.into_iter().map(|Entry { node, system }| {
        Ok(Node {
            id: node.id.parse().context("invalid node ID")?,
            is_ready: node.status.state == NodeState::Ready,
            is_voter: node.manager_status.is_some(),
            is_leader: node.manager_status.is_some_and(|manager| manager.leader),
            is_driver: node.id == connected.node,
            is_paused: node.spec.availability == "pause",
            has_drained_label: node.spec.labels.contains_key(DRAINED_LABEL),
            has_tasks: overview.nodes.iter().any(|it| it.id == node.id && it.tasks_running > 0),
            system: system.ok().map(|system| System {
                version: system.version,
                slot: system.slot,
                is_trial: system.is_trial,
                staged: system.staged,
                failure: system.failure.map(|failure| (failure.version, failure.reason)),
            }),
            name: node.description.hostname,
            ..Node::default()
        })
    });
    Ok((nodes.collect::<Result<_>>()?, overview.holds_updates))
}
