//! The leader looks for newer images and a newer system, and starts OS rollouts on request.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result};
use bramble_cluster::{ClusterState, NodeId, NodeState, OsRolloutCommand};
use bramble_control::{
    Control,
    images::resolve::newest_image,
    operating_system::Archive,
    os,
    os_rollout::{OsRollouts, WARNING_SOURCE},
};
use bramble_host::update::peek_head;
use bramble_node::HealthWarnings;
use bramble_telemetry::Offers;
use semver::Version;
use tokio::{
    io::AsyncReadExt,
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::io::StreamReader;
use tracing::warn;

/// Between two questions to servers; Docker Hub counts them.
const ASK_EVERY: Duration = Duration::from_secs(12 * 3_600);
/// Between two looks at the cluster.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a node may take to download and write an update.
const STAGING_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The first bytes of an update, which say what it is.
const HEAD_BYTES: u64 = 8 * 1_024;

/// Who looks, and where it tells.
pub(super) struct Updates<'a> {
    pub(super) board: &'a Control,
    /// Where the newest system is.
    pub(super) address: Option<&'a str>,
    pub(super) offers: &'a watch::Sender<Offers>,
    pub(super) problems: &'a HealthWarnings,
}

impl Updates<'_> {
    pub(super) async fn run(&self) -> Result<Infallible> {
        tokio::select! {
            ended = self.offer_images() => ended,
            ended = self.offer_systems() => ended,
            ended = self.install_systems() => ended,
            ended = self.show_rollout() => ended,
        }
    }

    async fn offer_images(&self) -> Result<Infallible> {
        let mut states = self.board.cluster.states.clone();
        let (mut known, mut due) = (BTreeMap::new(), Instant::now() + ASK_EVERY);
        loop {
            let state = Arc::clone(&states.borrow_and_update());
            let mut images = Vec::new();
            for spec in state.services().values().map(|service| &service.spec) {
                let image = &spec.task.container.image;
                // An answer is good until the service has another image, or a board another by its name.
                let named = state.image_by_name(&image.name).map(|named| named.digest);
                let question = (image.name.clone(), image.digest, named);
                let newest = match known.get(&question) {
                    Some(newest) => *newest,
                    None => newest_image(self.board, spec).await,
                };
                known.insert(question, newest);
                images.extend(newest.map(|newest| (image.clone(), newest)));
            }
            self.offers.send_if_modified(|offers| {
                std::mem::replace(&mut offers.images, images) != offers.images
            });
            match timeout_at(due, states.changed()).await {
                Ok(changed) if Instant::now() < due => {
                    changed.context("the manager has stopped")?
                }
                _ => (known, due) = (BTreeMap::new(), Instant::now() + ASK_EVERY),
            }
            sleep(PAUSE).await;
        }
    }

    async fn offer_systems(&self) -> Result<Infallible> {
        let Some(address) = self.address else { return std::future::pending().await };
        let mut states = self.board.cluster.states.clone();
        let mut retry = PAUSE;
        loop {
            let boards = versions(&states.borrow());
            let pause = match self.newer_systems(boards.keys()).await {
                Ok(systems) => {
                    self.offers.send_modify(|offers| offers.systems = systems);
                    ASK_EVERY
                }
                Err(error) => {
                    warn!(address, "failed to check for OS updates: {error:#}");
                    retry = (retry * 2).min(ASK_EVERY);
                    retry
                }
            };
            drop(timeout(pause, states.wait_for(|state| versions(state) != boards)).await);
            sleep(PAUSE).await;
        }
    }

    /// Who signed it, each board looks for itself when it gets the update.
    async fn newer_systems(
        &self,
        boards: impl Iterator<Item = &NodeId>,
    ) -> Result<BTreeMap<NodeId, String>> {
        let mut head = Vec::new();
        self.download().await?.take(HEAD_BYTES).read_to_end(&mut head).await?;
        let offered = peek_head(&mut head.as_slice())?;
        let mut systems = BTreeMap::new();
        for node in boards {
            let system = os::status(self.board, *node).await?;
            let is_older = Version::parse(&system.version).is_ok_and(|it| it < offered.version);
            if system.is_appliance && system.board == offered.board && is_older {
                systems.insert(*node, offered.version.to_string());
            }
        }
        Ok(systems)
    }

    async fn download(&self) -> Result<Archive> {
        let address = self.address.context("[mqtt] updates is not set")?;
        let answer = self.board.images.registries().download(address).await?;
        Ok(Box::new(StreamReader::new(answer.chunks())))
    }

    /// Stages the update on every node for which it was requested, and then starts one rollout. The
    /// queue is in memory, so no node may reboot before it is empty.
    async fn install_systems(&self) -> Result<Infallible> {
        let mut offers = self.offers.subscribe();
        loop {
            offers.wait_for(|offers| !offers.staging.is_empty()).await?;
            self.problems.set(WARNING_SOURCE, Vec::new());
            if let Err(error) = self.stage_and_start().await {
                self.problems.add(WARNING_SOURCE, format!("{error:#}"));
                self.offers.send_modify(|offers| offers.staging.clear());
            }
        }
    }

    async fn stage_and_start(&self) -> Result<()> {
        let (mut target, mut nodes) = (String::new(), BTreeSet::new());
        loop {
            let next = self.offers.borrow().staging.difference(&nodes).next().copied();
            let Some(node) = next else { break };
            let stage =
                async { anyhow::Ok(os::stage(self.board, node, self.download().await?).await?) };
            let staged = timeout(STAGING_TIMEOUT, stage).await.context("timed out").flatten();
            target = staged.with_context(|| {
                let state = self.board.cluster.states.borrow();
                let name = state.node(node).map(|it| it.description.hostname.clone());
                format!("failed to update {}", name.unwrap_or_else(|| node.to_string()))
            })?;
            nodes.insert(node);
        }
        let start = OsRolloutCommand::Start { target, nodes: nodes.clone() };
        OsRollouts(&self.board.cluster)
            .submit(start)
            .await
            .context("failed to start the OS update")?;
        self.offers.send_modify(|offers| offers.staging.retain(|node| !nodes.contains(node)));
        Ok(())
    }

    /// Shows the nodes of the active rollout as being updated, whichever front end started it.
    async fn show_rollout(&self) -> Result<Infallible> {
        loop {
            let rollouts = OsRollouts(&self.board.cluster);
            let changed = rollouts.wait_for(|rollout| {
                let nodes = rollout.map(|rollout| rollout.nodes).unwrap_or_default();
                (nodes != self.offers.borrow().installing).then_some(nodes)
            });
            let nodes = changed.await?;
            self.offers.send_modify(|offers| offers.installing = nodes);
        }
    }
}

/// The boards that are there, and what they run.
fn versions(state: &ClusterState) -> BTreeMap<NodeId, String> {
    let ready = state.nodes().values().filter(|node| node.status.state == NodeState::Ready);
    ready.map(|node| (node.id, node.description.engine_version.clone())).collect()
}
