//! The leader looks for newer images and a newer system, and installs that on one board after the other.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail};
use bramble_api::{Api, Archive, Router, newest_image, start_system, system_of};
use bramble_cluster::{ClusterState, NodeId, NodeState};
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
use tracing::{info, warn};

/// Between two questions to servers; Docker Hub counts them.
const ASK_EVERY: Duration = Duration::from_secs(12 * 3_600);
/// Between two looks at the cluster.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a board may take: the download, two boots, and its trial.
const INSTALLING: Duration = Duration::from_secs(30 * 60);
/// The first bytes of an update, which say what it is.
const HEAD_BYTES: u64 = 8 * 1_024;

/// Who looks, and where it tells.
pub(super) struct Updates<'a> {
    pub(super) board: &'a Api,
    pub(super) api: &'a Router,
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
            let system = system_of(self.api, *node).await?;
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

    async fn install_systems(&self) -> Result<Infallible> {
        let (mut offers, mut states) = (self.offers.subscribe(), self.board.cluster.states.clone());
        loop {
            offers.wait_for(|offers| !offers.installing.is_empty()).await?;
            let goes_ahead = |state: &Arc<ClusterState>| {
                let mut boards = state.nodes().values().filter(|node| !node.has_left);
                state.cluster().is_some_and(|cluster| !cluster.spec.holds_updates)
                    && boards.all(|node| node.status.state == NodeState::Ready)
            };
            states.wait_for(goes_ahead).await.context("the manager has stopped")?;
            // This board comes last: who else waits, it forgets when it starts again.
            let next = offers
                .borrow()
                .installing
                .iter()
                .copied()
                .min_by_key(|it| *it == self.board.cluster.node);
            let Some(node) = next else { continue };
            self.problems.set("updates", Vec::new());
            match timeout(INSTALLING, self.install(node)).await.context("timed out").flatten() {
                Ok(()) => {
                    self.offers.send_modify(|offers| offers.installing.retain(|it| *it != node))
                }
                Err(error) => {
                    let name = states.borrow().node(node).map(|it| it.description.hostname.clone());
                    let name = name.unwrap_or_else(|| node.to_string());
                    self.problems.add("updates", format!("failed to update {name}: {error:#}"));
                    // What failed on one board is not tried on the next.
                    self.offers.send_modify(|offers| offers.installing.clear());
                }
            }
        }
    }

    async fn install(&self, node: NodeId) -> Result<()> {
        let before = system_of(self.api, node).await?;
        start_system(self.api, node, self.download().await?).await?;
        info!(%node, "a node is starting a trial boot of its new OS");
        loop {
            sleep(PAUSE).await;
            let Ok(system) = system_of(self.api, node).await else { continue };
            match system.failure {
                _ if system.is_appliance && system.slot != before.slot && !system.is_trial => {
                    return Ok(());
                }
                Some(failure) if before.failure.as_ref() != Some(&failure) => bail!(failure.reason),
                _ => {}
            }
        }
    }
}

/// The boards that are there, and what they run.
fn versions(state: &ClusterState) -> BTreeMap<NodeId, String> {
    let ready = state.nodes().values().filter(|node| node.status.state == NodeState::Ready);
    ready.map(|node| (node.id, node.description.engine_version.clone())).collect()
}
