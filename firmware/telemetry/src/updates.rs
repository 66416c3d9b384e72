//! The leader checks for newer images and a newer OS, and starts OS rollouts on request.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    error::Error,
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{ClusterState, NodeId, NodeState, OsRolloutCommand, chain};
use bramble_control::{
    Control, ControlError,
    images::resolve::newest_image,
    operating_system::{Archive, OsOffer},
    os,
    os_rollout::{OsRollouts, WARNING_SOURCE},
};
use bramble_host::update::peek_head;
use bramble_node::HealthWarnings;
use semver::Version;
use tokio::{
    io::AsyncReadExt,
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::io::StreamReader;
use tracing::warn;

use crate::{events::board_name, offers::Offers};

/// The time between checks. Docker Hub limits the rate of requests.
const CHECK_INTERVAL: Duration = Duration::from_secs(12 * 3_600);
/// The minimum time between reactions to changes of the cluster.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a node may take to download and write an update.
const STAGING_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The size of the start of an update file that holds its header.
const HEAD_BYTES: u64 = 8 * 1_024;

/// These errors only become the text of a log line or a health warning.
type Failure = Box<dyn Error + Send + Sync>;

/// Keeps the offers current.
pub(crate) struct Updates<'a> {
    pub(crate) control: &'a Control,
    /// The URL of the newest OS update.
    pub(crate) url: Option<&'a str>,
    pub(crate) offers: &'a watch::Sender<Offers>,
    pub(crate) warnings: &'a HealthWarnings,
}

impl Updates<'_> {
    pub(crate) async fn run(&self) -> Result<Infallible, ControlError> {
        tokio::select! {
            ended = self.offer_images() => ended,
            ended = self.offer_systems() => ended,
            never = self.install_systems() => match never {},
            ended = self.show_rollout() => ended,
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
        let Some(url) = self.url else { return std::future::pending().await };
        let mut states = self.control.cluster.states.clone();
        let mut retry = PAUSE;
        loop {
            let nodes = versions(&states.borrow());
            let pause = match self.newer_systems(nodes.keys()).await {
                Ok(systems) => {
                    let offer = OsOffer { url: url.to_owned(), versions: systems.clone() };
                    self.control.os_offer.send_replace(offer);
                    self.offers.send_modify(|offers| offers.systems = systems);
                    CHECK_INTERVAL
                }
                Err(error) => {
                    warn!(address = url, "failed to check for OS updates: {}", chain(&*error));
                    retry = (retry * 2).min(CHECK_INTERVAL);
                    retry
                }
            };
            drop(timeout(pause, states.wait_for(|state| versions(state) != nodes)).await);
            sleep(PAUSE).await;
        }
    }

    /// The signature is not checked here: each node verifies it when it stages the update.
    async fn newer_systems(
        &self,
        nodes: impl Iterator<Item = &NodeId>,
    ) -> Result<BTreeMap<NodeId, String>, Failure> {
        let mut head = Vec::new();
        self.download().await?.take(HEAD_BYTES).read_to_end(&mut head).await?;
        let offered = peek_head(&mut head.as_slice())?;
        let mut systems = BTreeMap::new();
        for node in nodes {
            let system = os::status(self.control, *node).await?;
            let is_older = Version::parse(&system.version).is_ok_and(|it| it < offered.version);
            if system.is_appliance && system.board == offered.board && is_older {
                systems.insert(*node, offered.version.to_string());
            }
        }
        Ok(systems)
    }

    async fn download(&self) -> Result<Archive, Failure> {
        let url = self.url.ok_or("[mqtt] updates is not set")?;
        let response = self.control.images.registries().download(url).await?;
        Ok(Box::new(StreamReader::new(response.chunks())))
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
            let stage = async { Ok(os::stage(self.control, node, self.download().await?).await?) };
            let staged = timeout(STAGING_TIMEOUT, stage).await;
            target =
                staged.unwrap_or_else(|_| Err("timed out".into())).map_err(|error: Failure| {
                    let name = board_name(&self.control.cluster.state(), Some(node));
                    format!("failed to update {name}: {}", chain(&*error))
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

/// The version of each Ready node.
fn versions(state: &ClusterState) -> BTreeMap<NodeId, String> {
    let ready = state.task_nodes().filter(|node| node.status.state == NodeState::Ready);
    ready.map(|node| (node.id, node.description.engine_version.clone())).collect()
}
