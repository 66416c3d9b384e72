//! How a board comes to be in a cluster: looks at its neighbours, asks the planner, and does it; or does
//! what a person asks for.

mod by_hand;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use bramble_cluster::{ClusterId, ClusterState, NodeId, chain};
use bramble_manager::{Leadership, Manager};
use bramble_peering::{Founding, JoinError, JoinRefusal, JoinToken, Neighbours, Peering};
use bramble_planner::founding::{self, ClusterFacts, ClusterStatus, FoundingStep, Neighbour};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tracing::{info, warn};

pub(crate) use self::by_hand::Request;
use crate::departure;

/// How long to wait before a neighbour that did not let us in is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(500);
/// How often the manager at a token's address is asked.
const TOKEN_AGAIN: Duration = Duration::from_secs(5);
/// A member looks at its neighbours this often even if nothing changed: its leader may be gone.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// A board that seeks nothing has nothing to look at before a person asks for something.
const NEVER: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The token of a configuration, and where to show it.
#[derive(Debug, Clone)]
pub(crate) struct Invitation {
    /// The token.
    pub(crate) token: JoinToken,
    /// Managers' addresses.
    pub(crate) addresses: Vec<SocketAddr>,
}

/// Keeps this board in a cluster.
#[derive(Debug)]
pub(crate) struct Seeker {
    peering: Peering,
    manager: Manager,
    /// Where the board notes that it left a cluster.
    data_dir: PathBuf,
    intent: Intent,
    requests: mpsc::Receiver<Request>,
    heard: BTreeMap<NodeId, Hearing>,
    rivals: Vec<ClusterId>,
}

/// What a board without a cluster does by itself.
#[derive(Debug, Clone)]
pub(crate) enum Intent {
    /// Nothing: a person says what.
    Wait,
    /// It joins, or founds with, whoever has its cluster key.
    Seek,
    /// It asks every cluster that it hears of until an owner lets it in; if there is none, it founds one.
    Apply,
    /// It shows its token, then as [`Intent::Seek`].
    Show(Invitation),
}

/// What we remember of a neighbour besides what it announces.
#[derive(Debug, Clone, Copy)]
struct Hearing {
    since: Instant,
    refusals: u32,
}

impl Seeker {
    /// A seeker that has heard nothing yet.
    pub(crate) fn new(
        peering: Peering,
        manager: Manager,
        data_dir: PathBuf,
        intent: Intent,
        requests: mpsc::Receiver<Request>,
    ) -> Self {
        let (heard, rivals) = (BTreeMap::new(), Vec::new());
        Self { peering, manager, data_dir, intent, requests, heard, rivals }
    }

    /// Seeks while there is no cluster, and afterwards watches for one that this one should
    /// dissolve into. Does what people ask for at any time.
    ///
    /// # Errors
    /// If this board cannot keep what it needs to be a member.
    pub(crate) async fn run(mut self) -> Result<Infallible> {
        if self.is_member() {
            departure::is_over(&self.data_dir);
        } else if let Intent::Show(invitation) = self.intent.clone() {
            self.join_by_token(&invitation).await;
        }
        let mut neighbours = self.peering.neighbours();
        let mut leadership = self.manager.leadership();
        let began = Instant::now();
        let mut leaderless_since = Some(began);
        loop {
            if self.is_content() {
                tokio::select! {
                    Ok(()) = leadership.changed() => {}
                    () = sleep(NEVER) => {}
                    Some(request) = self.requests.recv() => self.serve(request).await,
                }
                continue;
            }
            let found = neighbours.borrow_and_update().clone();
            let led = leadership.borrow_and_update().leader.is_some();
            leaderless_since =
                if led { None } else { leaderless_since.or_else(|| Some(Instant::now())) };
            let status = self.status(leaderless_since);
            let considered = self.consider(&found, began);
            let me = self.peering.node_id();
            let step = founding::decide(me, &status, began.elapsed(), &considered);
            let pause = self.take(step, &found, began).await?;
            tokio::select! {
                Ok(()) = neighbours.changed() => {}
                Ok(()) = leadership.changed() => {}
                () = sleep(pause) => {}
                Some(request) = self.requests.recv() => self.serve(request).await,
            }
        }
    }

    fn is_member(&self) -> bool {
        self.peering.membership().borrow().member().is_some()
    }

    /// Whether it has no use for other clusters. Without a key anybody could say that he has the better one:
    /// such a board gives its own up only while it is alone there, and nobody's.
    fn is_content(&self) -> bool {
        match self.intent {
            Intent::Wait => !self.is_member(),
            Intent::Apply => {
                let state = self.manager.state().borrow().clone();
                let is_fresh = state.nodes().len() == 1 && state.owner_password().is_none();
                self.is_member() && (state.is_used() || !is_fresh)
            }
            Intent::Seek | Intent::Show(_) => false,
        }
    }

    /// Does one step and says how long to wait for something new.
    async fn take(
        &mut self,
        step: FoundingStep,
        found: &Neighbours,
        began: Instant,
    ) -> Result<Duration> {
        match step {
            FoundingStep::Wait { until } => Ok(until.saturating_sub(began.elapsed())),
            FoundingStep::Join { via, cluster } => self.join(via, cluster, found).await,
            FoundingStep::Found => {
                let draft =
                    self.peering.draft_founding().context("failed to bootstrap a cluster")?;
                self.found(draft).await?;
                Ok(LOOK_AGAIN)
            }
            FoundingStep::Stay { rivals } => {
                if rivals != self.rivals {
                    for rival in &rivals {
                        warn!(%rival, "another active cluster uses the same cluster key and cannot be \
                             merged: erase one of the two");
                    }
                    self.rivals = rivals;
                }
                Ok(LOOK_AGAIN)
            }
            FoundingStep::Dissolve { via, into } => self.dissolve(via, into, found).await,
        }
    }

    async fn found(&self, draft: Founding) -> Result<()> {
        info!(cluster = %draft.cluster.id, "bootstrapping a cluster");
        let cluster = draft.cluster.clone();
        self.manager.found(draft).await.context("failed to bootstrap a cluster")?;
        self.peering.adopt(&cluster).context("failed to bootstrap a cluster")
    }

    async fn join(
        &mut self,
        via: NodeId,
        cluster: ClusterId,
        found: &Neighbours,
    ) -> Result<Duration> {
        let Some(neighbour) = found.get(&via) else { return Ok(ASK_AGAIN) };
        match self.peering.join(&neighbour.peer()).await {
            Ok(()) => {
                info!(%cluster, %via, "joined the cluster");
                Ok(LOOK_AGAIN)
            }
            Err(error) => {
                self.refused_by(via, cluster, &error);
                Ok(ASK_AGAIN)
            }
        }
    }

    /// Gives up a cluster in which nothing was ever created, once the other one has given us a
    /// place. The daemon starts afresh as soon as it sees the new membership.
    async fn dissolve(
        &mut self,
        via: NodeId,
        into: ClusterId,
        found: &Neighbours,
    ) -> Result<Duration> {
        let Some(neighbour) = found.get(&via) else { return Ok(ASK_AGAIN) };
        let place = match self.peering.ask_for_place(&neighbour.peer()).await {
            Ok(place) => place,
            Err(error) => {
                self.refused_by(via, into, &error);
                return Ok(ASK_AGAIN);
            }
        };
        info!(%into, %via, "this cluster is unused; merging into the other cluster");
        self.peering.take_place(place).context("failed to join the other cluster")?;
        self.manager.dissolve().await.context("failed to discard the unused cluster")?;
        Ok(LOOK_AGAIN)
    }

    fn refused_by(&mut self, via: NodeId, cluster: ClusterId, error: &JoinError) {
        let most = self.heard.values().map(|hearing| hearing.refusals).max().unwrap_or(0);
        let Some(hearing) = self.heard.get_mut(&via) else { return };
        let is_waiting = matches!(error, JoinError::Refused { refusal: JoinRefusal::Waiting, .. });
        if !is_waiting || hearing.refusals == 0 {
            info!(%cluster, %via, error = %chain(error), "not admitted yet");
        }
        // All others are asked before this one is again, however long they have refused.
        hearing.refusals = most.saturating_add(1);
    }

    /// Shows the token until somebody lets us in, or a person has the board do something else.
    async fn join_by_token(&mut self, invitation: &Invitation) {
        while !self.is_member() {
            match self.peering.join_with_token(&invitation.token, &invitation.addresses).await {
                Ok(()) => return info!("joined the cluster with a join token"),
                Err(error) => warn!(error = %chain(&error), "the join token was not accepted"),
            }
            if let Ok(Some(request)) = timeout(TOKEN_AGAIN, self.requests.recv()).await {
                self.serve(request).await;
            }
        }
    }

    fn status(&self, leaderless_since: Option<Instant>) -> ClusterStatus {
        let membership = self.peering.membership();
        let membership = membership.borrow();
        let Some(member) = membership.member() else { return ClusterStatus::Seeking };
        let state = self.manager.state().borrow().clone();
        let leadership = self.manager.leadership().borrow().clone();
        ClusterStatus::Member {
            // What is announced of it, so that both sides of a meeting compare the same facts.
            cluster: ClusterFacts {
                id: member.cluster,
                founded_at: member.founded_at,
                // What is locked was used.
                is_used: state.is_used() || self.manager.is_locked(),
            },
            is_leader: leadership.is_leader_here,
            leaderless_for: leaderless_since.map(|since| since.elapsed()),
        }
    }

    /// The neighbours as the planner sees them.
    fn consider(&mut self, found: &Neighbours, began: Instant) -> BTreeMap<NodeId, Neighbour> {
        self.heard.retain(|id, _| found.contains_key(id));
        let consider = |(id, neighbour): (&NodeId, &bramble_peering::Neighbour)| {
            let now = Hearing { since: Instant::now(), refusals: 0 };
            let hearing = *self.heard.entry(*id).or_insert(now);
            let cluster = neighbour.announcement.cluster;
            let considered = Neighbour {
                cluster: cluster.map(|cluster| ClusterFacts {
                    id: cluster.id,
                    founded_at: cluster.founded_at,
                    // Only a manager knows; a worker's word for "unused" is no reason to dissolve.
                    is_used: cluster.is_used,
                }),
                is_manager: cluster.is_some_and(|cluster| cluster.is_manager),
                first_heard: hearing.since.saturating_duration_since(began),
                refusals: hearing.refusals,
            };
            (*id, considered)
        };
        found.iter().map(consider).collect()
    }
}

/// Tells peering what to announce of this board's place in the cluster, whenever that changes.
///
/// # Errors
/// Only when the manager has ended.
pub(crate) async fn announce(peering: Peering, manager: Manager) -> Result<Infallible> {
    let mut state = manager.state();
    let mut leadership = manager.leadership();
    loop {
        let known = state.borrow_and_update().clone();
        let leading = leadership.borrow_and_update().clone();
        peering.set_status(situation(&known, &leading, peering.node_id()));
        peering.set_join_secrets(known.cluster().map(|cluster| cluster.join_secrets.clone()));
        tokio::select! {
            changed = state.changed() => changed.context("the manager has stopped")?,
            changed = leadership.changed() => changed.context("the manager has stopped")?,
        }
    }
}

fn situation(
    state: &Arc<ClusterState>,
    leadership: &Leadership,
    me: NodeId,
) -> bramble_peering::MemberStatus {
    bramble_peering::MemberStatus {
        is_manager: leadership.voters.contains(&me),
        is_leader: leadership.is_leader_here,
        is_used: state.is_used(),
    }
}
