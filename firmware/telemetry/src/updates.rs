//! The leader passes on the offered images and OS, and starts OS rollouts on request.

use std::collections::BTreeSet;

use bramble_cluster::OsRolloutCommand;
use bramble_control::{
    Control, ControlError, os, os_rollout::OsRollouts, stacks::updates::offered,
};
use bramble_node::HealthWarnings;
use bramble_node::health::Source;
use tokio::sync::watch;

use crate::{events::node_name, offers::Offers};

/// Keeps the offers current.
pub(crate) struct Updates<'a> {
    pub(crate) control: &'a Control,
    pub(crate) offers: &'a watch::Sender<Offers>,
    pub(crate) warnings: &'a HealthWarnings,
}

impl Updates<'_> {
    pub(crate) async fn run(&self) -> Result<!, ControlError> {
        tokio::select! {
            result = self.offer_images() => result,
            result = self.offer_systems() => result,
            never = self.install_systems() => match never {},
            result = self.show_rollout() => result,
        }
    }

    async fn offer_images(&self) -> Result<!, ControlError> {
        let publish = |images| {
            self.offers.send_if_modified(|offers| offers.set_images(images));
        };
        offered::watch(self.control, publish).await
    }

    async fn offer_systems(&self) -> Result<!, ControlError> {
        let mut offer = self.control.os_offer.subscribe();
        loop {
            let systems = offer.borrow_and_update().versions();
            self.offers.send_if_modified(|offers| {
                std::mem::replace(&mut offers.systems, systems) != offers.systems
            });
            offer.changed().await?;
        }
    }

    /// Stages the update on every node for which it was requested, and then starts one rollout. The
    /// queue is in memory, so no node may reboot before it is empty.
    async fn install_systems(&self) -> ! {
        let mut offers = self.offers.subscribe();
        loop {
            // Cannot fail, because `self` holds the sender.
            drop(offers.wait_for(|offers| !offers.staging.is_empty()).await);
            self.warnings.set(Source::OsUpdates, Vec::new());
            if let Err(text) = self.stage_and_start().await {
                self.warnings.add(Source::OsUpdates, text);
                self.offers.send_modify(|offers| offers.staging.clear());
            }
        }
    }

    async fn stage_and_start(&self) -> Result<(), String> {
        let (mut target, mut nodes) = (String::new(), BTreeSet::new());
        loop {
            let next = self.offers.borrow().staging.difference(&nodes).next().copied();
            let Some(node) = next else { break };
            target = os::updates::stage(self.control, node).await.map_err(|error| {
                let name = node_name(&self.control.cluster.state(), Some(node));
                format!("failed to update {name}: {error}")
            })?;
            nodes.insert(node);
        }
        let start = OsRolloutCommand::Start { target, nodes: nodes.clone() };
        let started = OsRollouts(&self.control.cluster).submit(start).await;
        started.map_err(|error| format!("failed to start the OS update: {error}"))?;
        self.offers.send_modify(|offers| offers.staging.retain(|node| !nodes.contains(node)));
        Ok(())
    }

    /// Shows the nodes of the active rollout as being updated, whichever front end started it.
    async fn show_rollout(&self) -> Result<!, ControlError> {
        loop {
            let rollouts = OsRollouts(&self.control.cluster);
            let changed = rollouts.wait_for(|rollout| {
                let nodes = rollout.map(|rollout| rollout.nodes).unwrap_or_default();
                (nodes != self.offers.borrow().installing).then_some(nodes)
            });
            let nodes = changed.await?;
            self.offers.send_modify(|offers| offers.installing = nodes);
        }
    }
}
