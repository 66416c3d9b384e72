//! Cluster discovery: observes the neighbours and carries out the planner's decision to bootstrap,
//! join or merge. It also serves `docker swarm init` and `join`, so that only one of them acts at a time.

mod manual;

use std::{
    collections::BTreeMap,
    error::Error,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bramble_cluster::{ClusterId, ClusterState, NodeId, chain};
use bramble_config::ClusterConfig;
use bramble_manager::Manager;
use bramble_peering::{
    ClusterDraft, JoinError, JoinRefusal, JoinToken, MemberStatus, Neighbours, Peering,
};
use bramble_planner::bootstrap::{self, BootstrapStep, ClusterFacts, ClusterStatus, Neighbour};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use tracing::{info, warn};

pub use self::manual::Request;
use crate::{Stopped, leave};

/// The delay after a neighbour refused to admit this node.
const JOIN_RETRY: Duration = Duration::from_millis(500);
/// The delay after a join token was refused.
const TOKEN_RETRY: Duration = Duration::from_secs(5);
/// A member also polls, because its leader may have disappeared.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// This node could not change its membership.
#[derive(Debug, thiserror::Error)]
#[error("failed to {action}")]
pub struct DiscoveryError {
    action: &'static str,
    source: Box<dyn Error + Send + Sync>,
}

fn failed_to<E: Error + Send + Sync + 'static>(
    action: &'static str,
) -> impl Fn(E) -> DiscoveryError {
    move |error| DiscoveryError { action, source: error.into() }
}

/// The join token of the configuration, and where to present it.
#[derive(Debug, Clone)]
pub struct Invitation {
    /// The token.
    pub token: JoinToken,
    /// The managers' addresses.
    pub addresses: Vec<SocketAddr>,
}

/// Brings this node into a cluster.
#[derive(Debug)]
pub struct Discovery {
    peering: Peering,
    manager: Manager,
    data_dir: PathBuf,
    intent: Intent,
    requests: mpsc::Receiver<Request>,
    histories: BTreeMap<NodeId, History>,
    rivals: Vec<ClusterId>,
    /// Whether this node is asking to merge into another cluster.
    is_merging: watch::Sender<bool>,
}

/// What a node without a cluster does automatically.
#[derive(Debug, Clone)]
pub enum Intent {
    /// It waits for a manual request.
    Wait,
    /// It joins, or bootstraps with, nodes that have its cluster key.
    Discover,
    /// It requests approval from every cluster that it finds, and bootstraps one if there is none.
    RequestApproval,
    /// It presents its token, and then continues as [`Intent::Discover`].
    PresentToken(Invitation),
}

/// The join token of the configuration cannot be parsed. It is a secret, so it is not quoted.
#[derive(Debug, thiserror::Error)]
#[error("[cluster] token: invalid join token")]
pub struct InvalidToken;

impl Intent {
    /// The intent that the configuration expresses. A node that left its cluster waits.
    ///
    /// # Errors
    /// If the join token is invalid.
    pub fn from_config(
        config: &ClusterConfig,
        data_dir: &Path,
        is_appliance: bool,
    ) -> Result<Self, InvalidToken> {
        let token =
            config.token.as_deref().map(str::parse).transpose().map_err(|_| InvalidToken)?;
        Ok(match token {
            _ if leave::has_left(data_dir) => Self::Wait,
            Some(token) => Self::PresentToken(Invitation { token, addresses: config.join.clone() }),
            None if config.has_key_or_token() => Self::Discover,
            None if requests_approval(config, is_appliance) => Self::RequestApproval,
            None => Self::Wait,
        })
    }
}

/// Whether the node requests approval from any cluster. An appliance has no shell to join from.
pub fn requests_approval(config: &ClusterConfig, is_appliance: bool) -> bool {
    !config.has_key_or_token() && config.ask.unwrap_or(is_appliance)
}

/// This node's history with a neighbour.
#[derive(Debug, Clone, Copy)]
struct History {
    since: Instant,
    refusals: u32,
}

impl Discovery {
    /// Creates the controller. `requests` are served while it runs.
    pub fn new(
        peering: Peering,
        manager: Manager,
        data_dir: PathBuf,
        intent: Intent,
        requests: mpsc::Receiver<Request>,
    ) -> Self {
        if leave::has_left(&data_dir) && peering.membership().borrow().member().is_none() {
            info!("this node left its cluster: run `docker swarm init` or `docker swarm join`");
        }
        let (histories, rivals) = (BTreeMap::new(), Vec::new());
        Self {
            peering,
            manager,
            data_dir,
            intent,
            requests,
            histories,
            rivals,
            is_merging: watch::Sender::new(false),
        }
    }

    /// Passes this node's role to peering, which announces it. It fails if the manager stops.
    pub fn announce(&self) -> impl Future<Output = Result<!, Stopped>> + use<> {
        let is_keyless = matches!(self.intent, Intent::RequestApproval);
        announce(
            self.peering.clone(),
            self.manager.clone(),
            is_keyless,
            self.is_merging.subscribe(),
        )
    }

    /// Discovers a cluster, and afterwards watches for one that an unused cluster should merge into.
    ///
    /// # Errors
    /// If this node cannot store its membership.
    pub async fn run(mut self) -> Result<!, DiscoveryError> {
        if self.is_member() {
            leave::clear(&self.data_dir);
        } else if let Intent::PresentToken(invitation) = self.intent.clone() {
            self.join_by_token(&invitation).await;
        }
        let mut neighbours = self.peering.neighbours();
        let mut leadership = self.manager.leadership();
        let started_at = Instant::now();
        let mut leaderless_since = Some(started_at);
        loop {
            if self.is_settled() {
                self.set_merging(false);
                tokio::select! {
                    Ok(()) = leadership.changed() => {}
                    Some(request) = self.requests.recv() => self.serve(request).await,
                    else => std::future::pending().await,
                }
                continue;
            }
            let discovered = neighbours.borrow_and_update().clone();
            let has_leader = leadership.borrow_and_update().leader.is_some();
            leaderless_since =
                if has_leader { None } else { leaderless_since.or_else(|| Some(Instant::now())) };
            let status = self.status(leaderless_since);
            let candidates = self.planner_neighbours(&discovered, started_at);
            let me = self.peering.node_id();
            let step = bootstrap::decide(me, &status, started_at.elapsed(), &candidates);
            self.set_merging(matches!(step, BootstrapStep::Dissolve { .. }));
            let pause = self.execute(step, &discovered, started_at).await?;
            tokio::select! {
                Ok(()) = neighbours.changed() => {}
                Ok(()) = leadership.changed() => {}
                () = sleep(pause) => {}
                Some(request) = self.requests.recv() => self.serve(request).await,
            }
        }
    }

    fn set_merging(&self, is_merging: bool) {
        self.is_merging.send_if_modified(|was| std::mem::replace(was, is_merging) != is_merging);
    }

    fn is_member(&self) -> bool {
        self.peering.membership().borrow().member().is_some()
    }

    /// Whether other clusters are ignored. Without a key any host could claim to have a better cluster,
    /// so such a node gives up its own only while that has one node and no administrator.
    fn is_settled(&self) -> bool {
        match self.intent {
            Intent::Wait => !self.is_member(),
            Intent::RequestApproval => {
                let state = self.manager.state().borrow().clone();
                self.is_member() && (is_adopted(&state) || state.nodes().is_empty())
            }
            Intent::Discover | Intent::PresentToken(_) => false,
        }
    }

    /// Carries out a step and returns the time until the next.
    async fn execute(
        &mut self,
        step: BootstrapStep,
        discovered: &Neighbours,
        started_at: Instant,
    ) -> Result<Duration, DiscoveryError> {
        match step {
            BootstrapStep::Wait { until } => Ok(until.saturating_sub(started_at.elapsed())),
            BootstrapStep::Join { via, cluster } => self.join(via, cluster, discovered).await,
            BootstrapStep::Bootstrap => {
                self.bootstrap(self.draft()?).await?;
                Ok(POLL_INTERVAL)
            }
            BootstrapStep::Stay { rivals } => {
                if rivals != self.rivals {
                    for rival in &rivals {
                        warn!(%rival, "another active cluster uses the same cluster key and cannot be \
                             merged: erase one of the two");
                    }
                    self.rivals = rivals;
                }
                Ok(POLL_INTERVAL)
            }
            BootstrapStep::Dissolve { via, into } => self.merge(via, into, discovered).await,
        }
    }

    fn draft(&self) -> Result<ClusterDraft, DiscoveryError> {
        self.peering.draft_cluster().map_err(failed_to("bootstrap a cluster"))
    }

    async fn bootstrap(&self, draft: ClusterDraft) -> Result<(), DiscoveryError> {
        info!(cluster = %draft.cluster.id, "bootstrapping a cluster");
        let cluster = draft.cluster.clone();
        self.manager.bootstrap(draft).await.map_err(failed_to("bootstrap a cluster"))?;
        self.peering.adopt(&cluster).map_err(failed_to("bootstrap a cluster"))
    }

    async fn join(
        &mut self,
        via: NodeId,
        cluster: ClusterId,
        discovered: &Neighbours,
    ) -> Result<Duration, DiscoveryError> {
        let Some(neighbour) = discovered.get(&via) else { return Ok(JOIN_RETRY) };
        match self.peering.join(&neighbour.peer()).await {
            Ok(()) => {
                info!(%cluster, %via, "joined the cluster");
                Ok(POLL_INTERVAL)
            }
            Err(error) => {
                self.record_refusal(via, cluster, &error);
                Ok(JOIN_RETRY)
            }
        }
    }

    /// Gives up an unused cluster once the other has admitted this node. The daemon restarts when it
    /// sees the new membership.
    async fn merge(
        &mut self,
        via: NodeId,
        into: ClusterId,
        discovered: &Neighbours,
    ) -> Result<Duration, DiscoveryError> {
        let Some(neighbour) = discovered.get(&via) else { return Ok(JOIN_RETRY) };
        let membership = match self.peering.request_membership(&neighbour.peer()).await {
            Ok(membership) => membership,
            Err(error) => {
                self.record_refusal(via, into, &error);
                return Ok(JOIN_RETRY);
            }
        };
        info!(%into, %via, "this cluster is unused; merging into the other cluster");
        self.peering.install_membership(membership).map_err(failed_to("join the other cluster"))?;
        self.manager.dissolve().await.map_err(failed_to("discard the unused cluster"))?;
        Ok(POLL_INTERVAL)
    }

    fn record_refusal(&mut self, via: NodeId, cluster: ClusterId, error: &JoinError) {
        let max_refusals =
            self.histories.values().map(|history| history.refusals).max().unwrap_or(0);
        let Some(history) = self.histories.get_mut(&via) else { return };
        let is_waiting = matches!(error, JoinError::Refused { refusal: JoinRefusal::Waiting, .. });
        if !is_waiting || history.refusals == 0 {
            info!(%cluster, %via, error = %chain(error), "not admitted yet");
        }
        // Every other neighbour is tried before this one again.
        history.refusals = max_refusals.saturating_add(1);
    }

    /// Presents the token until this node is a member, by the token or by a request.
    async fn join_by_token(&mut self, invitation: &Invitation) {
        while !self.is_member() {
            match self.peering.join_with_token(&invitation.token, &invitation.addresses).await {
                Ok(()) => return info!("joined the cluster with a join token"),
                Err(error) => warn!(error = %chain(&error), "the join token was not accepted"),
            }
            if let Ok(Some(request)) = timeout(TOKEN_RETRY, self.requests.recv()).await {
                self.serve(request).await;
            }
        }
    }

    fn status(&self, leaderless_since: Option<Instant>) -> ClusterStatus {
        let membership = self.peering.membership();
        let membership = membership.borrow();
        let Some(member) = membership.member() else { return ClusterStatus::Discovering };
        let state = self.manager.state().borrow().clone();
        let leadership = self.manager.leadership().borrow().clone();
        ClusterStatus::Member {
            // The announced values, so that both clusters compare the same facts.
            cluster: ClusterFacts {
                id: member.cluster,
                bootstrapped_at: member.bootstrapped_at,
                // Only a used cluster can be locked.
                is_used: state.is_used() || self.manager.is_locked(),
            },
            is_leader: leadership.is_leader_here,
            leaderless_for: leaderless_since.map(|since| since.elapsed()),
        }
    }

    /// The neighbours as the planner sees them.
    fn planner_neighbours(
        &mut self,
        discovered: &Neighbours,
        started_at: Instant,
    ) -> BTreeMap<NodeId, Neighbour> {
        self.histories.retain(|id, _| discovered.contains_key(id));
        let consider = |(id, neighbour): (&NodeId, &bramble_peering::Neighbour)| {
            let now = History { since: Instant::now(), refusals: 0 };
            let history = *self.histories.entry(*id).or_insert(now);
            let cluster = neighbour.announcement.cluster;
            let candidates = Neighbour {
                cluster: cluster.map(|cluster| ClusterFacts {
                    id: cluster.id,
                    bootstrapped_at: cluster.bootstrapped_at,
                    // Only a manager knows this, so the planner ignores the value of a worker.
                    is_used: cluster.is_used,
                }),
                is_manager: cluster.is_some_and(|cluster| cluster.is_manager),
                first_seen: history.since.saturating_duration_since(started_at),
                refusals: history.refusals,
            };
            (*id, candidates)
        };
        discovered.iter().map(consider).collect()
    }
}

/// Whether a cluster without a key never dissolves, so that others must ask to join it.
fn is_adopted(state: &ClusterState) -> bool {
    state.is_used() || state.has_administrator() || state.nodes().len() > 1
}

/// See [`Discovery::announce`].
pub(crate) async fn announce(
    peering: Peering,
    manager: Manager,
    is_keyless: bool,
    mut is_merging: watch::Receiver<bool>,
) -> Result<!, Stopped> {
    let mut state = manager.state();
    let mut leadership = manager.leadership();
    loop {
        let current_state = state.borrow_and_update().clone();
        let current_leadership = leadership.borrow_and_update().clone();
        peering.set_status(MemberStatus {
            is_manager: current_leadership.voters.contains(&peering.node_id()),
            // `bramble.local` must lead to the cluster that lists this node for approval.
            is_leader: !*is_merging.borrow_and_update() && current_leadership.is_leader_here,
            is_used: current_state.is_used() || (is_keyless && is_adopted(&current_state)),
        });
        peering
            .set_join_secrets(current_state.cluster().map(|cluster| cluster.join_secrets.clone()));
        tokio::select! {
            Ok(()) = is_merging.changed() => {}
            changed = state.changed() => changed.map_err(|_| Stopped("the manager"))?,
            changed = leadership.changed() => changed.map_err(|_| Stopped("the manager"))?,
        }
    }
}
