//! The leader checks for newer images, passes on the offered OS, and starts OS rollouts on request.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use bramble_cluster::OsRolloutCommand;
use bramble_control::{
    Control, ControlError,
    images::resolve::newest_image,
    os,
    os_rollout::{OsRollouts, WARNING_SOURCE},
};
use bramble_node::HealthWarnings;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use crate::{events::node_name, offers::Offers};

/// The time between checks. Docker Hub limits the rate of requests.
const CHECK_INTERVAL: Duration = Duration::from_secs(12 * 3_600);
/// The minimum time between reactions to changes of the cluster.
const PAUSE: Duration = Duration::from_secs(1);

/// Keeps the offers current.
pub(crate) struct Updates<'a> {
    pub(crate) control: &'a Control,
    pub(crate) offers: &'a watch::Sender<Offers>,
    pub(crate) warnings: &'a HealthWarnings,
}

impl Updates<'_> {
    pub(crate) async fn run(&self) -> Result<Infallible, ControlError> {
        tokio::select! {
            result = self.offer_images() => result,
            result = self.offer_systems() => result,
            never = self.install_systems() => match never {},
            result = self.show_rollout() => result,
        }
    }

    async fn offer_images(&self) -> Result<Infallible, ControlError> {
        let mut states = self.control.cluster.states.clone();
        let (mut known, mut due) = (BTreeMap::new(), Instant::now() + CHECK_INTERVAL);
        loop {
            let state = Arc::clone(&states.borrow_and_update());
            let mut images = Vec::new();
            for spec in state.services().values().map(|service| &service.spec) {
                let image = &spec.task.container.image;
                // A result is valid until the service's image or the cluster's tag changes.
                let named = state.image_by_name(&image.name).map(|named| named.digest);
                let key = (image.name.clone(), image.digest, named);
                let newest = match known.get(&key) {
                    Some(newest) => *newest,
                    None => newest_image(self.control, spec).await,
                };
                known.insert(key, newest);
                images.extend(newest.map(|newest| (image.clone(), newest)));
            }
            self.offers.send_if_modified(|offers| {
                std::mem::replace(&mut offers.images, images) != offers.images
            });
            match timeout_at(due, states.changed()).await {
                Ok(changed) if Instant::now() < due => changed?,
                _ => (known, due) = (BTreeMap::new(), Instant::now() + CHECK_INTERVAL),
            }
            sleep(PAUSE).await;
        }
    }

    async fn offer_systems(&self) -> Result<Infallible, ControlError> {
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
    async fn install_systems(&self) -> Infallible {
        let mut offers = self.offers.subscribe();
        loop {
            // Cannot fail, because `self` holds the sender.
            drop(offers.wait_for(|offers| !offers.staging.is_empty()).await);
            self.warnings.set(WARNING_SOURCE, Vec::new());
            if let Err(text) = self.stage_and_start().await {
                self.warnings.add(WARNING_SOURCE, text);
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
    async fn show_rollout(&self) -> Result<Infallible, ControlError> {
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
